/**
 * The client's view of the cluster's nodes: a link to each, the leaders (shard-map.ts), and which node to try next.
 *
 * Without `connect`, the client has no map. It then uses the first node that responds, which forwards requests as needed, so a program that
 * makes one call and exits opens only one connection.
 */

import type { ClusterTime } from '../../base/api/cluster-time.ts'
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import { ShardsClient } from '../../base/gen/roundhouse/v1/shards.ts'
import { aborted, rejectionOf } from './call.ts'
import type { ClusterIdentity } from './cluster-identity.ts'
import { Discovery } from './discovery.ts'
import { type Failure, failureOf, unreachable } from './failure.ts'
import { type LinkOptions, NodeLink } from './node-link.ts'
import { type ConnectFailure, probe } from './probe.ts'
import { ShardMap } from './shard-map.ts'

export interface ClusterNodesOptions extends LinkOptions {
  readonly addresses: readonly string[]
  readonly identity: ClusterIdentity
}

/** What this class needs from the engine. */
interface Owner {
  /** Each map also carries the cluster's time. */
  readonly time: ClusterTime
  /** The addresses that have calls in flight. */
  readonly addressesInUse: () => Iterable<string | null>
}

/** The minimum interval between map requests, however many calls fail. */
const mapPauseMs = 200
const mapTimeoutMs = 2_000
/** The pause between rounds of connection attempts. */
const connectPauseMs = 100

export class ClusterNodes {
  readonly map: ShardMap
  /** True if the client keeps a map and sends calls to the leaders. */
  isRouting = false
  private readonly options: ClusterNodesOptions
  private readonly owner: Owner
  private readonly links = new Map<string, NodeLink>()
  private readonly discovery = new Discovery(this)
  /** Set while another cluster has replaced the client's own, and the client is not allowed to switch to it. */
  private replaced: Failure | null = null
  private isClosed = false
  private turn = Math.floor(Math.random() * 1024)
  private mapRequestedMs = Number.NEGATIVE_INFINITY
  private mapRequest: Promise<void> | null = null
  private mapTimer: NodeJS.Timeout | null = null

  constructor(options: ClusterNodesOptions, owner: Owner) {
    this.options = options
    this.owner = owner
    this.map = new ShardMap(options.addresses)
  }

  /**
   * Resolves when a node has responded to the map request, even with an error. Rejects at the deadline. For
   * `unreachableMs`, see `loss`.
   */
  async connect(timeoutMs: number, signal: AbortSignal | null, unreachableMs: number): Promise<void> {
    this.options.identity.isEnforced = true
    await this.reach(timeoutMs, signal)
    this.isRouting = true
    await this.refresh()
    this.discovery.start(unreachableMs)
  }

  /** The failure that ends all work without a deadline once no node has been reachable for `unreachableMs`, or null. */
  get loss(): Failure | null {
    const loss = this.replaced ?? this.discovery.loss
    return loss === null || [...this.links.values()].some(link => link.isReady) ? null : loss
  }

  /** The failure of an attempt for which `nodeFor` has returned null. */
  get noConnection(): Failure {
    return this.loss ?? unreachable('any node', 'no connection')
  }

  /** Resolves when a node responds. Each is tried at least once, and again until the timeout. */
  async reach(timeoutMs: number, signal: AbortSignal | null): Promise<void> {
    const addresses = this.isRouting ? this.map.addresses() : this.map.seeds
    if (signal?.aborted) throw aborted('', signal)
    if (addresses.some(address => this.links.get(address)?.isReady)) return
    const deadline = performance.now() + timeoutMs
    for (;;) {
      for (const address of addresses) {
        const link = this.link(address)
        if (await link.ready()) return
        if (signal?.aborted) throw aborted('', signal)
        link.suspect()
      }
      if (await this.checkReplacement()) return
      if (this.replaced !== null) throw rejectionOf('', this.replaced.code, this.replaced.text)
      if (performance.now() + connectPauseMs >= deadline) break
      await new Promise(resolve => setTimeout(resolve, connectPauseMs))
    }
    const failures = await this.failures()
    const text = failures.map(each => `${each.address}: ${each.text}`).join('; ')
    throw rejectionOf('', 'UNREACHABLE', `no node responds: ${text}`, failures)
  }

  /** Returns true if the client has moved to a cluster that replaces its own. */
  async checkReplacement(): Promise<boolean> {
    const { map } = this
    const { identity } = this.options
    const find = () => {
      const own = map.ownAddresses(seed => identity.wasOwn(seed))
      const connected = own.filter(address => this.known(address)?.isConnected)
      return identity.replacementAmong(
        connected,
        map.seeds.filter(seed => own.includes(seed)),
      )
    }
    // If any node of the client's own cluster responds, even a node that was considered dead, the cluster has not been replaced.
    const probeAll = () =>
      Promise.all([...map.addresses(), ...map.lastResorts()].map(address => this.link(address).ready()))
    const id = find() === null || (await probeAll()).includes(true) ? null : find()
    this.replaced = null
    if (id === null) return false
    if (identity.followsReplacement) {
      identity.adopt(id)
      // A map request that is still in flight must not count as the first request to the new cluster.
      void Promise.resolve(this.mapRequest).then(() => this.refreshSoon())
    } else {
      const text = `wrong cluster: ${identity.id} has been replaced by ${id} at ${map.seeds.join(', ')}`
      this.replaced = failureOf('WRONG_CLUSTER', text, { retry: 'never' })
    }
    return identity.followsReplacement
  }

