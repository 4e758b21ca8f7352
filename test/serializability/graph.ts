/** The dependency graph of transactions, and the search for a short cycle in it. */
import type { Transaction } from './history.ts'

/** `from` precedes `to` in every serial order that explains the history. */
export type Edge = { readonly from: Transaction; readonly to: Transaction } & (
  | { readonly kind: 'real-time' }
  /** `to` appended `element` after an append of `from`. */
  | { readonly kind: 'write-write'; readonly key: string; readonly element: string }
  /** `to` read `element`, which `from` appended. */
  | { readonly kind: 'write-read'; readonly key: string; readonly element: string }
  /** `from` did not read `element`, which `to` appended. */
  | { readonly kind: 'read-write'; readonly key: string; readonly element: string }
)

type Successors = ReadonlyMap<Transaction, readonly Edge[]>

/** The most transactions from which a shorter cycle is searched. */
const searchesMax = 64

/**
 * Orders each transaction after those that returned before its call. Edges that follow from others are omitted, so
 * their number grows with the concurrency instead of the square of the history.
 */
export function realTimeEdges(transactions: readonly Transaction[]): Edge[] {
  const returned = transactions
    .filter(({ outcome }) => outcome === 'committed')
    .sort((a, b) => a.returnedAt - b.returnedAt)
  const edges: Edge[] = []
  let latest: Transaction[] = []
  let next = 0
  for (const to of transactions.toSorted((a, b) => a.calledAt - b.calledAt)) {
    for (; next < returned.length && returned[next]!.returnedAt < to.calledAt; next++) {
      const ended = returned[next]!
      latest = [...latest.filter(({ returnedAt }) => returnedAt >= ended.calledAt), ended]
    }
    for (const from of latest) edges.push({ kind: 'real-time', from, to })
  }
  return edges
}

/** Returns a short cycle, or null if there is none. */
export function findCycle(edges: readonly Edge[]): Edge[] | null {
  const successors = new Map<Transaction, Edge[]>()
  for (const edge of edges) {
    if (edge.from === edge.to) continue
    if (!successors.has(edge.from)) successors.set(edge.from, [])
    successors.get(edge.from)!.push(edge)
  }
  const members = anyCycle(successors)
  if (members === null) return null
  const best = members
    .slice(0, searchesMax)
    .map(start => joinRealTime(shortestCycle(successors, start)))
    .reduce((best, cycle) => (cycle.length < best.length ? cycle : best))
  return best.some(({ kind }) => kind === 'real-time') ? shortcut(best) : best
}

/** A depth-first search without recursion, because a path can be as long as the history. */
function anyCycle(successors: Successors): Transaction[] | null {
  const states = new Map<Transaction, 'open' | 'closed'>()
  for (const root of successors.keys()) {
    if (states.has(root)) continue
    const path = [{ at: root, followed: 0 }]
    states.set(root, 'open')
    for (let top = path.at(-1); top !== undefined; top = path.at(-1)) {
      const to = successors.get(top.at)?.[top.followed++]?.to
      if (to === undefined) states.set(path.pop()!.at, 'closed')
      else if (states.get(to) === 'open')
        return path.slice(path.findIndex(({ at }) => at === to)).map(({ at }) => at)
      else if (!states.has(to)) {
        states.set(to, 'open')
        path.push({ at: to, followed: 0 })
      }
    }
  }
  return null
}

/** A breadth-first search. `start` must be on a cycle. */
function shortestCycle(successors: Successors, start: Transaction): Edge[] {
  const reachedBy = new Map<Transaction, Edge>()
  const queue = [start]
  for (let i = 0; !reachedBy.has(start); i++)
    for (const edge of successors.get(queue[i]!) ?? []) {
      if (reachedBy.has(edge.to)) continue
      reachedBy.set(edge.to, edge)
      queue.push(edge.to)
    }
  const cycle = [reachedBy.get(start)!]
  while (cycle[0]!.from !== start) cycle.unshift(reachedBy.get(cycle[0]!.from)!)
  return cycle
}

/** Replaces each chain of real-time edges with one edge. */
function joinRealTime(cycle: readonly Edge[]): Edge[] {
  const first = cycle.findIndex(({ kind }) => kind !== 'real-time')
  const joined: Edge[] = []
  for (const edge of [...cycle.slice(first), ...cycle.slice(0, first)]) {
    const isChained = edge.kind === 'real-time' && joined.at(-1)?.kind === 'real-time'
    joined.push(isChained ? { ...edge, from: joined.pop()!.from } : edge)
  }
  return joined
}

/** Closes the shortest part of the cycle that leads back in time. `realTimeEdges` may have omitted that edge. */
function shortcut(cycle: Edge[]): Edge[] {
  const twice = [...cycle, ...cycle]
  for (let length = 1; length < cycle.length - 1; length++)
    for (const [i, { from: to }] of cycle.entries()) {
      const from = twice[i + length]!.from
      if (from.outcome === 'committed' && from.returnedAt < to.calledAt)
        return [...twice.slice(i, i + length), { kind: 'real-time', from, to }]
    }
  return cycle
}
