/**
 * Measures the moves of the shards that this node leads. Gossip carries the result, and the status adds up those of all nodes.
 *
 * Sent bytes are counted exactly. So are the remaining ones of a snapshot that exists. For the others, the snapshotter estimates.
 */

import { type MoveProgress, textCharsMax } from '../../../core/gossip/member.ts'
import type { Host } from '../../shard/loop/host.ts'
import { initialIndex } from '../../shard/replica/configuration.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component } from '../part.ts'
import type { Move } from './rebalancer.ts'

/** The rate is the average over this period. */
const rateWindowMs = 5_000

export class MoveMeter extends Component<{ readonly host: Host; readonly node: NodeOptions }> {
  /** The snapshotter's counter before the rebalancing in progress. */
  private snapshotBytesBefore = 0
  /** What new replicas have received as log entries. */
  private logBytes = 0
  /** At the last measurement, what each replica lacked that the log supplies. */
  private logBytesLeft = new Map<string, number>()
  private samples: { readonly atMs: number; readonly doneBytes: number }[] = []

  /** Called once per heartbeat with the cluster's remaining moves. Returns null, and starts over, if there are none. */
  measure(moves: readonly Move[]): MoveProgress | null {
    const { bytesSent } = this.options.host.snapshotter.counters
    if (moves.length === 0) {
      this.snapshotBytesBefore = bytesSent
      this.logBytes = 0
      this.logBytesLeft.clear()
      this.samples.length = 0
      return null
    }
    const leftBytes = this.updateLeftBytes(moves)
    const doneBytes = bytesSent - this.snapshotBytesBefore + this.logBytes
    const atMs = this.options.node.clock.now()
    this.samples = [...this.samples.filter(each => atMs - each.atMs <= rateWindowMs), { atMs, doneBytes }]
    const first = this.samples[0]!
    const rate = atMs === first.atMs ? 0 : (1_000 * (doneBytes - first.doneBytes)) / (atMs - first.atMs)
    const obstacle = moves.flatMap(move => this.obstacleTo(move) ?? [])[0]?.slice(0, textCharsMax)
    return { doneBytes, leftBytes, bytesPerSecond: Math.round(rate), ...(obstacle && { obstacle }) }
  }

  private obstacleTo({ shard, replica }: Move): string | null {
    const { snapshotter, snapshotReceiver, checkpointer } = this.options.host
    const local = this.options.host.group(shard)
    if (replica === null || local === undefined) return null
    const rejection = local.id === replica ? snapshotReceiver.rejections.get(local) : undefined
    if (rejection !== undefined) return `cannot receive shard ${shard}: ${rejection}`
    if (!local.isLeader) return null
    const lacksCheckpoint = checkpointer.isOutOfSpace && snapshotter.wantsCheckpoint(local)
    const why = lacksCheckpoint ? 'its disk has no space for a checkpoint' : snapshotter.failures.get(local)
    return why === undefined ? null : `cannot send shard ${shard}: ${why}`
  }

  private updateLeftBytes(moves: readonly Move[]): number {
    const { host, node } = this.options
    const { snapshotter } = host
    const before = this.logBytesLeft
    this.logBytesLeft = new Map()
    let leftBytes = 0
    for (const move of moves) {
      const key = `${move.shard} ${move.node}`
      const lackedBytes = before.get(key) ?? 0
      before.delete(key)
      const leader = host.group(move.shard)
      if (leader?.isLeader !== true) continue
      const progress = move.replica === null ? undefined : leader.raft.progressOf(move.replica)
      const match = Math.max(initialIndex, progress?.match ?? 0)
      if (match + 1 < leader.raft.firstIndex) {
        const transfer = move.replica === null ? null : snapshotter.transferTo(leader, move.replica)
        leftBytes += transfer?.bytesLeft ?? snapshotter.expectedBytesOf(leader)
        continue
      }
      const bytes = node.journal.bytesAfter(leader.id, match)
      this.logBytesLeft.set(key, bytes)
      this.logBytes += Math.max(0, lackedBytes - bytes)
      leftBytes += bytes
    }
    // These moves have ended since the last measurement.
    for (const bytes of before.values()) this.logBytes += bytes
    return leftBytes
  }
}