  /** Adds seed nodes. */
  also(addresses: readonly string[]): void {
    this.map.also(addresses)
  }

  /**
   * Selects a node for a standalone request: the key's leader, or else any healthy node, avoiding `not` if possible.
   * Returns null if the selected node cannot be reached.
   */
  async nodeFor(key: Buffer | number | null, not: string | null): Promise<NodeLink | null> {
    const leader = key === null ? null : this.map.leaderOf(this.shardOf(key))
    const isHealthy = leader !== null && leader !== not && !this.link(leader).isSuspect
    const link = this.link(isHealthy ? leader : this.anyNode({ address: not, tries: not === null ? 0 : 1 }))
    if (await link.ready()) return link
    link.suspect()
    this.refreshSoon()
    return null
  }

  /** Records that `address` did not respond as the key's leader would. */
  doubt(key: Buffer | number | null, address: string): void {
    if (key !== null) this.map.forget(this.shardOf(key), address)
    this.refreshSoon()
  }

  /** A number stands for any key of that database. */
  private shardOf(key: Buffer | number): number {
    return typeof key === 'number' ? this.map.shardOfDatabase(key) : this.map.shardOf(key)
  }

  /** Selects a node other than that of the last attempt, preferably a healthy one. */
  anyNode(call: { readonly address: string | null; readonly tries: number }): string {
    const all = this.map.addresses()
    const others = all.filter(address => address !== call.address)
    if (call.tries > 0) for (const address of others) this.link(address).probe()
    const isHealthy = (address: string) => !this.link(address).isSuspect
    // If all other nodes are failing too, the node of the last attempt is tried again.
    const isLastCandidate = others.length === 0 || (!others.some(isHealthy) && all.some(isHealthy))
    const candidates = isLastCandidate ? all : others
    const well = candidates.filter(isHealthy)
    const ready = well.filter(address => this.link(address).isReady)
    // A first attempt uses any node that is not suspect, to spread the load. A retry prefers a connected one.
    if (!this.isRouting) return (ready[0] ?? well[0] ?? candidates[0])!
    const among = ready.length > 0 && call.tries > 0 ? ready : well.length > 0 ? well : candidates
    return among[this.turn++ % among.length]!
  }

  close(): void {
    this.isClosed = true
    this.discovery.close()
    if (this.mapTimer !== null) clearTimeout(this.mapTimer)
    for (const link of this.links.values()) link.close()
    this.links.clear()
  }

  link(address: string): NodeLink {
    let link = this.links.get(address)
    if (link === undefined) {
      link = new NodeLink(address, this.options, this.options.identity)
      this.links.set(address, link)
    }
    return link
  }

  /** Returns undefined if the node is gone or has not been used yet. */
  known(address: string): NodeLink | undefined {
    return this.links.get(address)
  }

  refreshSoon(): void {
    if (!this.isRouting || this.isClosed || this.mapTimer !== null || this.mapRequest !== null) return
    const dueMs = Math.max(0, this.mapRequestedMs + mapPauseMs - performance.now())
    this.mapTimer = setTimeout(() => {
      this.mapTimer = null
      void this.refresh()
    }, dueMs)
    this.mapTimer.unref()
  }

  /**
   * Queries the nodes in turn until one returns a current map. Never rejects, because calls also work without a map.
   */
  refresh(): Promise<void> {
    this.mapRequestedMs = performance.now()
    this.mapRequest ??= this.fetchMap().finally(() => {
      this.mapRequest = null
    })
    return this.mapRequest
  }

  private async fetchMap(): Promise<void> {
    const isKnownHealthy = (address: string) => !this.link(address).isSuspect
    const addresses = this.map.addresses()
    for (const address of [
      ...addresses.filter(isKnownHealthy),
      ...addresses.filter(each => !isKnownHealthy(each)),
    ]) {
      if (this.isClosed) return
      const link = this.link(address)
      if (!(await link.ready())) continue
      const requestedAt = this.map.mark()
      const sentMs = performance.now()
      const found = await link.call(ShardsClient, shards => shards.map, {}, mapTimeoutMs)
      if (found.ok) {
        link.noteContact()
        if (this.take(address, found.response, requestedAt)) break
      } else if (!found.failure.isFromNode) link.timedOut(sentMs)
      // The other nodes would deny the map too. The client learns the leaders from redirects instead.
      else if (found.failure.code === 'PERMISSION_DENIED' || !this.isRouting) break
    }
    await this.checkReplacement()
    this.dropLinks()
  }

  /** Returns false if the map is older than the current one, or of another cluster. `requestedAt` is from `ShardMap.mark`. */
  take(address: string, map: MapResponse, requestedAt: number): boolean {
    if (!this.options.identity.note(address, map)) return false
    this.owner.time.set(Number(map.timeMs))
    this.discovery.noteMap(map)
    return this.map.take(map, requestedAt)
  }

  /** Closes the links to nodes that are gone, once no call uses them. */
  dropLinks(): void {
    const wanted = new Set(this.map.addresses())
    const used = new Set(this.owner.addressesInUse())
    for (const [address, link] of this.links) {
      if (wanted.has(address) || used.has(address)) continue
      this.links.delete(address)
      link.close()
    }
  }

  private failures(): Promise<ConnectFailure[]> {
    const certificates = this.options.security.certificates()
    return Promise.all(this.map.seeds.map(address => probe(address, certificates)))
  }
}
