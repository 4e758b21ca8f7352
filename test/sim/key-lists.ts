/**
 * Lists of a prefix, and a watch that starts with its keys, beside single writes and transactions across shards.
 *
 * - A page is in order, and shows each key that it passes in a state that the key may have had during the call.
 * - The watch's copy is as current at the end of each load. It never goes back, skips no acknowledged SET of a key that it has, and is
 *   exact at the end. The watch resumes from its cursor on other nodes, and reads pages of a few keys.
 */

import { fromUtf8, toLatin1 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import type { Change } from '../../src/core/keyspace/watch/changes.ts'
import type { Client } from './client.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'
import { pause, unless } from './watchers.ts'

const prefix = 'listed:'
/** One shard has a run of them, so that it holds more than its share of a page. */
const names = Array.from(
  { length: 16 },
  (_, i) => `${prefix}${i.toString(16)}${i >= 2 && i < 11 ? '{run}' : ''}`,
)
const finishMs = 30_000

interface Write {
  /** Null for a deletion. */
  readonly value: string | null
  readonly startedAt: number
  /** Infinite while its outcome is unknown. */
  acknowledgedAt: number
  /** Known for an acknowledged SET. */
  revision?: number
}

export class KeyLists {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  private readonly random: Prng
  /** The writes that were not rejected. */
  private readonly writes = new Map(
    names.map(name => [name, new Set<Write>([{ value: null, startedAt: 0, acknowledgedAt: 0 }])]),
  )
  /** Counts calls and returns. */
  private now = 0
  /** The last event of each key in the current load or since. An omitted value is undefined. */
  private copy = new Map<string, { readonly value: string | null | undefined; readonly revision: number }>()
  private readonly newest = new Map<string, number>()
  private cursor: ReadonlyMap<number, number> = new Map()
  /** Null unless a load is in progress. */
  private loadingSince: number | null = null
  private isRunning = true

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
    this.random = cluster.world.random.fork()
    void this.follow().catch((error: Error) => violated(`the watch of a list failed: ${error.stack}`))
  }

  async act(client: Client): Promise<void> {
    const { random } = client
    const draw = random.next()
    if (draw < 0.2) return void (await this.list(client))
    const at = random.below(names.length)
    const keys = draw < 0.5 ? [names[at]!, names[(at + 5) % names.length]!] : [names[at]!]
    const startedAt = ++this.now
    const value = random.next() < 0.3 ? null : `v${startedAt}`
    const write: Write = { value, startedAt, acknowledgedAt: Number.POSITIVE_INFINITY }
    for (const key of keys) this.writes.get(key)!.add(write)
    const command = value === null ? 'DEL' : keys.length === 1 ? 'SET' : 'MSET'
    const outcome = await client.write(command, value === null ? keys : keys.flatMap(key => [key, value]))
    if (outcome.kind === 'rejected') for (const key of keys) this.writes.get(key)!.delete(write)
    if (outcome.kind !== 'done') return
    write.acknowledgedAt = ++this.now
    if (command === 'SET') write.revision = outcome.revision
  }

  /** Returns null if a page has failed. */
  private async list(client: Client): Promise<Map<string, string> | null> {
    const isReversed = client.random.next() < 0.5
    const options = [
      'PREFIX',
      prefix,
      'LIMIT',
      `${2 + client.random.below(12)}`,
      ...(isReversed ? ['REV'] : []),
    ]
    const left = isReversed ? names.toReversed() : [...names]
    const all = new Map<string, string>()
    for (let cursor = '0', pages = 0; pages === 0 || cursor !== '0'; pages++) {
      const since = ++this.now
      const outcome = await client.read('KEY.LIST', [...options, 'CURSOR', cursor])
      if (outcome.kind !== 'done' || outcome.reply.kind !== 'list') return null
      const page = new Map(outcome.reply.items.map(({ key, value }) => [toLatin1(key!), toLatin1(value!)]))
      const listed = outcome.reply.items.map(({ key }) => toLatin1(key!))
      cursor = toLatin1(outcome.reply.cursor!)
      const passed = left.splice(0, cursor === '0' ? left.length : left.indexOf(listed.at(-1)!) + 1)
      if (passed.filter(key => page.has(key)).join() !== listed.join())
        this.violated(`a page that passes ${passed.join()} lists ${listed.join()}`)
      for (const key of passed) this.checkCurrent('a page', key, page.get(key) ?? null, since)
      for (const [key, value] of page) all.set(key, value)
    }
    return all
  }

  /** The value must be that of a write which no other had replaced for certain before `since`. */
  private checkCurrent(what: string, key: string, value: string | null, since: number): void {
    const writes = [...this.writes.get(key)!]
    const latest = Math.max(...writes.map(each => (each.acknowledgedAt < since ? each.startedAt : 0)))
    if (!writes.some(each => each.value === value && each.acknowledgedAt >= latest))
      this.violated(
        `${what} has ${value ?? 'nothing'} for ${key}, although write ${latest} was acknowledged before`,
      )
  }

  private async follow(): Promise<void> {
    while (this.isRunning) {
      const up = this.cluster.machines.filter(({ node }) => node?.isServing() === true)
      const machine = up[this.random.below(Math.max(1, up.length))]
      if (machine?.node != null) await this.watch(machine, machine.node)
      await pause(this.cluster, this.random.below(500))
    }
  }

  private async watch(machine: SimMachine, node: Node): Promise<void> {
    const { cluster, random } = this
    const untilMs = cluster.world.nowMs + 500 + random.below(4_000)
    const isOver = () => !this.isRunning || machine.node !== node || cluster.world.nowMs > untilMs
    const from = this.cursor.size === 0 || random.next() < 0.3 ? null : this.cursor
    const options = {
      key: null,
      prefix: fromUtf8(prefix),
      from,
      initial: { hasValues: true },
      isPrompt: true,
    }
    const watch = await unless(cluster, isOver, node.watches.open({ ...options, isBlocked: () => false }))
    if (watch instanceof Error || 'kind' in watch) return
    while (!isOver()) {
      const update = await unless(cluster, isOver, watch.next(100 + random.below(400), 500))
      if (update instanceof Error && (update as { code?: string }).code === 'COMPACTED')
        this.violated(`${machine.nodeId}: a watch with the existing keys ended with COMPACTED`)
      if (update instanceof Error || update.kind === 'ended') break
      if (update.kind === 'changes') for (const change of update.changes) this.take(change)
      else if (update.mark === 'loading') {
        if (from !== null) cluster.coverage.see('watchReloaded')
        this.copy = new Map()
        this.loadingSince = ++this.now
      } else if (update.mark === 'loaded') {
        for (const key of names) {
          const { value } = this.copy.get(key) ?? { value: null }
          if (value !== undefined) this.checkCurrent('a loaded copy', key, value, this.loadingSince!)
        }
        this.loadingSince = null
      }
      if (update.kind === 'changes' && !update.isInitial && this.loadingSince !== null)
        cluster.coverage.see('changeDuringLoad')
      this.cursor = watch.cursor
      // Writes must fall between the pages of a load, and between the start of the watch and its first page.
      if (this.loadingSince !== null || random.next() < 0.3) await pause(cluster, random.below(100))
    }
    watch.close()
  }

  private take({ key, kind, value, index }: Change): void {
    const last = this.copy.get(key)?.revision
    if (index < (this.newest.get(key) ?? 0) || index === last)
      this.violated(`a watch shows ${key} at ${index} after ${this.newest.get(key)}`)
    for (const { revision } of this.writes.get(key)!)
      if (last !== undefined && revision !== undefined && revision > last && revision < index)
        this.violated(`a watch of ${key} skips ${revision} between ${last} and ${index}`)
    this.newest.set(key, index)
    this.copy.set(key, {
      revision: index,
      value: kind !== 'set' ? null : value ? toLatin1(value) : undefined,
    })
  }

  async finish(client: Client): Promise<void> {
    const { world } = this.cluster
    const untilMs = world.nowMs + finishMs
    let wrong: readonly string[] = names
    while (wrong.length > 0 && world.nowMs < untilMs) {
      await pause(this.cluster, 200)
      const listed = await this.list(client)
      if (listed === null || this.loadingSince !== null) continue
      wrong = names.filter(key => (this.copy.get(key) ?? { value: null }).value !== (listed.get(key) ?? null))
    }
    this.isRunning = false
    if (wrong.length > 0) this.violated(`at the end, a watch's copy differs from the list in ${wrong.join()}`)
  }
}
