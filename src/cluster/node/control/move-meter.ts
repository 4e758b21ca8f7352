/**
 * Measures the moves of the shards that this node leads. Gossip carries the result, and the status adds up those of all nodes.
 *
 * Sent bytes are counted exactly. So are the remaining ones of a snapshot that exists. For the others, the snapshotter estimates.
 */

import type { Clock } from '../../../base/lib/clock.ts'
import { type MoveProgress, textCharsMax } from '../../../core/gossip/member.ts'
import type { Host } from '../../shard/loop/host.ts'
import type { Journal } from '../../shard/ports.ts'
import { initialIndex } from '../../shard/replica/configuration.ts'
import type { Move } from './rebalancer.ts'

/** The rate is the average over this period. */
const rateWindowMs = 5_000

export class MoveMeter {
  private readonly host: Host
  private readonly journal: Journal
  private readonly clock: Clock
  /** The snapshotter's counter before the rebalancing in progress. */
  private snapshotBytesBefore = 0
  /** What new replicas have received as log entries. */
  private logBytes = 0
  /** At the last measurement, what each replica lacked that the log supplies. */
  private logBytesLeft = new Map<string, number>()
  private samples: { readonly atMs: number; readonly doneBytes: number }[] = []

  constructor(host: Host, journal: Journal, clock: Clock) {
    this.host = host
    this.journal = journal
    this.clock = clock
  }

  /** Called once per heartbeat with the cluster's remaining moves. Returns null, and starts over, if there are none. */
  measure(moves: readonly Move[]): MoveProgress | null {
    const { bytesSent } = this.host.snapshotter.counters
    if (moves.length === 0) {
      this.snapshotBytesBefore = bytesSent
      this.logBytes = 0
      this.logBytesLeft.clear()
      this.samples.length = 0
      return null
    }
    const leftBytes = this.updateLeftBytes(moves)
    const doneBytes = bytesSent - this.snapshotBytesBefore + this.logBytes
    const atMs = this.clock.now()
    this.samples = [...this.samples.filter(each => atMs - each.atMs <= rateWindowMs), { atMs, doneBytes }]
    const first = this.samples[0]!
    const rate = atMs === first.atMs ? 0 : (1_000 * (doneBytes - first.doneBytes)) / (atMs - first.atMs)
    return { doneBytes, leftBytes, bytesPerSecond: Math.round(rate), ...this.firstObstacle(moves) }
  }

  private firstObstacle(moves: readonly Move[]): Pick<MoveProgress, 'obstacle'> {
    for (const move of moves) {
      const obstacle = this.obstacleTo(move)
      if (obstacle !== null) return { obstacle: obstacle.slice(0, textCharsMax) }
    }
    return {}
  }

  private obstacleTo({ shard, replica }: Move): string | null {
    const { snapshotter, snapshotReceiver, checkpointer } = this.host
    const local = this.host.group(shard)
    if (replica === null || local === undefined) return null
    const rejection = local.id === replica ? snapshotReceiver.rejections.get(local) : undefined
    if (rejection !== undefined) return `cannot receive shard ${shard}: ${rejection}`
    if (!local.isLeader) return null
    const lacksCheckpoint = checkpointer.isOutOfSpace && snapshotter.wantsCheckpoint(local)
    const why = lacksCheckpoint ? 'its disk has no space for a checkpoint' : snapshotter.failures.get(local)
    return why === undefined ? null : `cannot send shard ${shard}: ${why}`
  }

  private updateLeftBytes(moves: readonly Move[]): number {
    const { snapshotter } = this.host
    const before = this.logBytesLeft
    this.logBytesLeft = new Map()
    let leftBytes = 0
    for (const move of moves) {
      const key = `${move.shard} ${move.node}`
      const lackedBytes = before.get(key) ?? 0
      before.delete(key)
      const leader = this.host.group(move.shard)
      if (leader?.isLeader !== true) continue
      const progress = move.replica === null ? undefined : leader.raft.progressOf(move.replica)
      const match = Math.max(initialIndex, progress?.match ?? 0)
      if (match + 1 < leader.raft.firstIndex) {
        const transfer = move.replica === null ? null : snapshotter.transferTo(leader, move.replica)
        leftBytes += transfer?.bytesLeft ?? snapshotter.expectedBytesOf(leader)
        continue
      }
      const bytes = this.journal.bytesAfter(leader.id, match)
      this.logBytesLeft.set(key, bytes)
      this.logBytes += Math.max(0, lackedBytes - bytes)
      leftBytes += bytes
    }
    // These moves have ended since the last measurement.
    for (const bytes of before.values()) this.logBytes += bytes
    return leftBytes
  }
}
