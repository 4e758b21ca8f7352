/** Summarizes the replicas that are not in sync, for the CLI, the HTTP checks, the metrics and the web UI. */
import type { ReplicaLag, StopBlocker } from '../../gen/roundhouse/v1/admin.ts'
import { amount } from '../../lib/plural.ts'
import { bytesText, secondsText } from '../../lib/units.ts'

export interface NodeLag {
  readonly nodeId: string
  readonly shards: number
  readonly bytes: number
  /** The state of its most active replica. */
  readonly state: string
  /** Null if there is no estimate. */
  readonly secondsLeft: number | null
  /** The number of shards whose writers are slowed for it. */
  readonly slowedShards: number
}

/** The most active first. */
const stateTexts: Readonly<Record<string, string>> = {
  snapshot: 'receiving a snapshot',
  log: 'catching up from the log',
  waiting: 'making no progress',
  absent: 'not responding',
}

export function lagByNode(lags: readonly ReplicaLag[]): NodeLag[] {
  const nodeIds = [...new Set(lags.map(({ nodeId }) => nodeId))].sort()
  return nodeIds.map(nodeId => {
    const own = lags.filter(lag => lag.nodeId === nodeId)
    const estimated = own.filter(({ etaS }) => etaS !== undefined)
    const bytes = bytesOf(own)
    // Replicas catch up side by side. Those without an estimate mostly wait for their turn, so they add their share.
    const scale = Math.max(1, bytes / Math.max(1, bytesOf(estimated)))
    return {
      nodeId,
      shards: own.length,
      bytes,
      state: Object.keys(stateTexts).find(state => own.some(lag => lag.state === state)) ?? own[0]!.state,
      secondsLeft:
        estimated.length === 0 ? null : Math.ceil(scale * Math.max(...estimated.map(lag => lag.etaS!))),
      slowedShards: own.filter(({ writesSlowed }) => writesSlowed).length,
    }
  })
}

function bytesOf(lags: readonly ReplicaLag[]): number {
  return lags.reduce((sum, { bytes }) => sum + Number(bytes), 0)
}

/** `160 MiB behind, receiving a snapshot, 40s left`. */
export function progressText({ bytes, state, secondsLeft, slowedShards }: NodeLag): string {
  return [
    ...(bytes === 0 ? [] : [`${bytesText(bytes)} behind`]),
    stateTexts[state] ?? state,
    ...(secondsLeft === null ? [] : [`${secondsText(secondsLeft)} left`]),
    ...(slowedShards === 0 ? [] : ['writes are slowed']),
  ].join(', ')
}

/** `node3 in 2 shards: 160 MiB behind, receiving a snapshot, 40s left`. */
export function lagText(lag: NodeLag): string {
  return `${lag.nodeId} in ${amount(lag.shards, 'shard')}: ${progressText(lag)}`
}

/** Why a node cannot stop, as one clause. */
export function stopText(blockers: readonly StopBlocker[]): string {
  const subject = (reason: string) => amount(blockers.filter(each => each.reason === reason).length, 'shard')
  const lagging = lagByNode(blockers.flatMap(blocker => blocker.lagging)).map(lagText)
  const texts: Readonly<Record<string, string>> = {
    only_voter: `it is one of fewer than three voters in ${subject('only_voter')}`,
    no_leader: `a leader is being elected in ${subject('no_leader')}`,
    changing_voters: `the voters of ${subject('changing_voters')} are changing`,
    out_of_reach: `it may serve ${subject('out_of_reach')} with voters that the queried node cannot reach`,
    not_in_sync: `${subject('not_in_sync')} would have no majority in sync (${lagging.join('; ')})`,
  }
  return [...new Set(blockers.map(({ reason }) => reason))].map(reason => texts[reason] ?? reason).join('; ')
}
