/**
 * The cluster's nodes as one client knows them: a link to each, who leads what (shard-map.ts), and whom to ask next.
 *
 * Until it is connected it knows no map, and asks the first of its nodes that answers, which passes on what is not its own. So a
 * program that makes one call and ends makes one connection.
 */

import type { ClusterTime } from '../../api/cluster-time.ts'
import { ShardsClient } from '../../gen/roundhouse/v1/shards.ts'
import { aborted, refused } from './call.ts'
import { type LinkOptions, NodeLink } from './node-link.ts'
import { probe, type Trouble } from './probe.ts'
import { ShardMap } from './shard-map.ts'

export interface ClusterNodesOptions extends LinkOptions {
  readonly addresses: readonly string[]
}

/** What the engine tells. */
interface Owner {
  /** Each map brings the cluster's time. */
  readonly time: ClusterTime
  /** No more maps are asked for. */
  readonly isClosing: () => boolean
  /** Where calls are under way. */
  readonly addressesInUse: () => Iterable<string | null>
}

/** Maps are asked for no more often than this, however much there is to doubt. */
const mapPauseMs = 200
/** A map of this age is renewed when the client is used: nodes come and go without refusals. */
const mapAgeMsMax = 60_000
const mapTimeoutMs = 2_000
/** Of one node that does not answer when a client connects. */
const connectPauseMs = 100

export class ClusterNodes {
  readonly map: ShardMap
  /** It keeps a map, and asks leaders. */
  isRouting = false
  private readonly options: ClusterNodesOptions
  private readonly owner: Owner
  private readonly links = new Map<string, NodeLink>()
  private turn = Math.floor(Math.random() * 1024)
  private mapAskedMs = Number.NEGATIVE_INFINITY
  private mapAsking: Promise<void> | null = null
  private mapTimer: NodeJS.Timeout | null = null

  constructor(options: ClusterNodesOptions, owner: Owner) {
    this.options = options
    this.owner = owner
    this.map = new ShardMap(options.addresses)
  }

  /** Resolves when a node has answered with the map, or with why it gives none. Rejects at the deadline. */
  async connect(timeoutMs: number, signal: AbortSignal | null): Promise<void> {
    await this.reach(timeoutMs, signal)
    this.isRouting = true
    await this.refresh()
  }

  /** Resolves when one of the nodes that were named answers. Each is tried once, and again until the time is up. */
  async reach(timeoutMs: number, signal: AbortSignal | null): Promise<void> {
    const { seeds } = this.map
    if (signal?.aborted) throw aborted('', signal)
    if (seeds.some(address => this.links.get(address)?.isReady)) return
    const deadline = performance.now() + timeoutMs
    for (;;) {
      for (const address of seeds) {
        const link = this.link(address)
        if (await link.ready()) return
        if (signal?.aborted) throw aborted('', signal)
        link.suspect()
      }
      if (performance.now() + connectPauseMs >= deadline) break
      await new Promise(resolve => setTimeout(resolve, connectPauseMs))
    }
    const troubles = await this.troubles()
    const text = troubles.map(each => `${each.address}: ${each.text}`).join('; ')
    throw refused('', 'UNREACHABLE', `no node answers: ${text}`, troubles)
  }

  /** More nodes that may be asked. */
  also(addresses: readonly string[]): void {
    this.map.also(addresses)
  }

  /**
   * A node for a call of its own: the leader of the key, else any that answers, another than `not` where there is one. null: it can't
   * be reached.
   */
  async nodeFor(key: Buffer | null, not: string | null): Promise<NodeLink | null> {
    const leader = key === null ? null : this.map.leaderOf(this.map.placeOf(key))
    const isWell = leader !== null && leader !== not && !this.link(leader).isSuspect
    const link = this.link(isWell ? leader : this.anyNode({ address: not, tries: not === null ? 0 : 1 }))
    if (await link.ready()) return link
    link.suspect()
    this.refreshSoon()
    return null
  }

