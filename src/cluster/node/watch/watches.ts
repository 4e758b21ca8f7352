import { notReady, overloaded, RoundhouseError } from '../../../base/errors.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { fanOutLimits } from '../../../base/lib/fan-out.ts'
import { checkDatabase } from '../../../core/commands/shared/databases.ts'
import { scaleFor } from '../../../core/keyspace/scale.ts'
import {
  ChangeRing,
  changeLimits,
  type FoundChanges,
  type Target,
} from '../../../core/keyspace/watch/changes.ts'
import type { Host } from '../../shard/loop/host.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component, every, type Part } from '../part.ts'
import { callNode } from '../peer-methods.ts'
import { requireSharding } from '../require.ts'
import { LongPolls, type LongPollsOptions } from '../routing/long-polls.ts'
import { underOneCount } from '../routing/one-count.ts'
import {
  type ChangesJson,
  type ChangesRequest,
  type ChangesResponse,
  readResponse,
  responseOf,
  writeResponse,
} from './changes-request.ts'
import { type FeedRead, type Source, type Subscription, WatchFeed } from './feed.ts'
import { InitialWatch } from './initial-watch.ts'
import type { OpenWatch, WatchOptions, WatchService } from './ports.ts'
import { Retention, retentionLimits } from './retention.ts'
import { type StartPositionsOptions, startPositions } from './start-positions.ts'
import { positionsUnder, shardsOf, slotOfWatch, targetOf } from './target.ts'
import { type Scope, Watch, type WatchOwner } from './watch.ts'

/**
 * Watches deliver the changes of a key or a prefix, in order within each shard, starting at a cursor.
 *
 * A shard's changes come from the ring buffer of this node's replica. Without a local replica, all watches on this node share
 * a *mirror* of another node's ring, fed by one long poll at a time. Changes that are older than the ring are requested from
 * the other replicas, whose rings differ in length. If no replica has them, the watch ends with COMPACTED.
 *
 * A watch holds only its subscriptions and the changes in transit to its client. A slow client reads from the ring at its own
 * pace, and gets COMPACTED when the ring has moved past it. The ring waits for a client that keeps up (retention.ts).
 */
export interface WatchesOptions extends StartPositionsOptions, LongPollsOptions {
  readonly host: Pick<Host, 'readable' | 'all' | 'touch'>
  /** Overrides `watchLimits.nodeBytesMax`. */
  readonly ringsBytesMax?: number | undefined
  /** A watch is about to open. */
  readonly onOpen?: (shards: readonly number[], reportsExpiries: boolean) => void
}

export const watchLimits = {
  /** The watches of clients on one node. */
  watchesMax: 10_000,
  /** A watch has one subscription for each shard that may hold its keys. */
  subscriptionsMax: 200_000,
  /** The total size of all rings on a node, except that each ring gets its minimum, and may double to keep unread changes. */
  nodeBytesMax: 64 * 1024 * 1024,
  /** The size of one response from another node. */
  responseBytesMax: 512 * 1024,
  /** Concurrent requests to other nodes for older changes. */
  historyFetchesMax: 16,
  historyFetchMs: 3_000,
  /** How many times all replicas are queried while one of them cannot give a definite response. */
  historyFetchRounds: 4,
  /** The duration of a long poll, and the allowance for network delay. */
  longPollMs: 20_000,
  pollSlackMs: 5_000,
  /** The duration of a long poll while a prompt watch is open. Only the end of a poll reports entries that have no changes. */
  promptPollMs: 500,
  retryMs: { min: 20, max: 1_000 },
  /** The polling interval while watches are open, because a replica can be added or removed without applying an entry. */
  pollMs: 1_000,
  /** How long a stopping node waits for its watches to send their cursors. */
  lastCursorMs: 250,
} as const

const everything: Target = { kind: 'prefix', prefix: '', database: 'all' }

interface Mirror extends Source {
  end: number
}

