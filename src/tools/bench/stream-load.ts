/**
 * Loads for streams: producing to partition leaders, consuming from the start, and end-to-end latency.
 *
 * The end-to-end load identifies a request by storing its number in the type of its last record. It does not wait for
 * the produce response, because a consumer can receive the record first.
 */
import { randomBytes } from 'node:crypto'
import { LogClient, type ProduceRequest } from '../../base/gen/log/v1/log.ts'
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import { Prng } from '../../base/lib/prng.ts'
import { headerInterceptor } from '../../base/net/grpc/call-header.ts'
import { proxyOptionFor } from '../../base/net/no-proxy.ts'
import { Batches, type BenchStream } from './bench-stream.ts'
import type { Arrived } from './consume-decoder.ts'
import type { Done } from './drive.ts'
import { Reader, Tail } from './follower.ts'
import { type Load, sendAll } from './load.ts'
import { channelOptions, type LoadConnection, openProduceConnection } from './load-connection.ts'
import type { BenchPlan, BenchProgress, CallKind } from './ports.ts'
import { Router } from './router.ts'
import type { BenchCluster } from './shared/ports.ts'
import { WriteSession } from './write-session.ts'

/** Limits on the records and bytes per request while filling a stream. */
const fillRecordsMax = 1_000
const fillBytesMax = 256 * 1024

/** The plan, cluster and stream of a case, with the shard map as of its start. */
export interface StreamContext {
  readonly plan: BenchPlan
  readonly cluster: BenchCluster
  readonly map: MapResponse
  readonly stream: BenchStream
}

export class ProduceLoad implements Load {
  protected readonly context: StreamContext
  readonly routers: readonly [Router<LoadConnection<ProduceRequest>>, ...Router<LogClient>[]]
  private readonly batches: Batches
  private readonly sessions: readonly WriteSession[] | null

  constructor(
    context: StreamContext,
    calls: CallKind,
    inFlight: number,
    clients: readonly Router<LogClient>[] = [],
  ) {
    this.context = context
    this.routers = [producers(context, calls), ...clients]
    this.batches = batchesOf(context)
    this.sessions = WriteSession.forSlots(context.plan.hasSessions, inFlight)
  }

  readonly start = (slot: number, done: Done): void => this.operate(slot, done)

  protected operate(slot: number, done: Done): void {
    const { records, valueBytes } = this.context.plan
    this.produce(slot, 0, failure => done(failure, records * valueBytes, records))
  }

  protected produce(slot: number, type: number, respond: (failure: string | null) => void): void {
    const { plan, stream } = this.context
    const request = this.batches.next(plan.records, type)
    if (this.sessions !== null) this.sessions[slot]!.stamp(request)
    this.routers[0].connection(stream.keyOf(request.partition), slot).send(request, respond)
  }
}

/** The state that one end-to-end case passes to the next on the same stream. */
export interface TailState {
  /** The number of the last request, or 0 if there was none. */
  number: number
  /** The next offset of each partition. */
  readonly offsets: number[]
}

const numberMax = 0xffff_ffff

export class EndToEndLoad extends ProduceLoad {
  private readonly state: TailState
  private readonly tails: readonly Tail[]
  /** The operations in flight, by request number. */
  private readonly waiting = new Map<number, Done>()

  constructor(context: StreamContext, calls: CallKind, inFlight: number, state: TailState) {
    const clients = followers(context)
    super(context, calls, inFlight, [clients])
    const { stream } = context
    this.state = state
    const on = {
      arrived: ({ types }: Arrived) => {
        for (const number of types) this.settle(number, null)
      },
      broken: (reason: string) => {
        for (const number of [...this.waiting.keys()]) this.settle(number, reason)
      },
    }
    this.tails = state.offsets.map(
      (from, partition) =>
        new Tail(stream, partition, from, () => clients.connection(stream.keyOf(partition), partition), on),
    )
  }

  protected override operate(slot: number, done: Done): void {
    const { state } = this
    state.number = state.number === numberMax ? 1 : state.number + 1
    const { number } = state
    this.waiting.set(number, done)
    this.produce(slot, number, failure => {
      if (failure !== null) this.settle(number, failure)
    })
  }

  end(): void {
    this.tails.forEach((tail, partition) => {
      tail.close()
      this.state.offsets[partition] = tail.offset
    })
  }

  private settle(number: number, failure: string | null): void {
    const done = this.waiting.get(number)
    if (done === undefined) return
    this.waiting.delete(number)
    const { records, valueBytes } = this.context.plan
    done(failure, records * valueBytes, records)
  }
}

export class ConsumeLoad implements Load {
  readonly routers: readonly [Router<LogClient>]
  private readonly readers: readonly Reader[]

  constructor(context: StreamContext, count: number) {
    const clients = followers(context)
    this.routers = [clients]
    const { stream } = context
    this.readers = Array.from(
      { length: count },
      (_, slot) => new Reader(stream, slot, partition => clients.connection(stream.keyOf(partition), slot)),
    )
  }

  readonly start = (slot: number, done: Done): void =>
    this.readers[slot]!.next((failure, arrived) =>
      done(failure, arrived?.valueBytes ?? 0, arrived?.records ?? 0),
    )

  end(): void {
    for (const reader of this.readers) reader.close()
  }
}

/** Writes `plan.keys` records evenly across the partitions, at least one to each. Throws if a request fails. */
export async function fillStream(
  context: StreamContext,
  onProgress: (progress: BenchProgress) => void,
  signal: AbortSignal,
): Promise<void> {
  const { plan, stream } = context
  const router = producers(context, 'unary')
  const batches = batchesOf(context)
  const total = Math.max(plan.keys, stream.partitions)
  // Send at least as many requests as there are partitions.
  const ofPartition = Math.floor(total / stream.partitions)
  const ofBytes = Math.floor(fillBytesMax / Math.max(1, plan.valueBytes))
  const step = Math.max(1, Math.min(fillRecordsMax, ofPartition, ofBytes))
  try {
    await sendAll({
      phase: 'fill',
      label: 'consume',
      total,
      onProgress,
      signal,
      parts: stepsOf(total, step),
      sizeOf: records => records,
      send: (records, slot, respond) => {
        const request = batches.next(records)
        router.connection(stream.keyOf(request.partition), slot).send(request, respond)
      },
    })
  } finally {
    router.close()
  }
}

function* stepsOf(total: number, step: number): Generator<number> {
  for (let left = total; left > 0; left -= step) yield Math.min(left, step)
}

function producers(
  { plan, cluster, map }: StreamContext,
  calls: CallKind,
): Router<LoadConnection<ProduceRequest>> {
  return new Router(plan, cluster, map, address => openProduceConnection(address, calls, cluster.security))
}

function followers({ plan, cluster, map }: StreamContext): Router<LogClient> {
  const { credentials, authorization } = cluster.security
  const interceptors = authorization === null ? [] : [headerInterceptor('authorization', authorization)]
  return new Router(
    plan,
    cluster,
    map,
    address =>
      new LogClient(address, credentials, { ...channelOptions, ...proxyOptionFor(address), interceptors }),
  )
}

function batchesOf({ plan, stream }: StreamContext): Batches {
  return new Batches(stream, plan.valueBytes, new Prng(randomBytes(4).readUInt32LE()))
}