  /** `address` did not answer as the leader of the key does. */
  doubt(key: Buffer | null, address: string): void {
    if (key !== null) this.map.forget(this.map.placeOf(key), address)
    this.refreshSoon()
  }

  /** Another one than the last, one that answers where there is one. */
  anyNode(call: { readonly address: string | null; readonly tries: number }): string {
    const all = this.map.addresses()
    const others = all.filter(address => address !== call.address)
    const isWell = (address: string) => !this.link(address).isSuspect
    // If all others fail as well, the last one is asked again.
    const isLastCandidate = others.length === 0 || (!others.some(isWell) && all.some(isWell))
    const candidates = isLastCandidate ? all : others
    const well = candidates.filter(isWell)
    const ready = well.filter(address => this.link(address).isReady)
    // At first all that are not known to fail, so that the load is spread; after a failure a sure one.
    if (!this.isRouting) return (ready[0] ?? well[0] ?? candidates[0])!
    const among = ready.length > 0 && call.tries > 0 ? ready : well.length > 0 ? well : candidates
    return among[this.turn++ % among.length]!
  }

  /** The map may be old: nodes come and go without refusals. */
  refreshOld(): void {
    if (performance.now() - this.mapAskedMs > mapAgeMsMax) this.refreshSoon()
  }

  close(): void {
    if (this.mapTimer !== null) clearTimeout(this.mapTimer)
    for (const link of this.links.values()) link.close()
    this.links.clear()
  }

  link(address: string): NodeLink {
    let link = this.links.get(address)
    if (link === undefined) {
      link = new NodeLink(address, this.options)
      this.links.set(address, link)
    }
    return link
  }

  /** undefined: it is gone, or was not asked yet. */
  known(address: string): NodeLink | undefined {
    return this.links.get(address)
  }

  refreshSoon(): void {
    if (!this.isRouting || this.owner.isClosing() || this.mapTimer !== null || this.mapAsking !== null) return
    const dueMs = Math.max(0, this.mapAskedMs + mapPauseMs - performance.now())
    this.mapTimer = setTimeout(() => {
      this.mapTimer = null
      void this.refresh()
    }, dueMs)
    this.mapTimer.unref()
  }

  /** Asks nodes that answer, one after another, until one gives a newer map. Never rejects: calls find their way without. */
  refresh(): Promise<void> {
    this.mapAskedMs = performance.now()
    this.mapAsking ??= this.askForMap().finally(() => {
      this.mapAsking = null
    })
    return this.mapAsking
  }

  private async askForMap(): Promise<void> {
    const isKnownWell = (address: string) => !this.link(address).isSuspect
    const addresses = this.map.addresses()
    for (const address of [
      ...addresses.filter(isKnownWell),
      ...addresses.filter(each => !isKnownWell(each)),
    ]) {
      const link = this.link(address)
      if (this.owner.isClosing() || !(await link.ready())) continue
      const askedAt = this.map.mark()
      const askedMs = performance.now()
      const found = await link.call(ShardsClient, shards => shards.map, {}, mapTimeoutMs)
      if (found.ok) {
        link.heard()
        this.owner.time.set(Number(found.answer.timeMs))
        if (this.map.take(found.answer, askedAt)) break
      } else if (!found.failure.isHeard) link.timedOut(askedMs)
      // It does not give the map, and neither do the others: refusals will name the leaders.
      else if (found.failure.code === 'PERMISSION_DENIED' || !this.isRouting) break
    }
    this.dropLinks()
  }

  /** Links to nodes that are gone, once nobody waits for them. */
  private dropLinks(): void {
    const wanted = new Set(this.map.addresses())
    const used = new Set(this.owner.addressesInUse())
    for (const [address, link] of this.links) {
      if (wanted.has(address) || used.has(address)) continue
      this.links.delete(address)
      link.close()
    }
  }

  private troubles(): Promise<Trouble[]> {
    const certificates = this.options.security.certificates()
    return Promise.all(this.map.seeds.map(address => probe(address, certificates)))
  }
}
