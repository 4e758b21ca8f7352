/**
 * A watch of all keys under faults. These are violations: an entry that is duplicated or out of its shard's order, a
 * change with two contents, a cursor that moves backward, and a cursor that skips a change that any replica applied,
 * unless the watch reported COMPACTED. The applied changes are read from the replicas' own rings.
 */

import { emptyBytes } from '../../src/base/lib/bytes.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import type { OpenWatch } from '../../src/cluster/node/watch/ports.ts'
import type { Change } from '../../src/core/keyspace/watch/changes.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

const everything = { kind: 'prefix', prefix: '' } as const
const readBytes = 2_000
const pauseMs = 150
const finishMs = 30_000

type Ended = { readonly kind: 'ended' }

export class Watchers {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  /** A separate generator, so that the watcher's draws do not affect the rest of the run. */
  private readonly random = new Prng(11)
  /** The changes seen, by shard and then by entry and number. */
  private readonly seen = new Map<number, Map<string, string>>()
  private readonly started = new Map<number, number>()
  private readonly positions = new Map<number, number>()
  private readonly gaps = new Map<number, { readonly after: number; readonly to: number }[]>()
  private isRunning = true
  private hasDoubled = false

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
    void this.run().catch((error: Error) => violated(`the watcher failed: ${error.stack}`))
  }

  private async run(): Promise<void> {
    while (this.isRunning) {
      const up = this.cluster.machines.filter(({ node }) => node?.isServing() === true)
      const machine = up[this.random.below(Math.max(1, up.length))]
      const node = machine?.node ?? null
      if (machine !== undefined && node !== null) await this.watch(machine, node)
      await pause(this.cluster, pauseMs)
    }
  }

  /** Watches on one node until the node stops or its turn is over. */
  private async watch(machine: SimMachine, node: Node): Promise<void> {
    const { world } = this.cluster
    const untilMs = world.nowMs + 500 + this.random.below(8_000)
    const isOver = () => !this.isRunning || machine.node !== node || world.nowMs > untilMs
    const from = this.positions.size === 0 ? null : new Map(this.positions)
    const opened = await unless(
      this.cluster,
      isOver,
      node.watches.open({ key: null, prefix: emptyBytes, from, isBlocked: () => false }),
    )
    if (opened instanceof Error) {
      if (/of another cluster/.test(opened.message)) this.violated(`${machine.nodeId}: ${opened.message}`)
      return
    }
    if ('kind' in opened) return
    const watch: OpenWatch = opened
    if (from === null)
      for (const [shard, position] of watch.cursor) {
        this.started.set(shard, position)
        this.positions.set(shard, position)
      }
    this.followDoubling(watch)
    while (!isOver()) {
      const update = await unless(this.cluster, isOver, watch.next(readBytes, 1_000))
      if (update instanceof Error) {
        if ((update as { code?: string }).code === 'COMPACTED') this.compacted(watch)
        break
      }
      if (update.kind === 'changes') this.take(machine, update)
      else if (update.kind === 'ended') break
      else this.advance(machine, watch)
    }
    watch.close()
  }

  private take(
    { nodeId }: SimMachine,
    update: { readonly shard: number; readonly changes: readonly Change[]; readonly position: number },
  ): void {
    const { shard, changes, position } = update
    const before = this.positions.get(shard)!
    let last = { index: before, number: Number.POSITIVE_INFINITY }
    for (const change of changes) {
      const { index, number } = change
      const expected = index > last.index ? 0 : last.number + 1
      // A child inherits only its own changes of an entry. `check` finds those that a watch has skipped.
      const isNext = number === expected || (this.hasDoubled && number > expected)
      if (!isNext || index < last.index)
        this.violated(
          `${nodeId}: a watch of shard ${shard} saw ${index}.${number} after ${last.index}.${last.number}`,
        )
      last = { index, number }
      this.note(shard, change, nodeId)
    }
    if (position < last.index) this.violated(`${nodeId}: a watch is at ${position} and showed ${last.index}`)
    this.positions.set(shard, position)
  }

  private note(shard: number, change: Change, by: string): void {
    const seen = this.seen.get(shard) ?? new Map<string, string>()
    this.seen.set(shard, seen)
    const name = `${change.index}.${change.number}`
    const known = seen.get(name)
    if (known !== undefined && known !== textOf(change))
      this.violated(`${by}: change ${name} of shard ${shard} is ${known} and ${textOf(change)}`)
    seen.set(name, textOf(change))
  }

  /** The children start at their parent's position, and whatever follows it must come from them. */
  private followDoubling({ cursor }: OpenWatch): void {
    const factor = cursor.size / this.positions.size
    if (factor <= 1) return
    this.hasDoubled = true
    const before = new Map(this.positions)
    this.seen.clear()
    this.gaps.clear()
    for (const shard of cursor.keys()) {
      this.positions.set(shard, before.get(Math.floor(shard / factor))!)
      this.started.set(shard, this.positions.get(shard)!)
    }
  }

  private advance({ nodeId }: SimMachine, watch: OpenWatch): void {
    this.followDoubling(watch)
    for (const [shard, position] of watch.cursor) {
      if (position < this.positions.get(shard)!)
        this.violated(`${nodeId}: the cursor of shard ${shard} went back to ${position}`)
      this.positions.set(shard, position)
    }
  }

  private compacted(watch: OpenWatch): void {
    this.followDoubling(watch)
    for (const [shard, to] of watch.cursor) {
      const after = this.positions.get(shard)!
      if (to > after) this.gaps.set(shard, [...(this.gaps.get(shard) ?? []), { after, to }])
      this.positions.set(shard, to)
    }
  }

  /** After healing, checks that the watch reaches the end and has seen what the replicas' rings hold. */
  async finish(): Promise<void> {
    const { world, machines } = this.cluster
    const untilMs = world.nowMs + finishMs
    // The ends are fixed, because idle shards keep applying entries without changes, which a cursor passes only with a delay.
    const ends = this.ends()
    const isBehind = () => ends.filter(([shard, end]) => (this.positions.get(shard) ?? 0) < end)
    while (isBehind().length > 0 && world.nowMs < untilMs) await pause(this.cluster, pauseMs)
    for (const [shard, end] of isBehind())
      this.violated(
        `a watch of shard ${shard} is at ${this.positions.get(shard)} at the end, ${end} is applied`,
      )
    this.isRunning = false
    for (const { node, nodeId } of machines)
      for (const { group, changes, revision } of node?.host.all() ?? []) {
        if (group === metaGroup) continue
        for (const change of changes.read(changes.start, revision, everything, Number.POSITIVE_INFINITY)
          .changes)
          this.check(group, change, nodeId)
      }
  }

  private check(shard: number, change: Change, nodeId: string): void {
    const { index, number } = change
    if (index <= (this.started.get(shard) ?? Number.POSITIVE_INFINITY) || index > this.positions.get(shard)!)
      return
    if (this.gaps.get(shard)?.some(({ after, to }) => index > after && index <= to)) return
    const known = this.seen.get(shard)?.get(`${index}.${number}`)
    if (known !== textOf(change))
      this.violated(
        `${nodeId} applied ${textOf(change)} as ${index}.${number} of shard ${shard}; a watch that passed it saw ${known ?? 'nothing'}`,
      )
  }

  /** How far each shard's replicas have applied. */
  private ends(): (readonly [shard: number, end: number])[] {
    const ends = new Map<number, number>()
    for (const { node } of this.cluster.machines)
      for (const { group, revision } of node?.host.all() ?? [])
        if (group !== metaGroup) ends.set(group, Math.max(revision, ends.get(group) ?? 0))
    return this.started.size === 0 ? [] : [...ends]
  }
}

/** Returns a rejection as a value, and stops waiting on `isOver`, because a dead node settles nothing. */
export function unless<T>(
  { world }: SimCluster,
  isOver: () => boolean,
  promise: Promise<T>,
): Promise<T | Error | Ended> {
  return new Promise(resolve => {
    let isSettled = false
    const settle = (value: T | Error | Ended) => {
      isSettled = true
      resolve(value)
    }
    promise.then(settle, (error: Error) => settle(error))
    const check = () => {
      if (isSettled) return
      if (isOver()) settle({ kind: 'ended' })
      else world.at(pauseMs, check)
    }
    check()
  })
}

export function pause({ world }: SimCluster, ms: number): Promise<void> {
  return new Promise(resolve => world.at(ms, resolve))
}

function textOf({ kind, key, type }: Change): string {
  return `${kind} ${key} ${type}`
}
