/**
 * Makes the calls of one connection take effect in the order of their arrival, in whichever shards their keys are.
 *
 * Invariant: the running calls are either all in one shard, whose order they keep (routing/call-order.ts), or they are one *batch*,
 * which takes effect at one instant: as a transaction (batch.ts), or as reads that are checked afterward (reads.ts). Nothing else
 * starts until they have ended. Whatever has taken effect is therefore a prefix of the calls, apart from those that have failed.
 *
 *     arrived    a1 · a2 a3 · b1 c1 a4 PUBLISH b2 · c2
 *     runs as    a1 a2 a3, overlapping · one batch of b1 c1 a4 b2 · PUBLISH · c2
 *
 * A batch takes the calls that have arrived, and waits for more only after several batches in a row (`gather`). A rejected batch has
 * applied nothing, so its calls run again in smaller batches, and finally alone. They then get the same results as without batches.
 */

import { BatchPlanner } from '../../../base/api/batch-planner.ts'
import type { SequenceNumber } from '../../../base/api/sessions.ts'
import type { Sharding } from '../../../base/api/slot.ts'
import { notReady, RoundhouseError } from '../../../base/errors.ts'
import { type Deferred, deferred } from '../../../base/lib/deferred.ts'
import { lightUnitsMax } from '../../../core/commands/shared/work.ts'
import { parseSpanningCall } from '../../../core/commands/table.ts'
import type { Call, CallQueue, CallReceiver, CallResult, OrderHost } from '../ports.ts'
import type { PublishPosition } from '../routing/publish-ticket.ts'
import { Gathering } from '../transactions/gathering.ts'
import { type BatchedCall, runBatch } from './batch.ts'
import { type Member, shapeOf } from './member.ts'
import { startReads } from './reads.ts'

export interface OrderedConnection {
  /** Returns null if too many writes are pending. The batch then gets a single attempt. */
  readonly takeSequence: () => SequenceNumber | null
  /** Whether so many replies wait for the client that no further call should start. The connection must `resume` the order afterward. */
  readonly isBackedUp: () => boolean
  /** Whether further calls have arrived, and wait only for a later turn. The connection must `resume` the order after that turn. */
  readonly expectsCalls?: () => boolean
  /** Whether the call that is being added needs the revision of its write, which a batch does not know. */
  readonly needsRevision?: (call: Call) => boolean
}

/** Each shard also bounds the work and the replies of its piece (shard/writes/brief-steps.ts). */
export const orderedBatchLimits = { callsMax: 1_024, bytesMax: 1024 * 1024 } as const

export const pairLimits = { commitMsMax: 1.5 }

/** The most reads that are taken out of a batch whose replies were too large. */
const suspectsMax = 3

/** Gathering starts after this many batches in a row. A pipeline that merely arrives in parts has fewer, and would wait in vain. */
const backToBackMin = 4

/** Dividing a batch into more parts than this would take more commits than the undivided batch takes attempts under contention. */
const partsMax = 4

/** The position of a PUBLISH. */
interface Message {
  readonly kind: 'message'
  readonly reached: Deferred<void> | null
  hasLeft: boolean
}

export class TotalOrder implements CallQueue {
  private readonly connection: OrderedConnection
  private host: OrderHost | null = null
  /** The members of a running batch stay at the front until it has ended. */
  private waiting: (Member | Message)[] = []
  /** The calls that run outside of a batch, and the first of them. */
  private running = 0
  private firstRunning: Member | null = null
  /** The sharding under which the running calls have started. */
  private runningUnder: Sharding | null = null
  /** The members of the running batch. */
  private batch: readonly Member[] | null = null
  private readonly planner = new BatchPlanner(orderedBatchLimits, lightUnitsMax)
  /** The batches in a row that have ended while further calls were waiting. */
  private backToBack = 0
  private gathering: Gathering | null = null
  private isAdvanceDue = false
  private isAbandoned = false

  constructor(connection: OrderedConnection) {
    this.connection = connection
  }

