/**
 * Spreads out the first moves to a node while the cluster has clients.
 *
 * A move has a fixed cost that no pause between chunks reduces: configuration changes, metadata entries that every node applies,
 * the replay of a short log, and often a change of leader. The first moves also run code that V8 has yet to compile, on the
 * receiver and on the senders. A dozen of them at once take the CPU time that clients need, and a receiver that leads a shard
 * meanwhile makes its clients wait behind the replay of all the others.
 *
 * The slow start lasts a fixed time, so it adds no more than that to a large rebalancing. Only the meta leader has this state.
 * A new one starts again, which affects only speed.
 */
import type { Clock } from '../../../base/lib/clock.ts'
import type { OpenRequest } from '../../../core/metadata/commands.ts'
import { type ClusterMetadata, membersOf, metaGroup } from '../../../core/metadata/metadata.ts'
import { Component } from '../part.ts'
import type { RebalancePlan } from './rebalancer.ts'

export const slowStart = { durationMs: 10_000, moveEveryMs: 160 } as const

export interface SlowStartOptions {
  readonly clock: Clock
  readonly yieldsToClients: () => boolean
  /** Called when a node may receive its next replica. */
  readonly onDue: () => void
}

interface Receiver {
  readonly sinceMs: number
  isDue: boolean
}

export class SlowStart extends Component<SlowStartOptions> {
  /** The nodes to which a move was opened, until none remains. */
  private readonly receivers = new Map<string, Receiver>()

  /** Whether any node receives its replicas at intervals now. The balancing of leaders waits meanwhile. */
  get isActive(): boolean {
    return [...this.receivers.keys()].some(node => this.applies(node))
  }

  /** Returns the operations of the plan that may be opened now, and counts them as opened. */
  admit(
    metadata: Pick<ClusterMetadata, 'shards'>,
    { operations, moves }: Pick<RebalancePlan, 'operations' | 'moves'>,
  ): OpenRequest[] {
    for (const node of this.receivers.keys())
      if (!moves.some(move => move.node === node)) this.receivers.delete(node)
    const admitted: OpenRequest[] = []
    for (const request of operations) {
      const nodes = pacedReceivers(metadata, request)
      if (nodes.some(node => this.applies(node) && !this.receivers.get(node)!.isDue)) continue
      for (const node of nodes) this.noteOpened(node)
      admitted.push(request)
    }
    return admitted
  }

  private applies(node: string): boolean {
    const { clock, yieldsToClients } = this.options
    const receiver = this.receivers.get(node)
    return (
      receiver !== undefined && clock.now() < receiver.sinceMs + slowStart.durationMs && yieldsToClients()
    )
  }

  private noteOpened(node: string): void {
    const { clock, onDue } = this.options
    const receiver = this.receivers.get(node) ?? { sinceMs: clock.now(), isDue: true }
    this.receivers.set(node, receiver)
    if (!this.applies(node)) return
    receiver.isDue = false
    clock.after(slowStart.moveEveryMs, () => {
      receiver.isDue = true
      onDue()
    })
  }
}

/** The nodes that get a new replica. An operation that adds a copy, or that replaces a stuck operation, waits for none of them. */
function pacedReceivers(
  { shards }: Pick<ClusterMetadata, 'shards'>,
  { group, replaces, voters, learners }: OpenRequest,
): string[] {
  const members = [...voters, ...learners]
  if (group === metaGroup || replaces !== 0 || members.length > membersOf(shards.get(group)!).length)
    return []
  return members.filter(({ replica }) => replica === null).map(({ node }) => node)
}
