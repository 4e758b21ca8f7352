/**
 * The requests of a connection or stream that have arrived and not started. This queue decides which request starts next.
 *
 * If requests started in order of arrival, the calls in flight would be spread over all shards, and nearly every call would need its own
 * Raft entry and messages. So the oldest request starts together with the later requests of its shard, as a *group*:
 *
 *     waiting     a1 b1 c1 a2 c2 b2 a3 KEYS a4
 *     started     a1 a2 a3 · b1 b2 · c1 c2 · KEYS · a4
 *
 * Clients are promised no order across shards (node/routing/call-order.ts), and the order within a shard stays. A request without
 * a single shard is a *barrier*: it passes nothing, and nothing passes it. Every group begins with the oldest request, so none starves.
 */
import { shardCountMax, shardOfSlot, slotOf } from '../../base/api/slot.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { isOnOneKey } from '../../cluster/node/router.ts'
import type { Command } from '../../core/commands/command.ts'
import type { NodeView } from './options.ts'

export const lookAheadLimits = {
  /** Fewer waiting requests start in order of arrival, because few of them would share a shard. */
  requestsMin: 32,
  /** Input is read ahead up to these. */
  requestsMax: 1_024,
  bytesMax: 1024 * 1024,
  /** A larger request gains nothing from a group, and is a barrier. */
  requestBytesMax: 16 * 1024,
  /**
   * The estimated cost at which a group ends, unless its client's share is smaller. A group starts as a whole, so it can exceed that share.
   */
  groupMsMax: 2,
  /**
   * A request that later ones have passed may start until the unsent responses exceed their limit by this factor, because the later
   * responses wait for its response.
   */
  passedResponsesFactor: 4,
  /** The responses that may wait for an earlier one. Beyond it, no further input is read. */
  slotsMax: 4_096,
} as const

/** A slot is a request's position among the responses. */
export interface Owner<Request, Slot> {
  /** Null for a barrier. It is called only once all earlier barriers have started. */
  shardOf(request: Request): number | null
  /** Called in order of arrival, when the request or a later one starts. */
  newSlot(bytes: number): Slot
}

export interface Waiting<Request, Slot> {
  readonly request: Request
  /** The memory that the request holds. */
  readonly bytes: number
  /** Null unless it has started or has been passed. */
  slot: Slot | null
  hasStarted: boolean
  /** Null until `link` has found that it is no barrier. */
  shard: number | null
  next: Waiting<Request, Slot> | null
  nextOfShard: Waiting<Request, Slot> | null
}

export class LookAhead<Request, Slot> {
  length = 0
  bytes = 0
  private readonly owner: Owner<Request, Slot>
  /** Positions in one list, which is in order of arrival. Started requests stay in it until `oldest` has moved past them. */
  private oldest: Waiting<Request, Slot> | null = null
  private firstWithoutSlot: Waiting<Request, Slot> | null = null
  private firstUnlinked: Waiting<Request, Slot> | null = null
  private newest: Waiting<Request, Slot> | null = null
  private lastByShard: Map<number, Waiting<Request, Slot>> | null = null
  private shardEpoch = 0
  /** The next request of the current group, and the cost of those before it. */
  private follower: Waiting<Request, Slot> | null = null
  private groupMs = 0

  constructor(owner: Owner<Request, Slot>) {
    this.owner = owner
  }

  /** The request that `take` would remove. */
  get next(): Waiting<Request, Slot> | null {
    return this.follower ?? this.oldest
  }

  /** Whether `next` continues a group. */
  get isInGroup(): boolean {
    return this.follower !== null
  }

  /** Whether more input could enlarge the groups. */
  get wantsMore(): boolean {
    if (this.length >= lookAheadLimits.requestsMax || this.bytes >= lookAheadLimits.bytesMax) return false
    this.link()
    return this.firstUnlinked === null
  }