  /** The call must be in database 0, and have the connection's `order`. */
  add(host: OrderHost, call: Call, receiver: CallReceiver): void {
    this.host = host
    const mustRunAlone = this.connection.needsRevision?.(call) === true
    this.waiting.push({
      kind: 'call',
      call,
      receiver,
      shape: null,
      parsed: null,
      sharding: null,
      mustRunAlone,
      isRepeated: false,
    })
    this.gathering?.noteArrival()
    this.resume()
  }

  /**
   * Reserves the position of a PUBLISH, which is reached once all earlier calls have ended. Later calls wait until the position is left,
   * unless they are in a batch with the earlier ones.
   */
  enterPublish(): PublishPosition {
    const isIdle = this.waiting.length + this.running === 0
    const reached = isIdle ? null : deferred<void>()
    // A transaction that fails leaves without waiting for its position.
    reached?.promise.catch(() => {})
    const message: Message = { kind: 'message', reached, hasLeft: false }
    this.waiting.push(message)
    return {
      previous: reached?.promise ?? null,
      leave: () => {
        message.hasLeft = true
        this.resume()
      },
    }
  }

  /** Starts what may start, once the calls that arrive together have all been added. */
  resume(): void {
    if (this.isAdvanceDue || this.waiting.length === 0) return
    this.isAdvanceDue = true
    void Promise.resolve().then(this.advance)
  }

  /** Fails every call that has not started, now or later, and the messages behind it. */
  abandon(): void {
    this.isAbandoned = true
    this.resume()
  }

  private readonly advance = (): void => {
    // Calls that are planned for one shard might run in two after a doubling.
    if (this.host?.pause.isOn === true) {
      this.host.pause.wait(this.advance)
      return
    }
    this.isAdvanceDue = false
    while (this.batch === null && this.waiting.length > 0 && this.startNext());
    if (this.waiting.length === 0) this.planner.reset()
  }

  /** Returns false if the first call or message must continue to wait. */
  private startNext(): boolean {
    const first = this.waiting[0]!
    if (first.kind === 'message') {
      if (this.running > 0) return false
      first.reached?.resolve()
      if (first.hasLeft) this.waiting.shift()
      return first.hasLeft
    }
    if (this.isAbandoned) {
      for (const each of this.waiting) if (each.kind === 'message') each.reached?.reject(goneError())
      this.fail(goneError)
      return true
    }
    if (this.connection.isBackedUp()) return false
    if (this.running > 0) return this.join()
    // On a saturated node, the first call of a pipeline would run alone, and the others would need a second commit.
    if (this.connection.expectsCalls?.() === true) return false
    if (this.gathering?.isWaiting === true) return false
    const isOnly = this.waiting.length === 1
    const members = isOnly ? [first] : this.nextMembers(first)
    const sharesCommit = isOnly && this.mayShareCommit(first)
    this.planner.noteStarted()
    if (sharesCommit) this.startBatch(members)
    else if (members.length === 1 || this.areInOneShard(members)) this.startEach(members)
    else if (this.startReads(members)) return true
    else if (this.isFasterInTurn(members)) this.startEach([first])
    else this.startBatch(members)
    return true
  }

  /**
   * A write such as MSET is a transaction anyway. As a batch of one, it shares a commit with other connections. On an idle node,
   * that would only add the wait for the leaders' notices.
   */
  private mayShareCommit(member: Member): boolean {
    const host = this.host!
    if (!host.hasTransactions()) return false
    const shape = shapeOf(member, host)
    if (!shape.isPlain || shape.onlyShard !== null) return false
    return host.commands.get(member.call.command)!.access === 'write' && this.planner.admits(member, shape)
  }

  /** Starts the waiting calls that are in the shard of the running ones, up to the first that is not. */
  private join(): boolean {
    const { waiting } = this
    const shard = shapeOf(this.firstRunning!, this.host!).onlyShard
    // After a doubling, the running calls may be in several shards.
    if (shard === null || this.runningUnder !== this.host!.sharding()) return false
    const end = waiting.findIndex(
      each => each.kind !== 'call' || shapeOf(each, this.host!).onlyShard !== shard,
    )
    if (end !== 0) this.startEach((end === -1 ? waiting : waiting.slice(0, end)) as Member[])
    return end !== 0
  }

