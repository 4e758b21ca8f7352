/**
 * Replicas as animated dots. Each sits in the hub of its node, with leaders in the center. A new replica travels from the
 * leader that it is copied from.
 */
import type { Overview } from '../../../base/api/json/cluster-view.ts'
import { type Hub, type Point, seed } from './geometry.ts'

export interface Dot {
  readonly shard: number
  readonly node: string
  x: number
  y: number
  target: Point
  /** Grows to 1 when the dot appears, and shrinks to 0 when it is removed. */
  size: number
  role: 'leader' | 'voter' | 'learner' | 'gone'
  /** A random delay that staggers dots which start together. */
  waitMs: number
}

/** The rate, per second, at which the remaining distance decays. */
const speed = 3.2
const staggerMsMax = 700

export class Replicas {
  readonly dots = new Map<string, Dot>()
  private shardCount = 0

  /** With `prefersReducedMotion`, dots move to their targets without animation. */
  update(
    { cluster: { nodes }, shards }: Overview,
    layout: readonly Hub[],
    prefersReducedMotion: boolean,
  ): void {
    const held = nodes.map((): { shard: number; role: Dot['role'] }[] => [])
    shards.forEach(([leader, voters, learners], shard) => {
      for (const node of voters) held[node]?.push({ shard, role: node === leader ? 'leader' : 'voter' })
      for (const node of learners) held[node]?.push({ shard, role: 'learner' })
    })
    // After a doubling, the old dots stand for other shards, and no replica has moved.
    if (shards.length !== this.shardCount) this.dots.clear()
    this.shardCount = shards.length
    const isFirst = this.dots.size === 0
    const present = new Set<Dot>()
    // Dots have the same size in all hubs, so a node with few replicas looks emptier.
    const max = Math.max(...held.map(({ length }) => length))
    held.forEach((own, node) => {
      const { nodeId } = nodes[node]!
      const hub = layout[node]!
      // The sort is stable, so a dot moves only when roles or the set of replicas change.
      own.sort((a, b) => Number(b.role === 'leader') - Number(a.role === 'leader'))
      own.forEach(({ shard, role }, i) => {
        const target = seed(hub, i, max)
        const key = `${shard} ${nodeId}`
        let dot = this.dots.get(key)
        if (dot === undefined) {
          const leader = nodes[shards[shard]![0]]
          const source =
            isFirst || leader === undefined ? undefined : this.dots.get(`${shard} ${leader.nodeId}`)
          const { x, y } = source ?? target
          dot = {
            shard,
            node: nodeId,
            x,
            y,
            target,
            role,
            size: source ? 0.6 : 1,
            waitMs: Math.random() * staggerMsMax,
          }
          this.dots.set(key, dot)
        }
        dot.target = target
        dot.role = role
        present.add(dot)
      })
    })
    for (const [key, dot] of this.dots) {
      if (present.has(dot)) continue
      dot.role = 'gone'
      if (prefersReducedMotion) this.dots.delete(key)
    }
    if (prefersReducedMotion) this.advance(Number.POSITIVE_INFINITY)
  }

  /** Returns whether any dot is still moving. */
  advance(ms: number): boolean {
    const share = 1 - Math.exp((-speed * ms) / 1_000)
    let isMoving = false
    for (const [key, dot] of this.dots) {
      if (dot.waitMs > 0 && ms !== Number.POSITIVE_INFINITY) {
        dot.waitMs -= ms
        isMoving = true
        continue
      }
      const size = dot.role === 'gone' ? 0 : 1
      dot.size += (size - dot.size) * share
      dot.x += (dot.target.x - dot.x) * share
      dot.y += (dot.target.y - dot.y) * share
      const hasArrived =
        Math.hypot(dot.target.x - dot.x, dot.target.y - dot.y) < 0.0008 && Math.abs(size - dot.size) < 0.02
      if (!hasArrived) isMoving = true
      else if (dot.role === 'gone') this.dots.delete(key)
    }
    return isMoving
  }
}
