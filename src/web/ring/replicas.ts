/**
 * The replicas as dots that wander: each lives at the hub of its node, those that lead in the middle. One that is copied to
 * another node sets out from the leader that it is copied from.
 */
import type { Picture } from '../../api/json/cluster-view.ts'
import { type Hub, type Point, seed } from './geometry.ts'

export interface Dot {
  readonly shard: number
  readonly node: string
  x: number
  y: number
  target: Point
  /** 0: not there yet, or gone; 1: there. */
  size: number
  role: 'leader' | 'voter' | 'learner' | 'gone'
  /** Dots that set out together go one after the other. */
  waitMs: number
}

/** Of the way that is left, a second. */
const speed = 3.2
const staggerMsMax = 700

export class Replicas {
  readonly dots = new Map<string, Dot>()

  /** `isStill`: all are at once where they belong. */
  update({ cluster: { nodes }, shards }: Picture, places: readonly Hub[], isStill: boolean): void {
    const held = nodes.map((): { shard: number; role: Dot['role'] }[] => [])
    shards.forEach(([leader, voters, learners], shard) => {
      for (const node of voters) held[node]?.push({ shard, role: node === leader ? 'leader' : 'voter' })
      for (const node of learners) held[node]?.push({ shard, role: 'learner' })
    })
    const isFirst = this.dots.size === 0
    const present = new Set<Dot>()
    // Dots are as large at all hubs: a node that has few shows it.
    const most = Math.max(...held.map(({ length }) => length))
    held.forEach((own, node) => {
      const { nodeId } = nodes[node]!
      const hub = places[node]!
      // Stable: a dot changes its place only when its role does, or others come and go.
      own.sort((a, b) => Number(b.role === 'leader') - Number(a.role === 'leader'))
      own.forEach(({ shard, role }, i) => {
        const target = seed(hub, i, most)
        const key = `${shard} ${nodeId}`
        let dot = this.dots.get(key)
        if (dot === undefined) {
          const leader = nodes[shards[shard]![0]]
          const source =
            isFirst || leader === undefined ? undefined : this.dots.get(`${shard} ${leader.nodeId}`)
          const { x, y } = source ?? target
          dot = {
            ...{ shard, node: nodeId, x, y, target, role },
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
      if (isStill) this.dots.delete(key)
    }
    if (isStill) this.advance(Number.POSITIVE_INFINITY)
  }

  /** Answers whether any still moves. */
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
      const isThere =
        Math.hypot(dot.target.x - dot.x, dot.target.y - dot.y) < 0.0008 && Math.abs(size - dot.size) < 0.02
      if (!isThere) isMoving = true
      else if (dot.role === 'gone') this.dots.delete(key)
    }
    return isMoving
  }
}