interface Shard {
  readonly number: number
  readonly feed: WatchFeed
  readonly retention: Retention
  mirror: Mirror | null
  isFollowing: boolean
  /** The local replica has stalled, so the changes come from another node. */
  isBypassed: boolean
  /** Subscriptions that are behind and have no source to read from yet. */
  readonly parked: Set<Subscription>
  /** The latest long read, until the next poll. The watches that a large write has woken share it instead of each holding a copy. */
  shared: { readonly name: string; readonly found: FoundChanges } | null
}

export class Watches extends Component<WatchesOptions> implements WatchService, WatchOwner, Part {
  readonly clock = this.options.clock
  /** The peer method that reads this kind of change: that of keys, or the movements of geo objects. */
  private readonly method: 'WATCH.READ' | 'WATCH.THINGS'
  private readonly longPolls = new LongPolls(this.options)
  private readonly shards = new Map<number, Shard>()
  private readonly watches = new Set<Watch>()
  private readonly prompt = new Set<Watch>()
  private readonly expiryListeners = new Set<Watch>()
  /** The watches that count toward the limits. */
  private readonly counted = new Set<Watch>()
  /** The totals of the counted watches, including those that are being opened. */
  private readonly reserved = { watches: 0, subscriptions: 0 }
  private historyFetches = 0
  private readonly historyFetchQueue: (() => void)[] = []
  private cancelCheck: (() => void) | null = null
  private isStopped = false
  private announcesUntilMs = Number.NEGATIVE_INFINITY
  private onEmpty: () => void = () => {}

  static readonly fitMs = 5_000
  readonly periodic = [every(Watches.fitMs, () => this.fit())]
  readonly onStop = { handedOver: () => this.stop() }

  constructor(options: WatchesOptions, method: Watches['method'] = 'WATCH.READ') {
    super(options)
    this.method = method
  }

  /** The number of open watches, including those that serve other nodes. */
  get size(): number {
    return this.watches.size
  }

  get watchedShards(): Iterable<number> {
    return this.shards.keys()
  }

  get reportsExpiries(): boolean {
    return this.expiryListeners.size > 0
  }

  // --- Opening ------------------------------------------------------------------------------------------------------

