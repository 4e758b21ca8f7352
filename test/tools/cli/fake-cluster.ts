/** Fake nodes that serve the real API over real sockets, with responses that the test chooses. */

import { BinaryWriter } from '@bufbuild/protobuf/wire'
import {
  Metadata,
  Server,
  ServerCredentials,
  type ServerWritableStream,
  type ServiceError,
  type sendUnaryData,
  status,
} from '@grpc/grpc-js'
import { CommandService } from '../../../src/base/api/command-service.ts'
import { type CommandRequest, CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import {
  HealthCheckResponse_ServingStatus,
  HealthService,
} from '../../../src/base/gen/grpc/health/v1/health.ts'
import {
  AdminService,
  type LeaveRequest,
  type ListEventsResponse,
  type MapResponse,
  RebalanceStatus,
  type StatsResponse,
  type StatusResponse,
} from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { ShardsService } from '../../../src/base/gen/roundhouse/v1/shards.ts'
import {
  type WatchRequest,
  type WatchResponse,
  WatchService,
} from '../../../src/base/gen/roundhouse/v1/watch.ts'
import type { Output, Shell } from '../../../src/tools/cli/core/shell.ts'

export interface FakeResponses {
  command?: (request: CommandRequest) => CommandResponse | ServiceError | 'silence'
  status?: () => StatusResponse
  rebalance?: (action: string) => RebalanceStatus
  events?: () => ListEventsResponse
  leave?: (request: LeaveRequest) => ServiceError | null
  stats?: () => StatsResponse
  map?: () => MapResponse
  watch?: (call: ServerWritableStream<WatchRequest, WatchResponse>) => void
  isServing?: boolean
}

export interface FakeNode {
  readonly address: string
  readonly requests: CommandRequest[]
  close(): void
}

const unimplemented = Object.assign(new Error('not in this test'), {
  code: status.UNIMPLEMENTED,
}) as ServiceError

export async function fakeNode(responses: FakeResponses, port = 0): Promise<FakeNode> {
  const requests: CommandRequest[] = []
  const server = new Server()
  const reply = <T>(callback: sendUnaryData<T>, response: T | ServiceError | undefined) => {
    if (response === undefined) callback(unimplemented)
    else if (response instanceof Error) callback(response as ServiceError)
    else callback(null, response)
  }
  server.addService(CommandService, {
    heartbeat: (_call, callback) => callback(unimplemented),
    streamCommand: call => {
      if (responses.command === undefined) {
        call.destroy(unimplemented)
        return
      }
      call.on('data', (request: CommandRequest) => {
        requests.push(request)
        const response = responses.command!(request)
        if (response instanceof Error) call.emit('error', response)
        else if (response !== 'silence') call.write(response)
      })
      call.on('end', () => call.end())
    },
    runCommand: (call, callback) => {
      // Tests read keys as text.
      const { key, keyBytes } = call.request
      const request = { ...call.request, key: key || keyBytes.toString() }
      requests.push(request)
      const response = responses.command?.(request)
      if (response !== 'silence') reply(callback, response)
    },
  } as import('../../../src/base/gen/clusterpb/cluster.ts').ClusterNodeServer)
  server.addService(AdminService, {
    status: (_call, callback) => reply(callback, responses.status?.()),
    listEvents: (_call, callback) => reply(callback, responses.events?.()),
    map: (_call, callback) => reply(callback, responses.map?.()),
    stats: (_call, callback) => reply(callback, responses.stats?.()),
    leave: (call, callback) => reply(callback, responses.leave?.(call.request) ?? {}),
    rebalance: (call, callback) => {
      const rebalance = responses.rebalance?.(call.request.action)
      reply(callback, rebalance === undefined ? undefined : { rebalance })
    },
  } as import('../../../src/base/gen/roundhouse/v1/admin.ts').AdminServer)
  server.addService(ShardsService, {
    map: (_call, callback) => reply(callback, responses.map?.()),
  } as import('../../../src/base/gen/roundhouse/v1/shards.ts').ShardsServer)
  server.addService(WatchService, {
    watch: call => {
      if (responses.watch === undefined) call.destroy(unimplemented)
      else responses.watch(call)
    },
  } as import('../../../src/base/gen/roundhouse/v1/watch.ts').WatchServer)
  server.addService(HealthService, {
    check: (_call, callback) => {
      const { SERVING, NOT_SERVING } = HealthCheckResponse_ServingStatus
      callback(null, { status: responses.isServing === false ? NOT_SERVING : SERVING })
    },
    watch: call => call.destroy(unimplemented),
  } as import('../../../src/base/gen/grpc/health/v1/health.ts').HealthServer)
  const bound = await new Promise<number>((resolve, reject) => {
    server.bindAsync(`127.0.0.1:${port}`, ServerCredentials.createInsecure(), (error, found) =>
      error === null ? resolve(found) : reject(error),
    )
  })
  return { address: `127.0.0.1:${bound}`, requests, close: () => server.forceShutdown() }
}

/** Builds an error as a node does: google.rpc.Status { 3: Any { type_url, ErrorInfo { reason, domain } } }. */
export function rejection(grpcStatus: number, code: string, message: string): ServiceError {
  const info = new BinaryWriter().uint32(10).string(code).uint32(18).string('roundhouse').finish()
  const any = new BinaryWriter().uint32(10).string('type.googleapis.com/google.rpc.ErrorInfo')
  const details = new BinaryWriter()
    .uint32(8)
    .int32(grpcStatus)
    .uint32(18)
    .string(message)
    .uint32(26)
    .bytes(any.uint32(18).bytes(info).finish())
    .finish()
  const metadata = new Metadata()
  metadata.set('grpc-status-details-bin', Buffer.from(details))
  return Object.assign(new Error(message), { code: grpcStatus, details: message, metadata }) as ServiceError
}

export const value = (text: string | Uint8Array): CommandResponse =>
  CommandResponse.fromPartial({ response: { $case: 'value', value: Buffer.from(text) }, revision: 7n })
export const nil = (): CommandResponse => CommandResponse.fromPartial({ revision: 7n })
export const success = (done: boolean, affected?: bigint): CommandResponse =>
  CommandResponse.fromPartial({ response: { $case: 'success', value: done }, affected, revision: 7n })
export const count = (number: bigint): CommandResponse =>
  CommandResponse.fromPartial({ response: { $case: 'count', value: number }, revision: 7n })

/** Returns the status of a cluster in which every node has a replica of every shard and the first node leads all. */
export function statusOf(
  nodes: Readonly<Record<string, string>>,
  more: Partial<StatusResponse> = {},
): StatusResponse {
  const ids = Object.keys(nodes)
  const shard = (shardId: number) => ({
    shardId,
    slotFrom: shardId * 8192,
    slotTo: (shardId + 1) * 8192,
    term: 3n,
    leader: ids[0]!,
    voters: ids,
    learners: [],
    applied: 12n,
    failuresTolerated: Math.floor((ids.length - 1) / 2),
  })
  return {
    clusterId: 'c1',
    epoch: 5n,
    restoring: false,
    pins: [],
    lagging: [],
    backups: [],
    archives: [],
    nodes: Object.entries(nodes).map(([nodeId, address], index) => ({
      nodeId,
      address,
      clientAddress: address,
      state: 'alive',
      zone: '',
      replicas: 2,
      leaders: index === 0 ? 2 : 0,
      disk: 'ok',
      featureLevel: 1,
      rules: '',
    })),
    featureLevel: 1,
    shards: [shard(0), shard(1)],
    meta: { ...shard(0), slotTo: 0 },
    rebalance: rebalanceOf({ state: 'idle' }),
    ...more,
  }
}

export function rebalanceOf(partial: Partial<RebalanceStatus>): RebalanceStatus {
  return RebalanceStatus.fromPartial(partial as Parameters<typeof RebalanceStatus.fromPartial>[0])
}

export interface FakeShell extends Shell {
  readonly stdout: Output & { text(): string; bytes(): Buffer }
  readonly stderr: Output & { text(): string }
  readonly controller: AbortController
}

export function fakeShell(
  env: Record<string, string> = {},
  isTerminal = false,
  stdin: NodeJS.ReadableStream | null = null,
): FakeShell {
  const output = () => {
    const chunks: Buffer[] = []
    return {
      isTerminal,
      columns: 100,
      stream: null,
      write: (data: string | Uint8Array) => {
        chunks.push(Buffer.from(data as string))
      },
      text: () => Buffer.concat(chunks).toString('utf8'),
      bytes: () => Buffer.concat(chunks),
    }
  }
  const controller = new AbortController()
  return {
    stdin: { isTerminal, stream: stdin },
    stdout: output(),
    stderr: output(),
    env,
    signal: controller.signal,
    controller,
    program: [],
    onFatal: () => {},
  }
}
