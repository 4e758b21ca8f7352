/**
 * A gRPC client as a user would write it from the public contracts. It has one channel per node and 16-byte sessions
 * whose first six bytes are the creation time. It retries a write with the same session and sequence number until the
 * outcome is known.
 */
import { randomBytes } from 'node:crypto'
import { Channel, type ChannelCredentials, credentials, Metadata, type ServiceError } from '@grpc/grpc-js'
import type { RemoteError, RoundhouseError } from '../../src/base/errors.ts'
import {
  ClusterNodeClient,
  CommandRequest,
  type CommandResponse,
} from '../../src/base/gen/clusterpb/cluster.ts'
import {
  AdminClient,
  type RebalanceResponse,
  type StatsResponse,
  type StatusResponse,
} from '../../src/base/gen/roundhouse/v1/admin.ts'
import { statusFailure } from '../../src/client/core/failure.ts'
import { errorOf } from '../../src/tools/cli/core/remote-error.ts'

/** Longer than a node's message_timeout, so that the node's own error arrives first. */
const attemptMsMax = 6_000
const retryPauseMs = 20

export type CallFailure = RemoteError | RoundhouseError

export interface Command {
  readonly command: string
  readonly key?: string
  readonly args?: readonly (string | Uint8Array)[]
  readonly session?: Uint8Array
  readonly sequence?: number
  readonly ackedBelow?: number
  readonly isStale?: boolean
  readonly noForward?: boolean
}

export function requestOf(command: Command): CommandRequest {
  const { key, args = [], session, sequence, ackedBelow } = command
  return CommandRequest.fromPartial({
    command: command.command,
    ...(key === undefined ? {} : { key }),
    args: args.map(each => Buffer.from(each as string)),
    ...(session === undefined ? {} : { session: Buffer.from(session) }),
    ...(sequence === undefined ? {} : { sequence: BigInt(sequence) }),
    ...(ackedBelow === undefined ? {} : { ackedBelow: BigInt(ackedBelow) }),
    read: command.isStale ? 1 : 0,
    noForward: command.noForward ?? false,
  })
}

type Method<Request, Response> = (
  request: Request,
  metadata: Metadata,
  options: { deadline: number },
  callback: (error: ServiceError | null, response: Response) => void,
) => unknown

interface Stubs {
  readonly channel: Channel
  readonly cluster: ClusterNodeClient
  readonly admin: AdminClient
}

export class Client {
  private readonly stubs = new Map<string, Stubs>()
  readonly credentials: ChannelCredentials
  private isClosed = false

  constructor(channelCredentials: ChannelCredentials = credentials.createInsecure()) {
    this.credentials = channelCredentials
  }

  /** Makes one attempt. Rejects with the node's error or, without one, with what is known about the failure. */
  async run(address: string, command: Command, timeoutMs = attemptMsMax): Promise<CommandResponse> {
    return await this.send(address, requestOf(command), timeoutMs)
  }

  /** Like `run`, for a request that is already built. */
  async send(address: string, request: CommandRequest, timeoutMs = attemptMsMax): Promise<CommandResponse> {
    const { cluster } = this.to(address)
    return this.call(address, cluster.runCommand.bind(cluster), request, timeoutMs)
  }

  status(address: string, timeoutMs = 3_000): Promise<StatusResponse> {
    const { admin } = this.to(address)
    return this.call(address, admin.status.bind(admin), {}, timeoutMs)
  }

  stats(address: string): Promise<StatsResponse> {
    const { admin } = this.to(address)
    return this.call(address, admin.stats.bind(admin), {}, attemptMsMax)
  }

  replace(address: string, nodeId: string, replacement: string): Promise<unknown> {
    const { admin } = this.to(address)
    return this.call(address, admin.replace.bind(admin), { nodeId, replacement }, attemptMsMax)
  }

  leave(address: string, nodeId: string): Promise<unknown> {
    const { admin } = this.to(address)
    return this.call(
      address,
      admin.leave.bind(admin),
      { nodeId, otherNodeIds: [], allowUnderReplicated: false },
      attemptMsMax,
    )
  }