  /** Returns the calls that can take effect together, starting with `first`. */
  private nextMembers(first: Member): Member[] {
    const members: Member[] = []
    let hasMessage = false
    for (const each of this.waiting) {
      if (each.kind === 'message') {
        hasMessage = true
        continue
      }
      const shape = shapeOf(each, this.host!)
      // A script that may publish must not join behind a PUBLISH, because its messages would be published first.
      if (!this.planner.admits(each, shape) || (hasMessage && shape.mayPublish)) break
      members.push(each)
    }
    members.length = this.firstPartLength(members)
    // Without keys in two shards, the calls would run as one entry, and all of them would then wait for a long script.
    const shard = shapeOf(first, this.host!).shards[0]
    const spansShards = members.some(each => each.shape!.shards.some(other => other !== shard))
    return members.length > 1 && (spansShards || this.areInOneShard(members)) ? members : [first]
  }

  /**
   * Under contention, a script or MULTI takes several attempts and then holds locks, which in a batch would cover the keys of its plain
   * neighbors too. Every pipeline with such a key would wait for it, so a short batch is divided where plain calls and others meet.
   */
  private firstPartLength(members: readonly Member[]): number {
    const starts = members.filter(
      ({ shape }, i) => i > 0 && shape!.isPlain !== members[i - 1]!.shape!.isPlain,
    )
    const isDivided = starts.length > 0 && starts.length < partsMax && this.host!.isContended()
    // Calls in one shard need no transaction.
    return isDivided && !this.areInOneShard(members) ? members.indexOf(starts[0]!) : members.length
  }

  private areInOneShard(members: readonly Member[]): boolean {
    const shard = members[0]!.shape!.onlyShard
    return shard !== null && members.every(({ shape }) => shape!.onlyShard === shard)
  }

  /** For two calls, a transaction saves one wait for the disk, but doubles their entries and adds a round trip. */
  private isFasterInTurn(members: readonly Member[]): boolean {
    const isPair = members.length === 2 && members.every(({ shape }) => shape!.onlyShard !== null)
    return isPair && this.host!.commitMs() < pairLimits.commitMsMax
  }

  private startEach(members: readonly Member[]): void {
    this.remove(members)
    if (this.running === 0) this.firstRunning = members[0]!
    this.runningUnder = this.host!.sharding()
    this.running += members.length
    for (const { call, receiver } of members) {
      const receive = (outcome: CallResult | Error) => {
        if (--this.running === 0) {
          this.firstRunning = null
          this.resume()
        }
        receiver.receive(outcome)
      }
      try {
        this.host!.submit(call, { receive })
      } catch (error) {
        receive(error as Error)
      }
    }
  }

  /** Returns false if the calls need a transaction. */
  private startReads(members: readonly Member[]): boolean {
    if (members.some(({ shape, isRepeated }) => shape!.readKeys === null || isRepeated)) return false
    this.batch = members
    const isStarted = startReads(this.host!, members, (outcomes, isFull) => {
      this.batch = null
      this.resume()
      this.remove(outcomes)
      // A transaction would read such large replies once more, and then be rejected.
      if (isFull) this.planner.shrinkTo(outcomes.length)
      for (const [i, member] of members.entries())
        if (i < outcomes.length) member.receiver.receive(outcomes[i]!)
        else member.isRepeated = !isFull
    })
    if (!isStarted) this.batch = null
    return isStarted
  }