  push(request: Request, bytes: number): void {
    const waiting = {
      request,
      bytes,
      slot: null,
      hasStarted: false,
      shard: null,
      next: null,
      nextOfShard: null,
    }
    if (this.newest !== null) this.newest.next = waiting
    this.newest = waiting
    this.oldest ??= waiting
    this.firstWithoutSlot ??= waiting
    this.firstUnlinked ??= waiting
    this.length++
    this.bytes += bytes
  }

  /** Removes `next`, which the caller must start now, and returns its slot. */
  take(costMs: number, shareMs = Number.POSITIVE_INFINITY): Slot {
    const taken = this.next!
    if (this.follower === null) {
      this.groupMs = 0
      if (this.length >= lookAheadLimits.requestsMin) this.link()
    }
    while (taken.slot === null) {
      const passed = this.firstWithoutSlot!
      passed.slot = this.owner.newSlot(passed.bytes)
      this.firstWithoutSlot = passed.next
    }
    this.groupMs += costMs
    this.follower = this.groupMs < Math.min(shareMs, lookAheadLimits.groupMsMax) ? taken.nextOfShard : null
    if (taken === this.firstUnlinked) this.firstUnlinked = taken.next
    else if (taken.nextOfShard === null) this.lastByShard!.delete(taken.shard!)
    this.remove(taken)
    return taken.slot
  }

  /** The oldest request is next again. */
  endGroup(): void {
    this.follower = null
  }

  /** Drops the requests that nothing has passed, and returns their bytes. Starting the others completes a prefix of the input. */
  dropUnpassed(): number {
    const { bytes } = this
    for (let each = this.firstWithoutSlot; each !== null; each = each.next) this.remove(each)
    for (let each = this.oldest; each !== null; each = each.next) each.nextOfShard = null
    this.firstWithoutSlot = this.firstUnlinked = this.follower = null
    return bytes - this.bytes
  }

  /** Chains the requests of each shard, up to the first barrier. The barrier is checked again on each call, until it has started. */
  private link(): void {
    for (let each = this.firstUnlinked; each !== null; each = this.firstUnlinked = each.next) {
      const shard = each.bytes < lookAheadLimits.requestBytesMax ? this.owner.shardOf(each.request) : null
      if (shard === null) return
      this.lastByShard ??= new Map()
      // After a doubling, a request must not pass a request that is chained under the number of its shard's parent.
      if (this.lastByShard.size > 0 && shardEpochOf(shard) !== this.shardEpoch) return
      this.shardEpoch = shardEpochOf(shard)
      each.shard = shard
      const last = this.lastByShard.get(shard)
      if (last !== undefined) last.nextOfShard = each
      this.lastByShard.set(shard, each)
    }
  }

  private remove(waiting: Waiting<Request, Slot>): void {
    waiting.hasStarted = true
    this.length--
    this.bytes -= waiting.bytes
    while (this.oldest?.hasStarted === true) this.oldest = this.oldest.next
    if (this.oldest === null) this.newest = null
  }
}

const shardEpochOf = (shard: number) => Math.floor(shard / shardCountMax)

/** Finds the shard of a call in database 0, plus `shardCountMax` for each doubling. Null makes the call a barrier. */
export class ShardFinder {
  private readonly node: Pick<NodeView, 'sharding'>

  constructor(node: ShardFinder['node']) {
    this.node = node
  }

  /**
   * A routed command such as SPUBLISH is a barrier, because it must follow the earlier calls of all shards. A command such as DEL has a
   * shard only if it names one key.
   */
  ofCall(
    command: Command | undefined,
    firstArgument: Bytes | undefined,
    argumentCount: number,
  ): number | null {
    if (command?.redis === undefined || firstArgument === undefined || command.isRouted === true) return null
    const hasOneKey = isOnOneKey(command) || (command.keys === 'all' && argumentCount === 1)
    return hasOneKey ? this.ofKey(firstArgument) : null
  }

  ofKey(key: Bytes): number | null {
    const { shardCount, shardEpoch } = this.node.sharding()
    return shardCount === 0 ? null : shardEpoch * shardCountMax + shardOfSlot(slotOf(key), shardCount)
  }
}