  async open(options: WatchOptions): Promise<OpenWatch> {
    if (options.initial !== undefined) return await InitialWatch.open(this.options, this, options)
    const { key, prefix, database = 0 } = options
    if (this.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
    const { shardCount, shardEpoch } = requireSharding(this.options)
    const target: Target = { ...targetOf(key, prefix), ...(database === 0 ? {} : { database }) }
    if (database !== 0 && database !== 'all') checkDatabase(database)
    const slot = slotOfWatch(options, shardCount >> shardEpoch)
    const shards = shardsOf(slot, shardCount)
    const isCounted = options.isInternal !== true
    if (isCounted) this.reserve(shards.length)
    this.options.onOpen?.(shards, options.ignoresExpiry !== true)
    try {
      const cursor = await underOneCount(this.options, () =>
        startPositions(this.options, options, target, slot),
      )
      if (this.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
      const single = slot === null ? undefined : { slot, number: [...cursor.keys()][0]! }
      const positions = positionsUnder(cursor, slot, this.options.sharding().shardCount)
      const watch = this.start({ target, single }, positions, options)
      if (isCounted) this.reserved.subscriptions += positions.size - shards.length
      if (isCounted) this.counted.add(watch)
      if (options.isPrompt) this.prompt.add(watch)
      if (options.ignoresExpiry !== true) this.expiryListeners.add(watch)
      // Announces the watch again, because finding the positions may have outlasted the first announcement.
      this.options.onOpen?.([...positions.keys()], options.ignoresExpiry !== true)
      return watch
    } catch (error) {
      if (isCounted) this.release(shards.length)
      throw error
    }
  }

  private reserve(count: number): void {
    const { watchesMax, subscriptionsMax } = watchLimits
    if (this.reserved.watches >= watchesMax) throw overloaded('watches on this node', watchesMax)
    if (this.reserved.subscriptions + count > subscriptionsMax)
      throw overloaded('watches on this node, counted per shard', subscriptionsMax)
    this.reserved.watches++
    this.reserved.subscriptions += count
  }

  private release(count: number): void {
    this.reserved.watches--
    this.reserved.subscriptions -= count
  }

  private start(
    scope: Scope,
    positions: ReadonlyMap<number, number>,
    options: Pick<WatchOptions, 'isBlocked' | 'isLenient'>,
  ): Watch {
    const watch = new Watch(this, scope, positions, options)
    this.watches.add(watch)
    this.attach(watch)
    return watch
  }

  private attach(watch: Watch): void {
    for (const subscription of watch.subscriptions) {
      const { feed, retention } = this.shard(subscription.shard)
      feed.add(subscription)
      retention.add(subscription)
    }
  }

  /**
   * Called when the shards have doubled. Each watch continues in the children at its position in their parent, and the children
   * inherit the changes up to the split (`ChangeRing.inherit`), so it neither misses nor repeats one.
   */
  doubled(): void {
    for (const watch of this.watches) watch.detach()
    for (const shard of this.shards.values()) shard.retention.retire()
    this.shards.clear()
    this.longPolls.abandonAll()
  }

  /**
   * Sends each client its cursor. The shards' histories start at their checkpoints after a crash, so an older cursor would be useless.
   * This also ends the long polls of other nodes. They do the same within `spreadMs`, so a mirror's position may arrive that much later.
   */
  announceCursors(spreadMs: number): void {
    this.announcesUntilMs = this.clock.now() + spreadMs
    for (const watch of this.watches) watch.announceCursor()
  }

  reattach(watch: Watch): void {
    const { cursor, scope } = watch
    const positions = positionsUnder(cursor, scope.single?.slot ?? null, this.options.sharding().shardCount)
    if (this.counted.has(watch)) this.reserved.subscriptions += positions.size - cursor.size
    watch.subscribe(positions)
    this.attach(watch)
    this.options.onOpen?.([...positions.keys()], this.expiryListeners.has(watch))
  }

  private isCurrent(shard: Shard): boolean {
    return this.shards.get(shard.number) === shard
  }

  /** Called once by each watch. */
  closed(watch: Watch): void {
    if (!this.watches.delete(watch)) return
    this.prompt.delete(watch)
    this.expiryListeners.delete(watch)
    if (this.counted.delete(watch)) this.release(watch.subscriptions.length)
    for (const subscription of watch.subscriptions) {
      const shard = this.shards.get(subscription.shard)
      if (shard === undefined) continue
      shard.feed.remove(subscription)
      shard.parked.delete(subscription)
      this.drop(shard)
    }
    if (this.watches.size === 0) this.onEmpty()
  }

  /**
   * Removes a shard without subscriptions. It stays while a long poll is in flight, because a new watch can use the response.
   */
  private drop(shard: Shard): void {
    const { number, feed, retention, isFollowing } = shard
    if (feed.all.size > 0 || isFollowing || retention.hasLeases || !this.isCurrent(shard)) return
    this.shards.delete(number)
    this.retain(shard, null)
  }

  // --- Delivery -----------------------------------------------------------------------------------------------------

  /** Called when a local replica has applied entries. */
  progressed(replica: Replica): void {
    const shard = this.shards.get(replica.group)
    if (shard !== undefined) this.advance(shard)
  }

  stats() {
    return { watches: this.size }
  }

  /** Divides the memory limit among the rings of all replicas. */
  fit(): void {
    const replicas = [...this.options.host.all()]
    for (const replica of replicas) this.limitRing(this.ringOf(replica), replicas.length)
  }

  private ringOf(replica: Replica): ChangeRing {
    return this.method === 'WATCH.READ' ? replica.changes : replica.movements
  }

  /** Gives a ring its share. The minimum per ring shrinks with the total, or the minimums alone would exceed a small total. */
  private limitRing(ring: ChangeRing, rings: number): void {
    const total = this.options.ringsBytesMax ?? watchLimits.nodeBytesMax
    const bytesMin = (changeLimits.bytesMin * total) / watchLimits.nodeBytesMax
    const { shardCount } = this.options.sharding()
    ring.limit(total / rings, bytesMin, shardCount === 0 ? 1 : scaleFor(shardCount))
  }

  /** Resolves when the watches have sent their last cursors. With an older cursor, a client would need history that restarts erase. */
  async stop(): Promise<void> {
    this.isStopped = true
    this.cancelCheck?.()
    for (const watch of [...this.watches]) watch.fail(new RoundhouseError('SHUTTING_DOWN', {}))
    for (const resolve of this.historyFetchQueue.splice(0)) resolve()
    for (const shard of this.shards.values()) this.retain(shard, null)
    if (this.watches.size === 0) return
    await new Promise<void>(resolve => {
      this.onEmpty = resolve
      this.clock.after(watchLimits.lastCursorMs, resolve)
    })
  }

  private shard(number: number): Shard {
    const found = this.shards.get(number)
    if (found !== undefined) return found
    const feed = new WatchFeed()
    const review = () => {
      if (this.isCurrent(created)) this.advance(created)
    }
    const created: Shard = {
      number,
      feed,
      retention: new Retention(feed, this.clock, review),
      mirror: null,
      isFollowing: false,
      isBypassed: false,
      parked: new Set(),
      shared: null,
    }
    this.shards.set(number, created)
    const source = this.sourceOf(created)
    if (source !== null) feed.seen = source.end
    this.retain(created, source)
    this.check(created)
    this.scheduleCheck()
    return created
  }

  private advance(shard: Shard): void {
    const source = this.sourceOf(shard)
    if (source !== null) shard.feed.progressed(source)
    this.retain(shard, source)
    if (source === null || source === shard.mirror) void this.follow(shard)
    if (source === null) return
    for (const each of shard.parked) {
      shard.parked.delete(each)
      each.watch.onBehind(each)
    }
  }

  private retain({ number, retention, mirror }: Shard, source: Source | null): void {
    const { host } = this.options
    const replica = host.readable(number, false)
    const mayKeep =
      source !== null && !this.isStopped && (source === mirror || replica?.isTooLateToWait !== true)
    if (retention.update(mayKeep ? source.ring : null) && replica !== null) host.touch(replica)
  }

  /** Ends the watches of a shard whose changes can no longer reach this node. */
  private check(shard: Shard): void {
    const { contact } = this.options
    const { number, feed, retention } = shard
    const error = contact.check(number)
    if (error !== null) for (const { watch } of feed.all) watch.onLeaderless(error)
    // A mirror starts after the changes that the feed has seen, so the listeners first read those.
    shard.isBypassed = contact.isBypassed(number) && (shard.isBypassed || !retention.hasReaders)
  }

  /** A source that lags behind what the feed has already seen is unusable until it catches up. */
  private sourceOf(shard: Shard): Source | null {
    const { feed, mirror } = shard
    return this.localOf(shard) ?? (mirror !== null && mirror.end >= feed.seen ? mirror : null)
  }

  private localOf({ number, feed, isBypassed }: Shard): Source | null {
    const replica = this.options.host.readable(number)
    if (replica === null || replica.revision < feed.seen || isBypassed) return null
    return { ring: this.ringOf(replica), end: replica.revision }
  }

  private scheduleCheck(): void {
    if (this.cancelCheck !== null || this.isStopped) return
    this.cancelCheck = this.clock.after(watchLimits.pollMs, () => {
      this.cancelCheck = null
      this.longPolls.review()
      for (const shard of this.shards.values()) {
        shard.shared = null
        this.check(shard)
        this.advance(shard)
        this.drop(shard)
      }
      if (this.shards.size > 0) this.scheduleCheck()
    })
  }

  positionOf(subscription: Subscription): number {
    return this.shards.get(subscription.shard)?.feed.positionOf(subscription) ?? subscription.position
  }

  /** The shard's last entry as far as this node knows, or -1. */
  endOf(number: number): number {
    const shard = this.shards.get(number)
    return (shard === undefined ? null : this.sourceOf(shard))?.end ?? -1
  }

  /** Reads the changes after the position of a subscription that is behind. Returns null if it must wait. */
  async read(subscription: Subscription, bytesMax: number): Promise<FeedRead | null> {
    const shard = this.shards.get(subscription.shard)
    if (shard === undefined) return null
    const source = this.sourceOf(shard)
    if (source === null) {
      shard.parked.add(subscription)
      void this.follow(shard)
      return null
    }
    // The watch was opened while the shard's position was unknown.
    if (subscription.position < 0) subscription.position = source.end
    const { position, target } = subscription
    const start = source.ring.startOf(target)
    if (position < start) return this.fetchHistory(shard, subscription, start, bytesMax)
    const { changes, upTo } = readShared(shard, source, subscription, bytesMax)
    if (upTo >= source.end) shard.feed.wait(subscription, upTo)
    else subscription.position = upTo
    return {
      kind: 'changes',
      changes,
      position: upTo,
      hasGap: target.database === 'all' && source.ring.lastGap > position,
    }
  }

  // --- Other nodes --------------------------------------------------------------------------------------------------

  /** Reads older changes from another replica's ring. The result is `compacted` if no replica has them. */
  private async fetchHistory(
    shard: Shard,
    subscription: Subscription,
    start: number,
    bytesMax: number,
  ): Promise<FeedRead> {
    const { historyFetchesMax, historyFetchMs, historyFetchRounds, retryMs } = watchLimits
    const askedBytes = Math.min(bytesMax, watchLimits.responseBytesMax)
    if (this.historyFetches >= historyFetchesMax)
      await new Promise<void>(resolve => void this.historyFetchQueue.push(resolve))
    this.historyFetches++
    try {
      // A node that does not respond may have the changes, and a lagging one may not have reached them yet.
      for (let round = 1, isCertain = false; round <= historyFetchRounds && !isCertain; round++) {
        if (round > 1) await sleep(this.clock, retryMs.min * 4 ** round)
        isCertain = true
        for (const node of this.options.candidates(subscription.shard)) {
          if (this.isStopped || !this.isCurrent(shard)) break
          const { position: after, target } = subscription
          const request = { shard: subscription.shard, after, target, bytesMax: askedBytes, waitMs: 0 }
          const fetching = callNode(this.options, node, this.method, request, historyFetchMs)
          const response = readOrNull(await fetching.catch(() => null))
          if (response !== null && response.start > subscription.position) continue
          if (response === null || response.upTo <= subscription.position) isCertain = false
          else {
            subscription.position = response.upTo
            return { kind: 'changes', changes: response.changes, position: response.upTo }
          }
        }
      }
      return { kind: 'compacted', start }
    } finally {
      this.historyFetches--
      this.historyFetchQueue.shift()?.()
    }
  }

  /** Mirrors another node's ring while the shard has subscriptions and no local replica. */
  private async follow(shard: Shard): Promise<void> {
    if (shard.isFollowing || shard.feed.all.size === 0 || this.isStopped) return
    shard.isFollowing = true
    const { number, feed } = shard
    const isWanted = () => !this.isStopped && feed.all.size > 0 && this.isCurrent(shard)
    const hasLocal = () => this.localOf(shard) !== null
    for (let attempt = 0, gaps = 0, renewalMs = 0; isWanted() && !hasLocal(); ) {
      const after = shard.mirror?.end ?? feed.seen
      const { responseBytesMax, longPollMs, promptPollMs, pollSlackMs, retryMs } = watchLimits
      if (shard.mirror?.ring.isFull === true) {
        if (this.clock.now() >= renewalMs) {
          renewalMs = this.clock.now() + retentionLimits.renewMs
          this.sendLease(number, after)
        }
        await sleep(this.clock, retentionLimits.reviewMs)
        continue
      }
      const request: ChangesRequest = {
        shard: number,
        after,
        target: everything,
        bytesMax: responseBytesMax,
        waitMs: this.prompt.size > 0 ? promptPollMs : longPollMs,
        isMirror: true,
      }
      const timeoutMs = longPollMs + pollSlackMs
      const response = readOrNull(await this.longPolls.poll(number, attempt, this.method, request, timeoutMs))
      if (!isWanted() || hasLocal()) break
      if (response === null) {
        const pauseMs = Math.min(retryMs.max, retryMs.min * 2 ** attempt++)
        await sleep(this.clock, pauseMs)
      } else if (response.start > after && after >= 0 && ++gaps < this.options.candidates(number).length) {
        // The ring of the node that responded starts too late, but another node's may not.
        attempt++
      } else {
        this.take(shard, after, response)
        attempt = gaps = 0
      }
    }
    shard.isFollowing = false
    if (!this.isCurrent(shard)) return
    if (shard.mirror !== null) this.sendLease(number, -1)
    if (hasLocal()) shard.mirror = null
    if (isWanted()) this.advance(shard)
    else this.drop(shard)
  }

  /** Renews the lease of a mirror on the changes after its position, or ends it with -1. */
  private sendLease(shard: number, after: number): void {
    const request = { shard, after, target: everything, bytesMax: 0, waitMs: 0, isMirror: true }
    void this.longPolls.poll(shard, 0, this.method, request, retentionLimits.leaseMs)
  }

  private take(shard: Shard, after: number, response: ChangesResponse): void {
    const isWhole = after >= 0 && response.start <= after
    const mirror = shard.mirror ?? { ring: new ChangeRing(), end: after }
    if (shard.mirror === null || !isWhole) mirror.ring.reset(isWhole ? after : response.end)
    shard.mirror = mirror
    // One response may be larger than the ring, and no subscription has been woken for it yet.
    this.retain(shard, mirror)
    if (isWhole) mirror.ring.append(response.changes)
    for (const [database, index] of response.gaps?.entries() ?? []) mirror.ring.noteGap(database, index)
    mirror.end = isWhole ? Math.max(mirror.end, response.upTo) : response.end
    this.limitRing(mirror.ring, Math.max(1, this.shards.size))
    this.advance(shard)
    // This may be the position that another node's `announceCursors` has sent after this node's own.
    if (response.changes.length === 0 && this.clock.now() < this.announcesUntilMs)
      for (const { watch } of shard.feed.all) watch.announceCursor()
  }

  /** Serves a node that has no replica of the shard. */
  async serveRead(request: ChangesRequest, node: string): Promise<ChangesJson> {
    const { shard, after, target, isMirror = false } = request
    const { host, contact } = this.options
    const sharding = this.options.sharding()
    const respond = () => {
      if (sharding !== this.options.sharding()) throw new RoundhouseError('DOUBLING', {})
      const replica = host.readable(shard)
      if (replica === null) throw notReady(`this node has no replica of shard ${shard}`)
      if (request.waitMs > 0 && contact.isBypassed(shard))
        throw notReady(`its replica of shard ${shard} is behind`)
      if (isMirror && !this.isStopped) this.shard(shard).retention.lease(node, after)
      const bytesMax = Math.min(request.bytesMax, watchLimits.responseBytesMax)
      return responseOf(this.ringOf(replica), replica.revision, { ...request, bytesMax })
    }
    if (this.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
    const found = respond()
    if (request.waitMs === 0 || after < found.start || found.changes.length > 0 || found.gaps !== undefined)
      return writeResponse(found)
    // A node has one long poll per shard in flight, so these watches need no limit.
    const options = isMirror ? { isBlocked: () => false } : {}
    const watch = this.start({ target }, new Map([[shard, found.upTo]]), options)
    // The caller needs to learn of entries without changes too, or restarts would leave its position behind every ring.
    const waitMsMax = found.upTo > after ? watchLimits.promptPollMs : watchLimits.longPollMs
    try {
      await watch.changed(Math.min(request.waitMs, waitMsMax))
      return writeResponse(respond())
    } finally {
      watch.close()
    }
  }
}

/** A result stays true when the ring grows, because it states up to which entry it is complete. */
function readShared(
  shard: Shard,
  { ring, end }: Source,
  { position, target }: Subscription,
  bytesMax: number,
): FoundChanges {
  const nameOf = () => JSON.stringify([position, target, bytesMax])
  if (shard.shared !== null && shard.shared.name === nameOf()) return shard.shared.found
  const found = ring.read(position, end, target, bytesMax)
  if (found.changes.length > fanOutLimits.incrementItems) shard.shared = { name: nameOf(), found }
  return found
}

/** Returns null if there is no response or this release cannot read it. */
function readOrNull(response: ChangesJson | null): ChangesResponse | null {
  try {
    return response === null ? null : readResponse(response)
  } catch {
    return null
  }
}
