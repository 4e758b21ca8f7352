/** Protocol-only fake nodes: real servers on free ports that record requests and return scripted responses. */

import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import { RoundhouseError } from '../../src/base/errors.ts'
import { systemClock } from '../../src/base/lib/clock.ts'
import { type CallError, type Client, type ConnectOptions, connect } from '../../src/client/entry.ts'
import type { ClusterStatus, NodeStatus } from '../../src/cluster/node/control/ports.ts'
import type { Call, CallResult } from '../../src/cluster/node/ports.ts'
import { createServer, type Server } from '../../src/wire/server.ts'
import { idleSlowLog } from '../cluster/node/idle-slow-log.ts'
import { FakePeerService, FakeService, someStatus } from '../wire/grpc/fake-service.ts'

export const shardCount = 4

export class FakeNode extends FakeService {
  readonly id: string
  address = ''
  /** If set, requests for the shard map fail with this error. */
  mapError: RoundhouseError | null = null
  private readonly cluster: FakeNodes
  private server: Server | null = null

  constructor(id: string, cluster: FakeNodes) {
    super()
    this.id = id
    this.cluster = cluster
  }

  async listen(): Promise<void> {
    this.server = createServer({
      service: this,
      peerService: new FakePeerService(),
      slowLog: idleSlowLog(),
      isKeyed: () => true,
      messageTimeoutMs: 5_000,
      clock: systemClock,
      onUnexpected: error => {
        throw error
      },
    })
    const port = await this.server.listen('127.0.0.1', Number(this.address.split(':')[1] ?? 0))
    this.address = `127.0.0.1:${port}`
  }

  async close(graceMs = 50): Promise<void> {
    const { server } = this
    this.server = null
    await server?.close(graceMs)
  }

  override status(): ClusterStatus {
    if (this.mapError !== null) throw this.mapError
    const [node] = someStatus.nodes
    const nodes = this.cluster.nodes.map(
      ({ id, address }): NodeStatus => ({ ...node!, nodeId: id, address, clientAddress: address }),
    )
    const shards = this.cluster.leaders.map((leader, shardId) => ({
      ...someStatus.shards[0]!,
      shardId,
      leader: leader === null ? null : this.cluster.nodes[leader]!.id,
    }))
    return { ...someStatus, ...this.cluster.facts, shardCount, nodes, shards }
  }

  /** The commands received, as text. */
  get commands(): string[] {
    return this.calls.map(({ command, args }) =>
      [command, ...args.map(arg => Buffer.from(arg).toString())].join(' '),
    )
  }
}

export class FakeNodes {
  readonly nodes: FakeNode[] = []
  /** Overrides the status that the nodes report. */
  facts: Partial<ClusterStatus> = {}
  /** For each shard, the index of the node that the map reports as leader, or null for none. */
  leaders: (number | null)[] = Array.from({ length: shardCount }, () => 0)

  static async start(count: number): Promise<FakeNodes> {
    const fakes = new FakeNodes()
    for (let index = 0; index < count; index++) {
      const node = new FakeNode(`n${index}`, fakes)
      await node.listen()
      fakes.nodes.push(node)
    }
    return fakes
  }

  connect(options: Partial<ConnectOptions> = {}): Promise<Client> {
    return connect({ addresses: this.nodes.map(node => node.address), ...options })
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.map(node => node.close()))
  }
}

export function shardOf(key: string): number {
  return shardOfSlot(slotOf(Buffer.from(key)), shardCount)
}

export const done: CallResult = { reply: { kind: 'success', success: true }, revision: 1, lagMs: 0 }
export const count = (value: number): CallResult => ({
  reply: { kind: 'count', count: value },
  revision: 1,
  lagMs: 0,
})

export function notLeader(address: string | null): RoundhouseError {
  return new RoundhouseError('NOT_LEADER', { shard: 0, leader: address === null ? null : 'other', address })
}

/** Does not respond until the caller disconnects. */
export const silence = (call: Call): Promise<CallResult> =>
  new Promise((_resolve, reject) => {
    const timer = setTimeout(
      () => reject(new RoundhouseError('DEADLINE', { afterMs: 0, what: 'silence' })),
      20_000,
    )
    timer.unref()
    call.signal?.addEventListener('abort', () => {
      clearTimeout(timer)
      reject(new RoundhouseError('DEADLINE', { afterMs: 0, what: 'cancelled' }))
    })
  })

/** Returns the error of a call that is expected to fail. */
export async function errorOf(call: Promise<unknown>): Promise<CallError> {
  try {
    await call
  } catch (error) {
    return error as CallError
  }
  throw new Error('the call did not fail')
}
