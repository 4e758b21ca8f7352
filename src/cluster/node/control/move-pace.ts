import { BulkShare } from '../../../base/transfer/bulk-share.ts'
import { isGone, type MemberRecord, type PaceReport, type PullStage } from '../../../core/gossip/member.ts'
import type { View } from '../../../core/gossip/view.ts'
import type { ClusterMetadata } from '../../../core/metadata/metadata.ts'
import type { SnapshotReceiver } from '../../shard/catch-up/snapshot-receiver.ts'
import { Component } from '../part.ts'
import type { RebalancePlan } from './rebalancer.ts'

/** A node that serves no more than this has only probes and idle consumers as clients. */
const quietOperationsPerSecondMax = 10
/** If the share is higher than this, the status does not name clients as the limit. */
const limitingPercentMax = 75

export interface MovePaceOptions {
  readonly view: Pick<View, 'self' | 'member' | 'records'>
  readonly metadata: () => Pick<ClusterMetadata, 'isFullSpeed'> | null
  readonly plan: () => Pick<RebalancePlan, 'isRebuilding' | 'moves'> | null
  readonly downloads: () => SnapshotReceiver['stages']
}

const stageTexts: Record<PullStage, (node: string) => string> = {
  offer: node => `the nodes that prepare data for ${node}`,
  bandwidth: node => `--rebalance-bandwidth of ${node}`,
  network: node => `the network to ${node}`,
  install: node => `the CPU and disk of ${node}`,
}

export class MovePace extends Component<MovePaceOptions> {
  readonly own = new BulkShare()

  /** A new node has no clients itself, but those of the others wait for its replicas. */
  private get hasClients(): boolean {
    const { view } = this.options
    const isBusy = ({ state, load }: MemberRecord) =>
      !isGone(state) && load.operationsPerSecond > quietOperationsPerSecondMax
    return view.records().some(isBusy)
  }

  /** While a lost replica is rebuilt, no snapshot yields, because the rebuild may be waiting for the slots of other moves. */
  get yieldsToClients(): boolean {
    const plan = this.options.plan()
    if (plan?.isRebuilding === true) return false
    if (this.options.metadata()?.isFullSpeed === true && plan !== null && plan.moves.length > 0) return false
    return this.hasClients
  }

  /** The share for work on this node alone, or for data from `sender`. */
  shareOf(sender?: string): number {
    if (!this.hasClients) return 1
    const member = sender === undefined ? undefined : this.options.view.member(sender)
    return Math.min(this.own.value, (member?.pace?.sharePercent ?? 100) / 100)
  }

  /** This node's part for gossip. Null if it neither yields nor receives a replica. */
  report(): PaceReport | null {
    const sharePercent = Math.round(100 * this.shareOf())
    const stage = this.fullestStage()
    if (sharePercent === 100 && stage === null) return null
    return { sharePercent, waitsForDisk: this.own.waitsForDisk, stage }
  }

  /** Only a few replicas move to a node at a time, so most of them wait at the slowest stage. */
  private fullestStage(): PullStage | null {
    const { plan, view, downloads } = this.options
    const open =
      plan()?.moves.filter(({ node, replica }) => node === view.self.nodeId && replica !== null) ?? []
    if (open.length === 0) return null
    const { bandwidth, network, install } = downloads()
    const offer = open.length - bandwidth - network - install
    if (bandwidth + network >= Math.max(offer, install)) return bandwidth > network ? 'bandwidth' : 'network'
    return install >= offer ? 'install' : 'offer'
  }

  /** What limits the moves in progress, or null if no node reports it. */
  limit(): string | null {
    const reports = this.options.view
      .records()
      .flatMap(({ nodeId, state, pace, moves }) =>
        pace == null || isGone(state) ? [] : [{ nodeId, isSending: (moves?.leftBytes ?? 0) > 0, ...pace }],
      )
      .sort((a, b) => a.sharePercent - b.sharePercent || a.nodeId.localeCompare(b.nodeId))
    // A bandwidth limit that is reached is lower than any other limit, and no other remedy lifts it.
    const capped = reports.find(({ stage }) => stage === 'bandwidth')
    if (capped !== undefined) return stageTexts.bandwidth(capped.nodeId)
    const busiest = reports.find(({ isSending, stage }) => isSending || stage !== null)
    if (busiest !== undefined && busiest.sharePercent <= limitingPercentMax && this.yieldsToClients)
      return `clients that wait for the ${busiest.waitsForDisk ? 'disk' : 'CPU'} of ${busiest.nodeId}`
    for (const { nodeId, stage } of reports) if (stage !== null) return stageTexts[stage](nodeId)
    return null
  }
}