  /** Starts nothing if some of the calls fail at once, because the others may then need no batch. */
  private startBatch(members: readonly Member[]): void {
    const host = this.host!

    const errors = new Map<Member, Error>()
    const unreachable = new Set(members.flatMap(({ shape }) => shape!.shards))
    for (const shard of unreachable) if (!host.isUnreachable(shard)) unreachable.delete(shard)
    for (const member of members)
      try {
        const { call } = member
        const error = unavailableError(member, unreachable)
        if (error !== undefined) throw error
        if (call.signal?.aborted === true) throw goneError()
        member.parsed ??= parseSpanningCall(call.command, call.args, host.commands)
      } catch (error) {
        errors.set(member, error as Error)
      }
    if (errors.size > 0) this.fail(member => errors.get(member))
    else void this.runBatch(members as readonly BatchedCall[])
  }

  private async runBatch(members: readonly BatchedCall[]): Promise<void> {
    const host = this.host!
    const startedMs = host.clock.now()
    const sharding = host.sharding()
    this.batch = members
    const outcome = await runBatch(host, this.connection.takeSequence, members)
    this.batch = null
    this.resume()
    // The calls are planned again for the new shards.
    if (outcome.kind !== 'ended' && sharding !== host.sharding()) return
    switch (outcome.kind) {
      case 'ended': {
        const tookMs = host.clock.now() - startedMs
        this.remove(members)
        this.gather(members.length, tookMs)
        for (const [i, { call, receiver, shape, parsed }] of members.entries()) {
          for (const shard of shape!.shards) call.trace?.visit(shard)
          host.count(parsed.command, call, outcome.outcomes[i]!, tookMs)
          receiver.receive(outcome.outcomes[i]!)
        }
        return
      }
      case 'unavailable': {
        const tried = new Set<Member>(members)
        this.fail(member => (tried.has(member) ? unavailableError(member, outcome.shards) : undefined))
        // A shard that only a script has used is not among those of any call.
        if (!members.some(member => unavailableError(member, outcome.shards))) this.planner.isolate(members)
        return
      }
      case 'timed out':
        this.planner.isolate(members)
        return
      case 'rejected': {
        // Each halving would repeat the attempt in all shards, although usually one large read is the cause.
        const suspects = members.filter(
          ({ shape }) => shape!.readKeys !== null && outcome.oversized.has(shape!.onlyShard!),
        )
        if (suspects.length > 0 && suspects.length <= suspectsMax) this.planner.isolate(suspects)
        else this.planner.noteRejected(members)
      }
    }
  }

  /** Waits for more calls. Callers that share the connection would otherwise form two groups that take turns, each with its own commit. */
  private gather(count: number, tookMs: number): void {
    const { length } = this.waiting
    this.backToBack = length > 0 ? this.backToBack + 1 : 0
    if (length === 0 || this.backToBack < backToBackMin || length + count > orderedBatchLimits.callsMax)
      return
    this.gathering ??= new Gathering({ clock: this.host!.clock, onEnd: () => this.resume() })
    this.gathering.start(count, tookMs / 2)
  }

  /** Ends the waiting calls for which `errorOf` returns an error. They have taken no effect, so their position does not matter. */
  private fail(errorOf: (member: Member) => Error | undefined): void {
    const failed = new Map<Member | Message, Error>()
    for (const each of this.waiting) {
      const error = each.kind === 'call' ? errorOf(each) : undefined
      if (error !== undefined) failed.set(each, error)
    }
    this.waiting = this.waiting.filter(each => !failed.has(each))
    for (const [member, error] of failed as Map<Member, Error>) {
      const command = this.host!.commands.get(member.call.command)
      if (command !== undefined) this.host!.count(command, member.call, error, 0)
      member.receiver.receive(error)
    }
  }

  /** Removes the first waiting calls, and leaves the messages between them. */
  private remove({ length }: readonly unknown[]): void {
    let left = length
    this.waiting = this.waiting.filter(({ kind }) => kind === 'message' || left-- <= 0)
  }
}

const goneError = () => notReady('the caller has gone')

function unavailableError({ shape }: Member, shards: ReadonlySet<number>): Error | undefined {
  const shard = shards.size === 0 ? undefined : shape!.shards.find(each => shards.has(each))
  return shard === undefined ? undefined : new RoundhouseError('NO_LEADER', { shard })
}
