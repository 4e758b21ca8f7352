import { busyMs } from '../../shard/replica/replica.ts'
import { Component } from '../part.ts'
import { callPeer, type PeerResponse } from '../peer-methods.ts'
import type { ShardContext } from './context.ts'

/** The interval between two queries to a shard's leader. It must be well below `busyMs`. */
const queryIntervalMs = 250

/** Whether a call waits for as long as its shard makes progress. A caller that chose a short timeout would rather fail. */
export const isPatient = (timeoutMs: number, timeoutMsMax: number) => 2 * timeoutMs > timeoutMsMax

/**
 * Knows which shards are busy: working through a backlog or on one long call. A call whose timeout ends then has only been
 * waiting in line, so it gets more time. A shard without a leader or a quorum is not busy, and its calls time out.
 */
export class BusyShards extends Component<
  Pick<ShardContext, 'host' | 'peers' | 'clock' | 'addressOf' | 'timeoutMsMax'>
> {
  private readonly busyUntilMs = new Map<number, number>()
  /** Until when a leader's report that it is busy holds. */
  private readonly reportedUntilMs = new Map<number, number>()
  private readonly respondedMs = new Map<number, number>()
  private readonly held = new Map<number, { readonly node: string; readonly sinceMs: number }>()
  /** Infinity while a query is in flight. */
  private readonly nextQueryMs = new Map<number, number>()

  has(shard: number): boolean {
    const { host, clock } = this.options
    const untilMs = Math.max(this.busyUntilMs.get(shard) ?? 0, this.reportedUntilMs.get(shard) ?? 0)
    return host.group(shard)?.isBusyLeader === true || clock.now() < untilMs
  }

  note(shard: number): void {
    this.busyUntilMs.set(shard, this.options.clock.now() + busyMs)
  }

  /** Whether the shard's last query got a response, at or after this time. */
  hasResponded(shard: number, sinceMs: number): boolean {
    return (this.respondedMs.get(shard) ?? -1) >= sinceMs
  }

  /** Returns a time such that, at its last report, the node held no forwarded call that had arrived before it. */
  heldSinceMs(shard: number, node: string): number {
    const held = this.held.get(shard)
    return held?.node === node ? held.sinceMs : Number.NEGATIVE_INFINITY
  }

  /** Queries the node that a slow call was forwarded to. */
  query(shard: number, node: string): void {
    const { peers, clock, addressOf, timeoutMsMax } = this.options
    const address = addressOf(node)
    if (address === null || clock.now() < (this.nextQueryMs.get(shard) ?? 0)) return
    this.nextQueryMs.set(shard, Number.POSITIVE_INFINITY)
    // A busy node can be slow to respond, so its last report holds until the next one.
    if (clock.now() < (this.reportedUntilMs.get(shard) ?? 0))
      this.reportedUntilMs.set(shard, Number.POSITIVE_INFINITY)
    const sentMs = clock.now()
    const received = (report: PeerResponse<'busy'> | null) => {
      if (report?.oldestMs !== undefined) this.held.set(shard, { node, sinceMs: sentMs - report.oldestMs })
      const isBusy = report?.isBusy === true
      this.respondedMs.set(shard, report === null ? -1 : clock.now())
      this.reportedUntilMs.set(shard, isBusy ? clock.now() + busyMs : 0)
      if (isBusy) this.note(shard)
      this.nextQueryMs.set(shard, clock.now() + queryIntervalMs)
    }
    // A node that cannot be reached counts as not busy.
    callPeer(peers, address, 'busy', { shard }, Math.max(busyMs, timeoutMsMax)).then(received, () =>
      received(null),
    )
  }
}