  setShardCount(address: string, shardCount: number): Promise<unknown> {
    const { admin } = this.to(address)
    return this.call(address, admin.setShardCount.bind(admin), { shardCount, auto: false }, attemptMsMax)
  }

  rebalance(address: string, action: 'show' | 'pause' | 'resume'): Promise<RebalanceResponse> {
    const { admin } = this.to(address)
    return this.call(address, admin.rebalance.bind(admin), { action }, attemptMsMax)
  }

  stream(address: string): ReturnType<ClusterNodeClient['streamCommand']> {
    return this.to(address).cluster.streamCommand()
  }

  /** Retries a read through the next node of `pick` until one responds. */
  async read(pick: () => string, command: Command, untilMs: number): Promise<CommandResponse> {
    return await retried(command, untilMs, () => this.run(pick(), command))
  }

  session(): Session {
    return new Session(this)
  }

  /** Aborts all retries. */
  close(): void {
    this.isClosed = true
    for (const { channel } of this.stubs.values()) channel.close()
    this.stubs.clear()
  }

  private call<Request, Response>(
    address: string,
    method: Method<Request, Response>,
    request: Request,
    timeoutMs: number,
  ): Promise<Response> {
    return new Promise((resolve, reject) => {
      method(request, new Metadata(), { deadline: Date.now() + timeoutMs }, (error, response) => {
        if (error === null) resolve(response)
        else reject(errorOf(statusFailure(error, address)))
      })
    })
  }

  private to(address: string): Stubs {
    const known = this.stubs.get(address)
    if (known !== undefined) return known
    if (this.isClosed) throw new Error('the client is closed')
    const channel = new Channel(address, this.credentials, {
      'grpc.max_receive_message_length': 32 * 2 ** 20,
      'grpc.use_local_subchannel_pool': 1,
      // A killed node returns quickly, so the default backoff of a second and more would waste time.
      'grpc.initial_reconnect_backoff_ms': 50,
      'grpc.min_reconnect_backoff_ms': 50,
      'grpc.max_reconnect_backoff_ms': 200,
    })
    const options = { channelOverride: channel }
    const cluster = {
      channel,
      cluster: new ClusterNodeClient(address, this.credentials, options),
      admin: new AdminClient(address, this.credentials, options),
    }
    this.stubs.set(address, cluster)
    return cluster
  }
}

/** Sends one write at a time, so every sequence number below the next one is settled. */
export class Session {
  readonly id: Uint8Array = newSession()
  private readonly client: Client
  private sequence = 0
  /** Writes that had to be sent more than once. */
  retried = 0

  constructor(client: Client) {
    this.client = client
  }

  /** Retries through the next node of `pick` until there is a reply. Rejects at `untilMs` or on a permanent error. */
  async write(pick: () => string, command: Command, untilMs: number): Promise<CommandResponse> {
    this.sequence += 1
    const request = { ...command, session: this.id, sequence: this.sequence, ackedBelow: this.sequence }
    let attempts = 0
    return await retried(command, untilMs, () => {
      attempts += 1
      if (attempts === 2) this.retried += 1
      return this.client.run(pick(), request)
    })
  }
}

async function retried<T>(command: Command, untilMs: number, attempt: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      if (!isTransient(error)) throw error
      if (Date.now() > untilMs)
        throw new Error(`${command.command} ${command.key}: no answer in time, last: ${error.message}`)
      await new Promise(resolve => setTimeout(resolve, retryPauseMs))
    }
  }
}

/** RESOURCE_EXHAUSTED is not transient here, because only the overload test sends enough load to justify it. */
function isTransient(error: unknown): error is CallFailure {
  const kind = (error as { kind?: string }).kind
  return kind === 'unavailable' || kind === 'outcome_unknown'
}

/** Returns 16 bytes: the time in milliseconds as six big-endian bytes, then ten random bytes. */
export function newSession(): Uint8Array {
  const session = Buffer.alloc(16)
  session.writeUIntBE(Date.now(), 0, 6)
  randomBytes(10).copy(session, 6)
  return session
}
