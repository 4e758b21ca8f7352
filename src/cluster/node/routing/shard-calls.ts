import { hasCode, invalid, isError, notReady, RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { keyList } from '../../../core/commands/keys/list.ts'
import { bytesOfReply } from '../../../core/commands/machine/operations.ts'
import { levelOf } from '../../../core/commands/machine/release.ts'
import { internalNames } from '../../../core/commands/scripts/run.ts'
import { parseSpanningCall } from '../../../core/commands/table.ts'
import { levelIn } from '../../../core/metadata/feature-level.ts'
import { type Span, spanOf } from '../../shard/loop/delays.ts'
import { slowDiskError } from '../../shard/loop/prefetcher.ts'
import type { StaleRead } from '../../shard/reads/stale-reads.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component } from '../part.ts'
import type { Pauses } from '../pauses.ts'
import { type Call, type CallResult, changedCall } from '../ports.ts'
import { requireAddress } from '../require.ts'
import { isOnStream, LockGate, needsGate } from '../transactions/lock-gate.ts'
import { bundleLimits, bundleOf, isBundle, isRead, mayBeBundled, returnsData } from './bundle.ts'
import { bundleCommand, decodeBundle, decodeOutcomes, encodeBundle, encodeOutcomes } from './bundle-codec.ts'
import { BusyShards, isPatient } from './busy-shards.ts'
import type { Ticket } from './call-order.ts'
import {
  afterUnknown,
  applied,
  type CallOutcome,
  type Failure,
  failureOf,
  isWithoutLeader,
  mayResend,
  notSent,
  retryReserveMs,
  withDoubtShown,
} from './call-outcome.ts'
import type { NodeContext } from './context.ts'
import { ForwardedCalls, type ForwardedCallsOptions, type Leader } from './forwarded-calls.ts'
import type { LeaderWaits } from './leader-waits.ts'
import { type LocatedCall, locate, noteUnknown, type Part, type Routing } from './located-call.ts'
import { readInOrder } from './ordered-reads.ts'
import { endReadSession, ReadSessions, type ReadSessionsOptions } from './read-sessions.ts'
import { neededBy, ReplicaCalls, type ReplicaCallsOptions } from './replica-calls.ts'
import { ReplyBudget, replyLimits } from './reply-budget.ts'

/**
 * Delivers a call to a shard's leader: the local replica, or another node in at most one hop. A linearizable
 * read tries the local follower first. An attempt that was not sent is retried until the call's deadline. An unknown outcome
 * is retried only for a read, or if a session makes the retry safe. The caller gets one outcome for all attempts.
 */
export interface ShardCallsOptions
  extends ForwardedCallsOptions,
    ReplicaCallsOptions,
    ReadSessionsOptions,
    Pick<NodeContext, 'hasQuorum'>,
    Routing {
  readonly pauses?: Pick<Pauses, 'isWaking'>
  /** Whether the node has refused a connection since it was last heard from. */
  readonly hasRefused: (node: string) => boolean
  readonly leaderWaits: LeaderWaits
  /** Overrides `replyLimits.bytesMax`. */
  readonly replyBytesMax?: number | undefined
}

/** Backoff between attempts. A change of leader ends it early. */
const retryPauseMs = { min: 5, max: 100 }
/** A call waits this long to learn of a leader before it guesses one. A guess may hit a frozen node, and wait there. */
const newsMs = 500
const dropped = notSent(notReady('the reply was waiting for memory'))
/** The call has not run in its bundle, and is sent again at once. */
const postponed = notSent(notReady('the call was left out of its bundle'))

/**
 * Picks the node for each attempt: the most likely leader, then each of the others. It restarts when a new leader is
 * known.
 */
class LeaderSearch {
  private likeliest: string | null = null
  private term = 0
  private tries = 0
  /** The time of the first attempt to forward the call. */
  sinceMs: number | null = null

  next(candidates: readonly string[], term: number): string | null {
    const [first = null] = candidates
    if (first !== this.likeliest || term > this.term) this.tries = 0
    this.likeliest = first
    this.term = term
    return candidates[this.tries++ % Math.max(1, candidates.length)] ?? null
  }
}

export class ShardCalls extends Component<ShardCallsOptions> {
  private readonly counters: { forwarded: number; retried: number }
  readonly gate = new LockGate(this.options.clock, this.options.commands)
  readonly busy = new BusyShards(this.options)
  readonly replies = new ReplyBudget(this.options.clock, this.options.replyBytesMax)
  private readonly readSessions = new ReadSessions(this.options)
  readonly local: ReplicaCalls = new ReplicaCalls(this.options, this)
  readonly forwarded: ForwardedCalls = new ForwardedCalls(this.options, this)
  /** The stale reads that wait for the disk, for a thread or for their predecessors. */
  private staleReadsHeld = 0

  constructor(options: ShardCallsOptions, counters: ShardCalls['counters']) {
    super(options)
    this.counters = counters
  }

  /** Runs a command whose keys all live in one shard. */
  call(part: Part, call: Call): Promise<CallOutcome> {
    return new Promise(resolve => this.start(locate(part, call, this.options), resolve))
  }

  /** Like `call`, for a caller that only passes the result or the error on. */
  run(part: Part, call: Call): Promise<CallResult> {
    return new Promise((resolve, reject) =>
      this.start(locate(part, call, this.options), outcome =>
        outcome.status === 'applied' ? resolve(outcome.result) : reject(outcome.error),
      ),
    )
  }

  /** Like `call`. `done` may be called at once, or while a replica applies entries. */
  start(located: LocatedCall, done: (outcome: CallOutcome) => void): void {
    const { shard, command, call } = located
    const replica = this.isOutdated(located) ? undefined : this.options.host.group(shard)
    const isLeader = replica?.isLeader === true
    const isReading = command.access === 'read'
    const isAtFollower = !isLeader && this.readsAtFollower(located)
    located.isAtFollower = isAtFollower
    const { kept } = call
    const term = isLeader && !isReading && mayBePipelined(located) ? replica.raft.term : null
    const ticket = kept?.ticket ?? call.order?.enter(shard, term, isReading, isAtFollower) ?? null
    if (kept !== undefined) kept.ticket = ticket
    if (call.isStationary === true && replica !== undefined) {
      // A read behind a write is forwarded in that write's bundle.
      if (isReading && ticket?.previous == null) replica.work.stationaryReads++
      else replica.work.stationaryWrites++
    }
    const isLocal = replica !== undefined && (isLeader || isAtFollower)
    if (!isLocal || kept !== undefined || ticket?.previous != null || (isReading && call.read === 'stale')) {
      void this.runInOrder(located, ticket).then(done)
      return
    }
    // Fast path without a promise: the replica is local and there is nothing to wait for.
    const settle = (outcome: CallOutcome) => {
      if (
        outcome.status !== 'applied' ||
        (isReading && ticket?.isInOrder(outcome.result.revision) === false)
      ) {
        located.outcome = outcome
        // This reaches `ticket.retry` without yielding, so the later writes are withdrawn before the replica looks at them.
        void this.runInOrder(located, ticket).then(done)
      } else {
        if (isReading) ticket?.noteRead(outcome.result.revision)
        ticket?.leave()
        done(outcome)
      }
    }
    const isBehindWrites = !isReading && ticket?.isFirst === false
    this.local.start(
      replica,
      located,
      settle,
      isBehindWrites ? { isWithdrawn: ticket.withdrawal() } : undefined,
    )
  }

  /** Whether the call's shard number was computed under another shard epoch. No replica may see such a call. */
  private isOutdated({ shardEpoch }: LocatedCall): boolean {
    return shardEpoch !== this.options.sharding().shardEpoch
  }

  /** Whether the local follower can serve the call. A caller that routes by itself is sent to the leader instead. */
  private readsAtFollower({ shard, command, args, call }: LocatedCall): boolean {
    if (command.access !== 'read' || call.read !== 'linearizable' || !call.forward || call.hops > 0)
      return false
    const { host } = this.options
    if (!host.readsAtFollower(shard) || command.needsLeader?.(args) === true) return false
    // Each page of a list reads every shard, so forwarding would be most of its cost.
    return !needsGate(command) || (command.name === keyList.name && host.group(shard)!.locks.size === 0)
  }

  /** Waits for the call's predecessors, then runs it with retries. */
  private async runInOrder(located: LocatedCall, ticket: Ticket | null): Promise<CallOutcome> {
    const { shard, command, call } = located
    const { clock, host } = this.options
    try {
      // A write yields once even without a predecessor, so that calls from the same socket read can join its bundle.
      if (
        ticket !== null &&
        located.outcome === null &&
        (ticket.previous !== null || command.access === 'write')
      ) {
        ticket.waiting = located
        await ticket.previous
        // Consecutive reads wake together, and the first may have taken this one into its bundle.
        while (located.carried !== null) await located.carried
        // After a lost response, a read runs only at its position in a bundle, because the writes behind it may have been applied.
        if (isRead(located) && located.outcome === null && located.unknown !== null) await ticket.retry()
        ticket.waiting = null
        if (located.outcome === null && this.isOver(located))
          return endWith(
            located,
            located.unknown ?? notSent(notReady('the call timed out waiting for earlier calls')),
          )
      }
      const replica = isStaleRead(located) ? host.group(shard) : undefined
      if (replica !== undefined && (this.staleReadsHeld > 0 || host.prefetcher.isCold(replica, 'read'))) {
        this.staleReadsHeld++
        const sinceMs = clock.now()
        const isLoaded = await this.loadRows(replica, located)
        host.delays.end(located.trace, 'cold_read', shard, sinceMs)
        // A stale read is otherwise served at once, and so in order. It must not overtake one that waits for the disk or a thread.
        if (isLoaded) await ticket?.hold()
        this.staleReadsHeld--
        if (!isLoaded) return notSent(slowDiskError(shard))
      }
      const outcome =
        ticket === null || command.access !== 'read' || call.read === 'stale'
          ? await this.runWithRetries(located, ticket)
          : await this.readInOrder(located, ticket)
      if (ticket?.previous != null && outcome.status === 'applied') {
        if (isRead(located)) call.order!.noteReadBytes(bytesOfReply(outcome.result.reply))
        else if (returnsData(located)) call.order!.returnedBytes = bytesOfReply(outcome.result.reply)
      }
      // The calls that have waited behind this one are moving, although the leader sees no backlog.
      if (ticket?.next?.hasWaited === true && outcome.status === 'applied') this.busy.note(shard)
      return outcome
    } catch (error) {
      // Only a bug gets here.
      return failureOf(error as Error, false)
    } finally {
      endReadSession(located)
      if (call.kept === undefined) ticket?.leave()
    }
  }

  /** A reply that waits for those of earlier reads has not reached its connection, so it is charged here. */
  private async readInOrder(located: LocatedCall, ticket: Ticket): Promise<CallOutcome> {
    let heldBytes = 0
    const hold = (bytes: number) => {
      if (bytes !== heldBytes) this.replies.charge(bytes - heldBytes)
      heldBytes = bytes
    }
    const read = async () => {
      hold(0)
      const outcome = await this.runWithRetries(located, ticket)
      const bytes = outcome.status === 'applied' && !ticket.isFirst ? bytesOfReply(outcome.result.reply) : 0
      if (bytes >= replyLimits.largeBytes) hold(bytes)
      return outcome
    }
    try {
      return await readInOrder([ticket], read, revisionOf)
    } finally {
      hold(0)
    }
  }

  /** Resolves with false if the call's deadline comes first. */
  private loadRows(replica: Replica, { command, args, call, deadline }: LocatedCall): Promise<boolean> {
    const { clock, host } = this.options
    return new Promise(resolve => {
      let cancel = () => {}
      const isLoading = host.prefetcher.read(replica, { command, args, database: call.database }, () => {
        cancel()
        resolve(true)
      })
      if (isLoading) cancel = clock.after(Math.max(0, deadline - clock.now()), () => resolve(false))
      else resolve(true)
    })
  }

  private async runWithRetries(located: LocatedCall, ticket: Ticket | null): Promise<CallOutcome> {
    const { shard, command, call } = located
    const { clock, random, leaderWaits } = this.options
    const search = new LeaderSearch()
    for (let attempt = 0; ; attempt++) {
      const changes = leaderWaits.changesOf(shard)
      const early = located.outcome
      located.outcome = null
      // A write cannot drop its reply, so it waits for memory before it runs if the last such reply was large.
      const returnedBytes = call.order?.returnedBytes ?? 0
      const mustReserve = early === null && returnedBytes >= replyLimits.largeBytes && returnsData(located)
      if (mustReserve) located.replyBytes = returnedBytes
      let last = early ?? (mustReserve ? dropped : await this.attempt(located, ticket, search))
      if (last === dropped)
        last = await this.attemptReserved(located, ticket, mustReserve ? search : new LeaderSearch())
      if (last === postponed) continue
      if (last.status === 'applied') {
        // Without a session, it is unknown whether the earlier attempt was applied too.
        const isUncertain =
          last.result.stampMs !== undefined && located.unknown !== null && call.session === null
        return isUncertain ? applied({ ...last.result, stampMs: 0 }) : last
      }
      // At the leader, a read that was killed would start again, and one that has met a limit would meet it again.
      if (located.isAtFollower && !hasCode(last.error, 'SCRIPT_KILLED', 'SCRIPT_LIMIT')) {
        located.isAtFollower = false
        await ticket?.retry()
        if (this.isOver(located)) return endWith(located, outOfTime(located, last))
        continue
      }
      const { unknown } = located
      const failure = unknown === null ? last : afterUnknown(unknown, last, call.session !== null)
      if (command.access === 'write' && last.status === 'unknown') noteUnknown(located, last)
      if (!mayResend(last, isRepeatable(located)) && !this.isBehind(last.error, located))
        return endWith(located, failure)
      if (this.isOutdated(located)) return endWith(located, failure)
      if (!call.forward && !this.leadsLocally(shard)) return endWith(located, failure)
      if (this.isPartitioned(shard))
        return endWith(
          located,
          isWithoutLeader(failure) ? notSent(new RoundhouseError('NO_LEADER', { shard })) : failure,
        )
      const pauseMs = Math.min(retryPauseMs.max, retryPauseMs.min * 2 ** attempt) * (0.5 + random.next())
      // A write that timed out in the leader's queue gets no new deadline, because its successors may still be in that queue. After a
      // change of leader it may get one, because that rejects the successors too.
      const isExpired = !isWithoutLeader(last) && clock.now() + pauseMs >= located.deadline
      const reserveMs =
        command.access === 'write' && failure.status !== 'unknown' ? retryReserveMs(located.timeoutMs) : 0
      if (isExpired || this.isOver(located, pauseMs + reserveMs))
        return endWith(located, outOfTime(located, failure))
      this.counters.retried++
      const before = ticket?.retry() ?? null
      const span = hasCode(last.error, 'NOT_READY', 'LEVEL_TOO_LOW') ? null : this.noLeaderSpan(shard)
      // A change of leader rejects a whole pipeline. Its first write takes the others into its bundle.
      if (ticket !== null) ticket.waiting = located
      await leaderWaits.pause(shard, changes, pauseMs)
      if (span !== null) this.noteNoLeader(located, { ...span, toMs: clock.now() })
      if (before !== null) await before
      if (ticket !== null) ticket.waiting = null
      // An earlier write's bundle may have carried this call and been applied, whatever happened to the call's own last attempt.
      if (located.outcome === null && this.isOver(located, reserveMs))
        return endWith(located, located.unknown ?? outOfTime(located, failure))
    }
  }

  /** Makes an attempt once there is memory for its reply. That wait does not count toward the timeout. */
  private async attemptReserved(
    located: LocatedCall,
    ticket: Ticket | null,
    search: LeaderSearch,
  ): Promise<CallOutcome> {
    const { clock, host } = this.options
    const { shard, replyBytes, timeoutMs, call } = located
    const isLocal = () =>
      isStaleRead(located) ? host.readable(shard) !== null : located.isAtFollower || this.leadsLocally(shard)
    if (call.order !== undefined) call.order.reserving++
    const release = await this.replies.reserve(replyBytes, () => !isLocal(), call.trace?.turn)
    if (call.order !== undefined) call.order.reserving--
    try {
      located.deadline = clock.now() + timeoutMs
      return call.signal?.aborted === true ? dropped : await this.attempt(located, ticket, search)
    } finally {
      located.replyBytes = 0
      release()
    }
  }

  /** Drops the reply of a client's read if there is no memory for it. Reads of records choose their size in advance. */
  fitted(located: LocatedCall, outcome: CallOutcome): CallOutcome {
    const { command, call } = located
    if (command.access !== 'read' || outcome.status !== 'applied' || located.replyBytes > 0) return outcome
    // A read in a bundle has a small reply.
    if (located.readSession !== null) return outcome
    const isOfClient =
      call.trace !== undefined && (command.isInternal !== true || command.name === internalNames.read)
    if (!isOfClient || isOnStream(command)) return outcome
    // A reply must not overtake a waiting reply of the same client: it could not be sent, and would take the memory that the other needs.
    located.replyBytes = this.replies.excessOf(outcome.result.reply, !call.order?.reserving)
    return located.replyBytes === 0 ? outcome : dropped
  }

  private noLeaderSpan(shard: number): Span {
    const { clock, host } = this.options
    const replica = host.group(shard)
    return {
      ...spanOf('no_leader', shard, clock.now(), clock.now()),
      lostLeader: (replica?.leaderNode === null && replica.lastLeader) || undefined,
    }
  }

  private noteNoLeader({ trace }: LocatedCall, span: Span): void {
    trace?.add(span)
    this.options.host.delays.share(span)
  }

  /** True if the caller has gone or the deadline has passed. Such a call must not be started or forwarded. */
  private isOver(located: LocatedCall, afterMs = 0): boolean {
    return (
      located.call.signal?.aborted === true || located.startLeftMs?.() === 0 || this.isLate(located, afterMs)
    )
  }

  /** Whether the deadline passes within `afterMs`. If the shard is busy, the call gets a new one instead. */
  isLate(located: LocatedCall, afterMs = 0): boolean {
    const atMs = this.options.clock.now() + afterMs
    return atMs >= located.deadline && !this.renew(located, atMs)
  }

  /** Restarts the call's timeout if its shard is busy, and returns whether it did. */
  private renew(located: LocatedCall, atMs: number): boolean {
    if (!isPatient(located.timeoutMs, this.options.timeoutMsMax) || !this.busy.has(located.shard))
      return false
    located.deadline = atMs + located.timeoutMs
    return true
  }

  /**
   * True if the leader's metadata lags behind the cluster's feature level. Nothing was proposed, and it will catch up
   * soon.
   */
  private isBehind(error: Error, { command, args }: LocatedCall): boolean {
    if (!hasCode(error, 'LEVEL_TOO_LOW')) return false
    const operations = command.operations?.(args) ?? [{ command: command.name, args }]
    return levelIn(this.options.metadata()) >= levelOf(neededBy(command, operations), this.options.commands)
  }

  leadsLocally(shard: number): boolean {
    return this.options.host.group(shard)?.isLeader ?? false
  }

  /** True if the shard's quorum is unreachable from here. The client should try another node instead of waiting. */
  isPartitioned(shard: number): boolean {
    return !this.leadsLocally(shard) && !this.options.hasQuorum(shard)
  }

  private attempt(
    located: LocatedCall,
    ticket: Ticket | null,
    search: LeaderSearch,
  ): Promise<CallOutcome> | CallOutcome {
    ticket?.startAttempt()
    try {
      return this.dispatch(located, ticket, search)
    } catch (error) {
      // A stale read has failed, or there is no node to send the call to.
      return failureOf(error as Error)
    }
  }

  private dispatch(
    located: LocatedCall,
    ticket: Ticket | null,
    search: LeaderSearch,
  ): Promise<CallOutcome> | CallOutcome {
    const { shard, command, args, call } = located
    const { host } = this.options
    if (this.isOutdated(located)) throw new RoundhouseError('DOUBLING', {})
    const isStale = isStaleRead(located)
    const replica = isStale ? host.readable(shard) : (host.group(shard) ?? null)
    if (isStale && replica !== null) {
      const { database, order: client, trace } = call
      const { deadline } = located
      const read =
        replica.readStale(command, args, database, this.options.writeMebibytes?.(), trace) ??
        replica.readStaleInThread({ command, args, database, client, caller: call, deadline, trace })
      const outcomeOf = ({ reply, index, lagMs }: StaleRead) => {
        replica.work.noteRead(trace)
        replica.work.noteReadReply(reply, args.length, trace)
        return this.fitted(located, applied({ reply, revision: index, lagMs }))
      }
      if (!(read instanceof Promise)) return outcomeOf(read)
      // The thread sees later rows than the reads behind this one would see now, so those reads must wait for it.
      this.staleReadsHeld++
      return read.then(outcomeOf, error => failureOf(error)).finally(() => this.staleReadsHeld--)
    }
    const bundle = this.takeBundle(located, ticket)
    // A deadline cannot be renewed once it has been passed on, and a call that has waited in line may have only a moment left.
    const nowMs = this.options.clock.now()
    for (const each of bundle) this.renew(each, nowMs)
    const isAlone = !isBundle(bundle)
    const isLocal = replica !== null && (replica.isLeader || (isAlone && located.isAtFollower))
    if (isAlone && !isLocal) {
      located.isAtFollower = false
      return this.forwardAlone(this.findLeader(located, search), located)
    }
    const sent = isLocal
      ? this.local.startAll(replica, bundle)
      : this.forwardBundle(this.findLeader(located, search), bundle)
    const settled = sent.then(outcomes => shareOut(bundle, outcomes))
    for (let i = 1; i < bundle.length; i++) bundle[i]!.carried = settled
    return settled
  }

  private takeBundle(located: LocatedCall, ticket: Ticket | null): LocatedCall[] {
    located.readSession = null
    if (ticket === null) return [located]
    const bundle = bundleOf(located, ticket, {
      commands: this.options.commands,
      readBytes: located.call.order!.readBytes,
      isOver: each => this.isOver(each),
    })
    if (bundle.length > 1 || located.unknown !== null) this.readSessions.assign(bundle)
    for (let i = 1, next = ticket.next; i < bundle.length; i++, next = next!.next) next!.startAttempt(true)
    return bundle
  }

  private forwardAlone(leader: Leader, located: LocatedCall): Promise<CallOutcome> {
    const sent = this.forward(leader, [located], located.command.name, located.args)
    return isRead(located) ? sent.then(outcome => this.fitted(located, outcome)) : sent
  }

  private async forwardBundle(leader: Leader, bundle: readonly LocatedCall[]): Promise<CallOutcome[]> {
    this.counters.forwarded += bundle.length - 1
    const outcome = await this.forward(leader, bundle, bundleCommand, [encodeBundle(bundle)])
    if (outcome.status === 'applied')
      return decodeOutcomes(outcome.result.reply, bundle.length).map(each =>
        each instanceof Error ? failureOf(each) : applied(each),
      )
    return bundle.map(() => outcome)
  }

  /** Returns the node to forward to. Throws if there is none or the call may not be forwarded. */
  private findLeader(located: LocatedCall, search: LeaderSearch): Leader {
    const { shard, call } = located
    if (call.hops > 0) throw new RoundhouseError('HOP_LIMIT', { shard })
    const candidates = this.options.candidates(shard)
    const likeliest = candidates[0] ?? null
    const term = this.options.leaderTerm(shard)
    // Without a replica, this node takes a crashed leader for the current one until its successor has announced itself.
    const known = term > 0 && likeliest !== null && !this.options.hasRefused(likeliest) ? likeliest : null
    const node = this.expectsNews(located, search, known) ? known : search.next(candidates, term)
    if (!call.forward || node === null) {
      const address = likeliest === null ? null : this.options.clientAddressOf(likeliest)
      throw new RoundhouseError('NOT_LEADER', { shard, leader: likeliest, address })
    }
    if (this.isPartitioned(shard)) throw new RoundhouseError('NO_LEADER', { shard })
    return { node, likeliest, address: requireAddress(node, this.options.addressOf(node)) }
  }

  /** Whether this node can expect to learn of the next leader soon. With a replica that has just been opened, it cannot. */
  private expectsNews(
    { shard, timeoutMs }: LocatedCall,
    search: LeaderSearch,
    known: string | null,
  ): boolean {
    const { host, clock, leaderTerm, leaderWaits } = this.options
    // Gossip names no leader between the former one's last heartbeat and the announcement of the next.
    const hasHadNews = leaderTerm(shard) > 0 || leaderWaits.changesOf(shard) > 0
    if (!(host.group(shard)?.hasKnownLeader ?? hasHadNews)) return false
    const nowMs = clock.now()
    search.sinceMs ??= nowMs
    // Overdue news may never come, as when the leader cannot connect to this node.
    const sinceMs = known === null ? Math.min(search.sinceMs, leaderWaits.noteUnknown(shard)) : search.sinceMs
    return nowMs < sinceMs + Math.min(newsMs, timeoutMs / 2)
  }

  private forward(
    leader: Leader,
    bundle: readonly LocatedCall[],
    command: string,
    args: readonly Bytes[],
  ): Promise<CallOutcome> {
    const located = bundle[0]!
    const { shard, deadline } = located
    const { session, read, database } = located.call
    const timeoutMs = Math.max(1, deadline - this.options.clock.now())
    this.counters.forwarded++
    const call: Call = {
      command,
      args,
      database,
      session,
      read,
      forward: false,
      hops: 1,
      shard,
      shardEpoch: located.shardEpoch,
      timeoutMs,
      startWithinMs: located.startLeftMs?.(),
    }
    return this.forwarded.send(call, bundle, bundle.every(isRepeatable), leader)
  }

  /** Serves a forwarded bundle. Nothing is retried here, because the sending node maintains the order. */
  async serveBundle(call: Call): Promise<CallResult> {
    const shard = call.shard ?? 0
    const { host, sharding, commands } = this.options
    const replica = host.group(shard)
    if (shard >= sharding().shardCount || replica?.isLeader !== true)
      throw new RoundhouseError('HOP_LIMIT', { shard })
    const bundle = decodeBundle(call).map(each => {
      const { command, args } = parseSpanningCall(each.command, each.args, commands, false, each.database)
      const inEpoch = changedCall(each, { shardEpoch: call.shardEpoch })
      return locate({ shard, command, args }, inEpoch, this.options)
    })
    // The writes get one response, so their waits are the same and they share a trace.
    for (const each of bundle) each.trace = call.trace
    call.trace?.visit(shard)
    this.checkBundle(bundle)
    for (const [i, each] of bundle.entries()) {
      if (isRead(each)) each.readSession = each.call.session
      each.successor = bundle[i + 1]?.call.session ?? null
    }
    const outcomes = await this.local.startAll(replica, bundle)
    return encodeOutcomes(outcomes.map(each => (each.status === 'applied' ? each.result : each.error)))
  }

  private checkBundle(bundle: readonly LocatedCall[]): void {
    const { commands, pauses } = this.options
    const sessionless = bundle.filter(({ call }) => call.session === null)
    if (sessionless.some(isRead) || !bundle.every(each => mayBeBundled(each, commands)))
      throw invalid('bundle', 'key writes, and key reads with sessions')
    // As for a single call (router.ts), the sender may have abandoned these calls.
    if (sessionless.length > 0 && pauses?.isWaking === true)
      throw notReady('it has just resumed after a pause')
  }
}

const isStaleRead = ({ command, call }: LocatedCall) => command.access === 'read' && call.read === 'stale'
const revisionOf = ({ revision }: CallResult) => revision

/** The chain must break before the call yields, because the replica that has rejected it takes the next write at once. */
function endWith({ call, command }: LocatedCall, failure: Failure): Failure {
  call.chain?.noteFailure(failure.error)
  return call.hops === 0 && command.access === 'write' ? withDoubtShown(failure) : failure
}

function outOfTime({ shard, timeoutMs }: LocatedCall, last: Failure): Failure {
  // A replica does not know for how long the call has waited.
  const hasTimedOut = isError(last.error, 'NO_LEADER') && last.error.facts.waitedMs === 0
  if (!isWithoutLeader(last) && !hasTimedOut) return last
  return notSent(new RoundhouseError('NO_LEADER', { shard, waitedMs: Math.round(timeoutMs) }))
}

/** Whether a write may be proposed behind earlier ones. Only a bundle can stop for a further attempt, or at too much returned data. */
function mayBePipelined(located: LocatedCall): boolean {
  const { kept, order } = located.call
  if (kept !== undefined) return false
  return (order?.writesInFlight(located.shard) ?? 0) < bundleLimits.blindWritesMax || !returnsData(located)
}

function isRepeatable({ command, call }: LocatedCall): boolean {
  return command.access === 'read' || call.session !== null || command.isIdempotent === true
}

/** Returns the first call's outcome. The other calls pick up their outcomes when they are next, or are retried then. */
function shareOut(bundle: readonly LocatedCall[], outcomes: readonly CallOutcome[]): CallOutcome {
  if (!isBundle(bundle)) return outcomes[0]!
  for (const [i, located] of bundle.entries()) {
    const outcome = outcomes[i]!
    located.carried = null
    if (outcome.status === 'unknown') noteUnknown(located, outcome)
    if (isRead(located) && isDeclined(located, outcome)) {
      located.isDeclined = true
      located.unknown = null
      endReadSession(located)
    } else if (i > 0 && (outcome.status === 'applied' || !mayResend(outcome, isRepeatable(located))))
      located.outcome = outcome
  }
  return bundle[0]!.isDeclined ? postponed : outcomes[0]!
}

/** Whether no copy of the read's bundle can get past the read: either its session has stored the rejection, or there is no other copy. */
function isDeclined({ unknown }: LocatedCall, outcome: CallOutcome): boolean {
  if (outcome.status === 'applied') return false
  return hasCode(outcome.error, 'REPLY_TOO_LARGE') || (unknown === null && !mayResend(outcome, true))
}
