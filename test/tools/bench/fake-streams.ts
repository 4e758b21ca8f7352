/** Fake nodes that share one in-memory log and serve the real stream API over real sockets. */
import {
  Server,
  ServerCredentials,
  type ServerDuplexStream,
  type ServerWritableStream,
  type ServiceError,
} from '@grpc/grpc-js'
import {
  type ConsumeRequest,
  ConsumeResponse,
  type LogServer,
  LogService,
  type ProduceRequest,
  ProduceResponse,
  Record,
} from '../../../src/base/gen/log/v1/log.ts'
import {
  type AdminServer,
  AdminService,
  MapResponse,
  StatsResponse,
} from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { type ShardsServer, ShardsService } from '../../../src/base/gen/roundhouse/v1/shards.ts'
import {
  CreateStreamResponse,
  type StreamsServer,
  StreamsService,
} from '../../../src/base/gen/roundhouse/v1/streams.ts'

export const shardCount = 4

export interface FakeStreams {
  readonly addresses: readonly string[]
  /** Produce requests by node. */
  readonly produced: readonly ProduceRequest[][]
  readonly consumed: readonly ConsumeRequest[][]
  readonly created: { readonly name: string; readonly partitions: number }[]
  readonly deleted: string[]
  /** Records by `stream/partition`. */
  readonly records: ReadonlyMap<string, readonly Record[]>
}

export interface FakeBehavior {
  /** Called with each produce request before the append. A returned error rejects the request. */
  onProduce?: (request: ProduceRequest) => ServiceError | 'no answer' | undefined
  /** Overrides what is delivered to a consumer. */
  deliver?: (records: readonly Record[], send: (records: readonly Record[]) => void) => void
  /** Number of records per response. */
  responseRecords?: number
}

/** Runs two nodes that lead the even and the odd shards. */
export async function withStreams(
  behavior: FakeBehavior,
  use: (streams: FakeStreams) => Promise<void>,
): Promise<void> {
  const addresses: string[] = []
  const records = new Map<string, Record[]>()
  const wakers = new Set<() => void>()
  const streams = {
    addresses,
    records,
    produced: [[], []] as ProduceRequest[][],
    consumed: [[], []] as ConsumeRequest[][],
    created: [] as { name: string; partitions: number }[],
    deleted: [] as string[],
  }
  const append = (request: ProduceRequest): ProduceResponse => {
    const { stream, partition = 0 } = request
    const key = `${stream}/${partition}`
    const log = records.get(key) ?? []
    records.set(key, log)
    const offset = BigInt(log.length)
    for (const each of request.records)
      log.push(
        Record.fromPartial({
          ...each,
          offset: BigInt(log.length),
          term: 3n,
          timestampMs: 1_800_000_000_000n,
        }),
      )
    for (const wake of wakers) wake()
    return ProduceResponse.fromPartial({ offset, partition, count: request.records.length })
  }
  const follow = (call: ServerWritableStream<ConsumeRequest, ConsumeResponse>) => {
    const { stream, partition, idleMs } = call.request
    let next = Number(call.request.offset)
    const send = (some: readonly Record[]) => {
      if (!call.cancelled)
        call.write(ConsumeResponse.fromPartial({ records: [...some], endOffset: 9n, lagMs: 2 }))
    }
    const wake = () => {
      const log = records.get(`${stream}/${partition}`) ?? []
      const step = behavior.responseRecords ?? 100
      for (; next < log.length; next = Math.min(log.length, next + step)) {
        const some = log.slice(next, next + step)
        if (behavior.deliver === undefined) send(some)
        else behavior.deliver(some, send)
      }
      if (idleMs === 0) call.end()
    }
    wake()
    if (idleMs === 0) return
    wakers.add(wake)
    call.once('cancelled', () => wakers.delete(wake))
  }
  const servers = [0, 1].map(index => {
    const server = new Server()
    server.addService(LogService, {
      produce: (call, callback) => {
        streams.produced[index]!.push(call.request)
        const reply = behavior.onProduce?.(call.request)
        if (reply instanceof Error) callback(reply)
        else {
          const response = append(call.request)
          if (reply !== 'no answer') callback(null, response)
        }
      },
      produceStream: (call: ServerDuplexStream<ProduceRequest, ProduceResponse>) => {
        call.on('data', (request: ProduceRequest) => {
          streams.produced[index]!.push(request)
          const response = behavior.onProduce?.(request)
          if (response instanceof Error) call.emit('error', response)
          else call.write(append(request))
        })
        call.on('end', () => call.end())
      },
      consumeStream: call => {
        streams.consumed[index]!.push(call.request)
        follow(call)
      },
    } as LogServer)
    server.addService(StreamsService, {
      create: ({ request: { name, partitions } }, callback) => {
        streams.created.push({ name, partitions })
        callback(null, CreateStreamResponse.fromPartial({ stream: { name, partitions } }))
      },
      delete: ({ request: { name } }, callback) => {
        streams.deleted.push(name)
        callback(null, {})
      },
    } as StreamsServer)
    server.addService(ShardsService, {
      map: (_call, callback) => {
        const nodes = addresses.map((clientAddress, number) => ({
          nodeId: `n${number}`,
          clientAddress,
          state: 'alive',
        }))
        callback(null, MapResponse.fromPartial({ shardCount, nodes, leaders: ['n0', 'n1', 'n0', 'n1'] }))
      },
    } as ShardsServer)
    server.addService(AdminService, {
      stats: (_call, callback) => callback(null, StatsResponse.fromPartial({ nodeId: `n${index}`, cpuS: 1 })),
    } as AdminServer)
    return server
  })
  try {
    for (const server of servers) {
      const port = await new Promise<number>((resolve, reject) => {
        server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (error, bound) =>
          error === null ? resolve(bound) : reject(error),
        )
      })
      addresses.push(`127.0.0.1:${port}`)
    }
    await use(streams)
  } finally {
    for (const server of servers) server.forceShutdown()
  }
}
