import { isError, notReady, type RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { Command, CommandTable } from '../../../core/commands/command.ts'
import { packedWrite } from '../../../core/commands/machine/large-writes.ts'
import {
  commit,
  finish,
  prepare,
  readPiece,
  stepsByName,
} from '../../../core/commands/transactions/commands.ts'
import { decodeFinish, hasFlag } from '../../../core/commands/transactions/messages.ts'
import { conflict } from '../../../core/commands/transactions/participant.ts'
import { addLock, addLocksOf } from '../../../core/commands/transactions/piece.ts'
import { KeyClaims } from '../../../core/keyspace/transactions/locks.ts'
import { pieceSteps } from '../../../core/keyspace/transactions/rows.ts'
import { holdsLocks, stalledError } from '../../shard/jobs/stalls.ts'
import { spanOf } from '../../shard/loop/delays.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { ReadClaim } from '../../shard/writes/proposal.ts'
import { type CallOutcome, type Failure, mayResend, notSent } from '../routing/call-outcome.ts'
import { type LocatedCall, pieceRequestOf } from '../routing/located-call.ts'
import { awaitedBy, isOnAllKeys } from './all-keys.ts'
import { InheritedPieces, isCaughtUp } from './inherited-pieces.ts'

/** A request at the leader, from its arrival until it is settled. */
export interface GatedCall {
  readonly located: LocatedCall
  /** Writes that share this object must be applied in their order of arrival. */
  readonly orderKey: object | undefined
  /** Hands the request to the replica. It may be called again after a LOCKED outcome. */
  readonly submit: (settle: (outcome: CallOutcome) => void, claim?: ReadClaim) => void
  readonly done: (outcome: CallOutcome) => void
}

/** The FINISH requests that wait at this node (finisher.ts). */
export interface HeldFinishes {
  /** Sends those that can share the shard's next entry at no further cost. */
  releaseReady(shard: number): void
  /** Returns false if there were none. */
  releaseAll(shard: number): boolean
}

/** The rank of a parallel commit is its ID. Any other PREPARE has the highest, and a request that takes no locks the lowest. */
const ranks = { lowest: '', highest: '\uffff' } as const

interface Waiter extends GatedCall {
  readonly locks: Map<string, boolean>
  /** The transaction that the request belongs to, or ''. */
  readonly id: string
  readonly mayWait: boolean
  readonly touchesAnyKey: boolean
  /** What those behind it wait for, besides what it waits for itself (`ShardQueue.latestBlocker`). */
  readonly rank: string
  /** It is a piece of a parallel commit that waits only for those of a lower rank. */
  readonly waitsForEarlier: boolean
  readonly arrival: number
  readonly term: number
  readonly isRead: boolean
  /** For a command on all keys: the transactions that it still waits for, once they are known. */
  awaited: readonly string[] | null
  /** A packed write has met a lock. Its keys are unknown here, and finding each locked one would take a whole run. */
  wantsAllKeys: boolean
  /** It is a PREPARE whose coordinator has given up. */
  isAborted: boolean
  /** Since when it has been in the queue, or null while it is not. */
  sinceMs: number | null
  /** The highest rank that it waits for, directly or through the requests in front of it. */
  awaitedRank: string
}

/**
 * Makes requests wait at the leader for locked keys, in order of arrival.
 *
 * Safety does not depend on the gate, because the state machine rejects every access to a locked key. The gate provides
 * fairness, by holding new requests behind those that wait for the same key. It also keeps the order of pipelines: a
 * write that may be rejected as LOCKED is the only one of its order key in the log.
 */
export class LockGate {
  readonly clock: Clock
  readonly table: CommandTable
  /** Only shards with requests in the gate have a queue. */
  private readonly queues = new Map<Replica, ShardQueue>()
  private readonly inherited: InheritedPieces
  readonly counters = { waits: 0 }
  finishes: HeldFinishes | null = null

  constructor(clock: Clock, table: CommandTable) {
    this.clock = clock
    this.table = table
    this.inherited = new InheritedPieces({ clock })
  }

  /** True if the request can go straight to the replica. If it meets a lock all the same, pass it to `enter`. */
  isOpen(replica: Replica, command: Command): boolean {
    // A follower serves only reads that meet no lock.
    if (!replica.isLeader) return true
    if (stepsByName.has(command.name) || replica.locks.size > 0 || !isCaughtUp(replica)) return false
    return !this.inherited.isDeferring(replica) && (this.queues.size === 0 || !this.queues.has(replica))
  }

  enter(replica: Replica, call: GatedCall): void {
    const id = this.inherited.isDeferring(replica) ? changeIdOf(call.located) : null
    if (id === null) this.queueOf(replica).enter(call)
    else this.inherited.defer(replica, { id, resume: () => this.queueOf(replica).enter(call) })
  }

  private queueOf(replica: Replica): ShardQueue {
    const queue = this.queues.get(replica) ?? new ShardQueue(replica, this)
    this.queues.set(replica, queue)
    return queue
  }

  /** Called when the replica has applied entries. */
  progressed(replica: Replica): void {
    this.inherited.progressed(replica)
    if (this.queues.size > 0) this.queues.get(replica)?.advanceSoon()
  }

  /** A FINISH that was held back during a succession would lose its place among the deferred changes. */
  hasWaiters(replica: Replica): boolean {
    return this.queues.get(replica)?.hasWaiters === true || this.inherited.isDeferring(replica)
  }

  /** The IDs of the transactions whose PREPARE has had to wait in the shard and is not settled yet. */
  delayedPrepares(replica: Replica): string[] {
    return [...(this.queues.get(replica)?.delayedPrepares ?? [])].map(({ id }) => id)
  }

  /** Fails the requests that are out of time or have lost their leader. Must be called every few ticks. */
  review(): void {
    for (const [replica, queue] of this.queues) {
      queue.advance()
      if (queue.isIdle) this.queues.delete(replica)
    }
  }
}

const lockConflict = (): Failure => ({ status: 'rejected', error: conflict('a key is locked') })

/** PREPARE changes no key yet. FINISH does unless it drops its piece. */
const changesKeys = (command: Command) =>
  command.access === 'write' && (command === commit || !stepsByName.has(command.name))

/** Returns the transaction of a request that changes keys, '' if it has none, and null for any other request. */
function changeIdOf(located: LocatedCall): string | null {
  const { command, args, readSession } = located
  if (command === commit) return pieceRequestOf(located)!.id
  // A read that is sent with writes has its place among them.
  if (command !== finish) return changesKeys(command) || readSession !== null ? '' : null
  const { id, verdict } = decodeFinish(args)
  return verdict === 'commit' ? id : null
}

class ShardQueue {
  readonly delayedPrepares = new Set<Waiter>()
  private waiting: Waiter[] = []
  private readonly replica: Replica
  private readonly gate: LockGate
  /** The keys of the waiting requests. */
  private wanted = new KeyClaims<Waiter>()
  private areAllKeysWanted = false
  /** The keys of the PREPAREs in flight, and of the reads that have had to wait, until they are served or move to a thread. */
  private readonly claimed = new KeyClaims<Waiter>()
  /** For each order key, the write that the others wait behind and the number of those others. */
  private readonly queues = new Map<object, { head: Waiter | null; behind: number }>()
  /** Transactions whose FINISH is in flight. */
  private readonly finishing = new ChurnMap<string, true>()
  private inFlight = 0
  /** PREPAREs in flight that may lock keys which they do not declare. */
  private unpredictable = 0
  /** A PREPARE with an unknown outcome may be in the log up to this index. */
  private doubtfulIndex = 0
  private arrivals = 0
  private isAdvanceDue = false
  /** Otherwise requests have waited only for a new leader to apply its log. */
  private hasMetLock = false

  constructor(replica: Replica, gate: LockGate) {
    this.replica = replica
    this.gate = gate
  }

  get hasWaiters(): boolean {
    return this.waiting.length > 0
  }

  get isIdle(): boolean {
    return this.inFlight + this.waiting.length === 0 && !(this.replica.isLeader && this.isInDoubt)
  }

  private get isInDoubt(): boolean {
    return this.replica.appliedIndex < this.doubtfulIndex
  }

  enter(call: GatedCall): void {
    if (call.located.command === finish) this.finish(call)
    else this.admit(this.waiterOf(call))
  }

  private waiterOf({ located, orderKey, submit, done }: GatedCall): Waiter {
    const { command, args, call, readSession } = located
    // A read in a bundle runs like a write, and has its place among them.
    const isRead = command.access === 'read' && readSession === null
    const request = pieceRequestOf(located)
    // Only database 0 has locks.
    const mayLock = (call.database ?? 0) === 0 && !stepsByName.has(command.name)
    const own = mayLock ? (command.operations?.(args) ?? [{ command: command.name, args }]) : []
    const operations = request?.piece.operations ?? own
    const locks = addLocksOf(operations, this.gate.table)
    // An ordinary entry waits for every lock, whatever it does with the key.
    if (request === null || request.isDry || command === readPiece)
      for (const key of locks.keys()) locks.set(key, request === null && !isRead)
    if (request !== null && 'locks' in request)
      for (const [key, isExclusive] of request.locks) addLock(locks, key, isExclusive)
    const isParallel = request !== null && 'step' in request && request.step === pieceSteps.parallel
    // Copied field by field, because spreading would cost more than the rest of the gate.
    return {
      located,
      submit,
      done,
      locks,
      id: request?.id ?? '',
      mayWait: request?.mayWait ?? true,
      touchesAnyKey: operations.some(each => mayTouchAnyKey(this.gate.table.get(each.command)!, each.args)),
      rank: command !== prepare ? ranks.lowest : isParallel ? request.id : ranks.highest,
      // After a wait, a trial's piece would probably give other replies.
      waitsForEarlier: isParallel && hasFlag(args, 'isOfBatch') && request.piece.isTried !== true,
      awaitedRank: ranks.lowest,
      orderKey: isRead ? undefined : orderKey,
      arrival: ++this.arrivals,
      term: this.replica.raft.term,
      isRead,
      awaited: null,
      wantsAllKeys: false,
      isAborted: false,
      sinceMs: null,
    }
  }

  private admit(waiter: Waiter): void {
    const { command } = waiter.located
    this.hasMetLock ||= this.replica.locks.size > 0 || isCaughtUp(this.replica)
    // A write follows the transactions that were acknowledged before it (finisher.ts).
    if (command === prepare) this.gate.finishes?.releaseReady(this.replica.group)
    else if (changesKeys(command)) this.hurry()
    const queue = waiter.orderKey && this.queues.get(waiter.orderKey)
    if (queue !== undefined) {
      queue.behind++
      waiter.sinceMs = this.gate.clock.now()
      this.waiting.push(waiter)
    } else if (!this.isBlocked(waiter) || (this.hurry() && !this.isBlocked(waiter)))
      this.submit(waiter, false)
    // A piece that is being finished waits for nothing, so waiting for it cannot deadlock.
    else if (waiter.mayWait || !this.isBlocked(waiter, true) || this.mayWaitInRank(waiter)) {
      this.gate.counters.waits++
      this.wait(waiter)
    } else waiter.done(lockConflict())
  }

  /** Along any chain of such waits the ranks fall, so there is no deadlock. Each pass over the queue checks this again. */
  private mayWaitInRank(waiter: Waiter): boolean {
    return waiter.waitsForEarlier && this.latestBlocker(waiter) < waiter.rank
  }

  private latestBlocker(waiter: Waiter): string {
    const { keys, holders } = this.replica.locks
    if (this.areAllKeysWanted || waiter.wantsAllKeys || isOnAllKeys(waiter.located.command))
      return ranks.highest
    let latest: string = ranks.lowest
    const note = (rank: string) => {
      if (rank > latest) latest = rank
      return true
    }
    keys.excludesAny(waiter.locks, id => {
      if (id === waiter.id || this.finishing.has(id)) return true
      return note(holders.get(id)?.step === pieceSteps.parallel ? id : ranks.highest)
    })
    this.claimed.excludesAny(waiter.locks, ({ rank }) => note(rank))
    this.wanted.excludesAny(waiter.locks, ({ rank, awaitedRank }) => note(rank) && note(awaitedRank))
    return latest
  }

  /** No request waits for a FINISH that is only held back. Returns whether there was one. */
  private hurry(): boolean {
    return this.gate.finishes?.releaseAll(this.replica.group) === true
  }

  private finish({ located, submit, done }: GatedCall): void {
    const { id, verdict } = decodeFinish(located.args)
    if (verdict === 'commit') this.hurry()
    if (verdict === 'abort') for (const each of this.delayedPrepares) each.isAborted ||= each.id === id
    this.finishing.set(id, true)
    this.inFlight++
    submit(outcome => {
      this.finishing.delete(id)
      this.inFlight--
      this.advanceSoon()
      done(outcome)
    })
    this.advanceSoon()
  }

  /** A write does not wait for a FINISH in flight, because it follows that entry in the log. A read has to. */
  private isBlocked(waiter: Waiter, ignoresFinishing = !waiter.isRead): boolean {
    const { locks } = this.replica
    const { id, isRead } = waiter
    const { command } = waiter.located
    if (!isCaughtUp(this.replica) && (isOnAllKeys(command) || (isRead && isOnStream(command)))) return true
    if (isOnAllKeys(command)) {
      waiter.awaited ??= awaitedBy(waiter.located, locks)
      waiter.awaited = waiter.awaited.filter(each => locks.holders.has(each))
      return waiter.awaited.length > 0
    }
    const isIgnored = (holder: string) => holder === id || (ignoresFinishing && this.finishing.has(holder))
    if (waiter.wantsAllKeys)
      return this.claimed.size + this.unpredictable > 0 || !locks.holders.keys().every(isIgnored)
    if (locks.keys.excludesAny(waiter.locks, isIgnored)) return true
    // A holder must not queue behind requests that wait for its own locks.
    if (locks.holders.has(id)) return false
    if (this.areAllKeysWanted && command === prepare) return true
    return this.claimed.excludesAny(waiter.locks) || this.wanted.excludesAny(waiter.locks)
  }

  private mayMeetLock({ locks: needed, touchesAnyKey }: Waiter): boolean {
    const { locks } = this.replica
    if (this.unpredictable > 0 || this.isInDoubt || !isCaughtUp(this.replica)) return true
    return touchesAnyKey ? locks.size + this.claimed.size > 0 : locks.keys.excludesAny(needed)
  }

  private wait(waiter: Waiter): void {
    waiter.sinceMs ??= this.gate.clock.now()
    waiter.awaitedRank = this.latestBlocker(waiter)
    this.waiting.push(waiter)
    this.wanted.add(waiter, waiter.locks)
    if (waiter.located.command === prepare) this.delayedPrepares.add(waiter)
    this.areAllKeysWanted ||= waiter.wantsAllKeys
    this.lead(waiter)
    this.hurry()
  }

  private endWait(waiter: Waiter): void {
    const { sinceMs, located } = waiter
    waiter.sinceMs = null
    if (sinceMs === null) return
    const cause = this.hasMetLock ? 'lock' : 'no_leader'
    located.trace?.add(spanOf(cause, located.shard, sinceMs, this.gate.clock.now()))
  }

  private lead(waiter: Waiter): void {
    if (waiter.orderKey === undefined) return
    const queue = this.queues.get(waiter.orderKey)
    if (queue === undefined) this.queues.set(waiter.orderKey, { head: waiter, behind: 0 })
    else queue.head = waiter
  }

  /** Lets the next write of the order key proceed. */
  private releaseNext(waiter: Waiter): void {
    const queue = waiter.orderKey && this.queues.get(waiter.orderKey)
    if (queue?.head !== waiter) return
    queue.head = null
    if (queue.behind === 0) this.queues.delete(waiter.orderKey!)
  }

  private submit(waiter: Waiter, hasWaited: boolean): void {
    this.endWait(waiter)
    const isPrepare = waiter.located.command === prepare
    // A stream of transactions would otherwise lock the key again before the read is served.
    let isClaiming = isPrepare || (hasWaited && waiter.isRead)
    const unpredictable = isPrepare && waiter.touchesAnyKey ? 1 : 0
    if (waiter.orderKey !== undefined && this.mayMeetLock(waiter)) this.lead(waiter)
    else this.releaseNext(waiter)
    if (isClaiming) this.claimed.add(waiter, waiter.locks)
    this.unpredictable += unpredictable
    this.inFlight++
    const release = () => {
      if (isClaiming) this.claimed.remove(waiter, waiter.locks)
      isClaiming = false
      this.advanceSoon()
    }
    const settle = (outcome: CallOutcome) => {
      this.inFlight--
      this.unpredictable -= unpredictable
      if (isPrepare && outcome.status === 'unknown') this.doubtfulIndex = this.replica.raft.lastIndex
      release()
      if (outcome.status !== 'rejected' || !isError(outcome.error, 'LOCKED')) this.settle(waiter, outcome)
      else if (waiter.mayWait || waiter.waitsForEarlier) this.requeue(waiter, outcome.error.facts)
      else this.settle(waiter, lockConflict())
    }
    waiter.submit(
      settle,
      waiter.isRead ? { release, whenUnlocked: run => this.whenUnlocked(waiter, run) } : undefined,
    )
  }

  /** Queues a stand-in at the position of a read that is in flight. It runs in the pass that finds the keys free, so it claims nothing. */
  private whenUnlocked(read: Waiter, run: () => void): void {
    if (!read.mayWait || !this.replica.locks.keys.excludesAny(read.locks, holder => holder === read.id)) {
      run()
      return
    }
    const submit: Waiter['submit'] = settle => settle(lockConflict())
    this.waitInPlace({ ...read, submit, done: run, sinceMs: null })
  }

  /** Returns the request to its position in the queue. It now also waits for the key that it met. */
  private requeue(waiter: Waiter, { key, isExclusive }: RoundhouseError<'LOCKED'>['facts']): void {
    addLock(waiter.locks, key, isExclusive)
    this.hasMetLock = true
    waiter.wantsAllKeys = waiter.located.command === packedWrite
    this.waitInPlace(waiter)
  }

  private waitInPlace(waiter: Waiter): void {
    this.gate.counters.waits++
    this.wait(waiter)
    this.waiting.sort((a, b) => a.arrival - b.arrival)
    this.advanceSoon()
  }

  private settle(waiter: Waiter, outcome: CallOutcome): void {
    this.delayedPrepares.delete(waiter)
    const queue = waiter.orderKey && this.queues.get(waiter.orderKey)
    // The router will send this write again, so the writes behind it must be sent again too.
    const isRetried = queue?.head === waiter && outcome.status !== 'applied' && mayResend(outcome, true)
    const behind = isRetried ? this.waiting.filter(each => each.orderKey === waiter.orderKey) : []
    if (isRetried) {
      this.waiting = this.waiting.filter(each => each.orderKey !== waiter.orderKey)
      this.queues.delete(waiter.orderKey!)
    } else this.releaseNext(waiter)
    waiter.done(outcome)
    for (const each of behind) this.endWait(each)
    for (const each of behind) each.done(notSent(notReady('an earlier write was rejected')))
  }

  advanceSoon(): void {
    if (this.isAdvanceDue || this.waiting.length === 0) return
    this.isAdvanceDue = true
    void Promise.resolve().then(() => this.advance())
  }

  advance(): void {
    this.isAdvanceDue = false
    if (this.waiting.length === 0) return
    const nowMs = this.gate.clock.now()
    const waiters = this.waiting
    /** Order keys for which a write has failed during this pass. */
    const broken = new Set<object | undefined>()
    this.waiting = []
    this.wanted = new KeyClaims()
    this.areAllKeysWanted = false
    for (const waiter of waiters) {
      const queue = waiter.orderKey && this.queues.get(waiter.orderKey)
      const isOrderBroken = waiter.orderKey !== undefined && broken.has(waiter.orderKey)
      const failure = this.failureOf(waiter, nowMs, isOrderBroken)
      const isBehind = queue !== undefined && queue.head !== waiter
      if (isBehind && queue.head !== null && failure === null) {
        this.waiting.push(waiter)
        continue
      }
      if (isBehind) {
        queue.behind--
        queue.head ??= waiter
      }
      if (failure !== null) {
        broken.add(waiter.orderKey)
        this.delayedPrepares.delete(waiter)
        this.endWait(waiter)
        this.releaseNext(waiter)
        waiter.done(notSent(failure))
      } else if (!waiter.isAborted && !this.isBlocked(waiter)) this.submit(waiter, true)
      else if (waiter.isAborted || (waiter.waitsForEarlier && !this.mayWaitInRank(waiter))) {
        this.endWait(waiter)
        this.settle(waiter, lockConflict())
      } else this.wait(waiter)
    }
  }

  private failureOf({ located, term }: Waiter, nowMs: number, isOrderBroken: boolean): Error | null {
    const { replica } = this
    if (!replica.isLeader || replica.raft.term !== term) return replica.notLeader()
    if (isOrderBroken) return notReady('an earlier write was rejected')
    const operation = { command: located.command.name, args: located.args }
    if (replica.isStalled && holdsLocks(operation)) return stalledError(replica.group)
    // In a busy shard, the FINISH that releases the key may only be waiting in line.
    const isInTime = nowMs < located.deadline || replica.suspendsDeadlines
    if (isInTime && located.call.signal?.aborted !== true) return null
    return notReady(`the call timed out waiting for a transaction in shard ${replica.group}`)
  }
}

/** True for a read that may have to wait although it accesses no locked key. Only the leader can serve it. */
export function needsGate(command: Command): boolean {
  return isOnAllKeys(command) || isOnStream(command)
}

export const isOnStream = ({ dataKind }: Command) => dataKind === 'stream'

export function mayTouchAnyKey(
  { dataKind, rights, touchesAnyKey }: Command,
  args: readonly Bytes[],
): boolean {
  // A geo write appends to the streams of fences.
  if (touchesAnyKey === true || dataKind === 'geo') return true
  const declared = typeof rights === 'function' ? rights(args) : rights
  return declared?.kind === 'keys' && declared.readsAnyKey === true
}
