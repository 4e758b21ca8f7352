/**
 * Executes commands. A call goes to the leader of its key, follows redirects and avoids unresponsive nodes until its
 * timeout. A write keeps its session and sequence number across attempts, so it is applied at most once. If no node
 * reports its result in time, its outcome is unknown.
 *
 * execute → [ behind a write across shards ] → [ queue, bounded by bytes ] → [ in flight, bounded ] → stream or unary call → settled
 *
 * If the leader is known, the call disables forwarding, so that a former leader responds with the name of the new one.
 * If no leader is known or it does not respond, any other node receives the call and forwards it, waiting for an
 * election if necessary.
 */

import { guessMs } from '../../base/api/cluster-time.ts'
import { dataKindOf } from '../../base/api/command-facts.ts'
import { type SequenceNumber, Sessions } from '../../base/api/sessions.ts'
import type { CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { longReads } from '../commands/generated/facts.ts'
import { Aborts } from './aborts.ts'
import { ByteWindow } from './byte-window.ts'
import {
  aborted,
  type Call,
  type CallSpec,
  destroyedError,
  type EngineReply,
  emptyKeyError,
  givenUp,
  lateFailure,
  newCall,
  rejectionOf,
  requestOf,
} from './call.ts'
import type { CallError } from './call-error.ts'
import { CallQueue } from './call-queue.ts'
import { ClusterNodes } from './cluster-nodes.ts'
import type { Listener } from './command-stream.ts'
import { publishRetry, traced } from './diagnostics.ts'
import {
  type ActiveCall,
  type ActiveCallFacts,
  type Closer,
  type EngineOptions,
  overloadOf,
  type RetryPolicy,
} from './engine-options.ts'
import { type Attempt, type Failure, failureOf, isOfSession, unreachable } from './failure.ts'
import { KeyOrder } from './key-order.ts'
import type { NodeLink } from './node-link.ts'
import { Operations } from './operations.ts'
import { isTooLateToWrite, mayRetry, nextAttemptMs, recordFailure, retryPauseMs } from './retry.ts'

/** The number of redirects followed without a pause. More than this means that the nodes disagree. */
const redirectsMax = 3
/** A node gets a slightly shorter timeout than the caller's, so that its error still arrives. */
const responseMsMax = 100
/** How long to wait before checking again when every session is blocked by pending writes. */
const sequencePauseMs = 20
/**
 * If the client's copy of the cluster time is older than this, it is fetched again before a write, because the cluster time may have
 * followed a jump of the wall clocks. A client that is in use refreshes its map more often than this, and so does not wait.
 */
const timeAgeMsMax = 120_000
/** Replaces `timeAgeMsMax` while the cluster time may jump. */
const jumpCheckMs = 1_000
/** How long a write waits for the cluster time. The old time is almost always right, so a silent node must not delay the write. */
const timeWaitMsMax = 500

export class Engine {
  private readonly options: EngineOptions
  readonly nodes: ClusterNodes
  /** The value for the `database` field of requests: undefined for database 0. */
  readonly database: number | undefined
  private readonly sessions: Sessions
  private readonly calls = new Set<Call>()
  private readonly watches = new Set<Closer>()
  private readonly activeCalls = new Set<ActiveCall>()
  private readonly queue = new Fifo<Call>()
  private isAdmitting = false
  private inFlight = 0
  private readonly window = new ByteWindow()
  private bytes = 0
  private readonly operations = new Operations()
  /** The pending ordered calls of each shard. A later read must not overtake them. */
  private readonly queues = new Map<number, CallQueue<Call>>()
  /**
   * The shard epoch to which the shard numbers in `queues` refer. It is -1 while the only queue is that of calls whose keys a doubling has
   * separated.
   */
  private queuedUnder = 0
  private readonly keyOrder = new KeyOrder<Call>()
  private lastReplyMs = Number.NEGATIVE_INFINITY
  private readonly aborts = new Aborts()
  private timeRequest: Promise<void> | null = null
  private timeRenewedMs = Number.NEGATIVE_INFINITY
  /**
   * The pause between requests for the cluster time. It doubles while no node reports the time, because the nodes may be denying this
   * client the map, which carries the time.
   */
  private guessPauseMs = guessMs
  private isClosing = false
  private isDestroyed = false
  private onIdle: (() => void) | null = null
  private drained: Promise<void> | null = null
  private closed: Promise<void> | null = null

  constructor(options: EngineOptions) {
    this.options = options
    this.database = options.database === 0 ? undefined : options.database
    this.sessions = options.sessions ?? new Sessions()
    this.nodes = new ClusterNodes(options, {
      time: this.sessions.time,
      addressesInUse: () => Array.from(this.calls, call => call.address),
    })
  }

  /** Rejects with CallError. */
  execute(spec: CallSpec): Promise<EngineReply> {
    return traced({ command: spec.command }, () => this.start(spec))
  }

  private start(spec: CallSpec): Promise<EngineReply> {
    return new Promise((resolve, reject) => {
      const bytes = spec.args.reduce((sum, arg) => sum + arg.byteLength, 0)
      const rejection = this.rejectionOf(spec, bytes) ?? emptyKeyError(spec)
      if (rejection !== null) {
        reject(rejection)
        return
      }
      const call = newCall(spec, bytes, this.options.retry.attemptMs, resolve, reject)
      this.bytes += bytes
      this.calls.add(call)
      const { signal } = spec
      if (signal !== null)
        call.unlisten = this.aborts.listen(signal, () => this.fail(call, aborted(call.command, signal, call)))
      if (!this.enterKeyOrder(call)) this.hold(call)
      else if (this.queue.length > 0 || !this.admit(call)) this.queue.push(call)
    })
  }

  /** Returns false if the call must wait for earlier ones. */
  private enterKeyOrder(call: Call): boolean {
    const { keys, access, isStale } = call
    if (keys.length === 0 || isStale || (access === 'read' && !this.keyOrder.isContended)) return true
    const isAcrossShards = keys.length > 1 && this.shardOf(call) === null
    call.wasInOneShard = keys.length > 1 && !isAcrossShards
    return (isAcrossShards && access === 'read') || this.keyOrder.enter(call, isAcrossShards)
  }

  /** Holds a call behind earlier writes of its keys, for as long as other calls get replies. Its timeout starts when it is admitted. */
  private hold(call: Call): void {
    const sinceMs = performance.now()
    call.startedMs ||= sinceMs
    this.wait(call, sinceMs + call.timeoutMs, () => {
      if (this.lastReplyMs > sinceMs) return this.hold(call)
      call.last = lateFailure(`waited ${Math.round(call.timeoutMs)} ms behind earlier writes of its keys`)
      this.abandon(call)
    })
  }

  /** Runs an operation of several calls, for which `close` waits as a whole. Its calls must use the deadline that it is given. */
  async operation<Given extends Pick<CallSpec, 'signal' | 'isContinuation'>, Result>(
    deadline: Given,
    work: (deadline: Given) => Promise<Result>,
  ): Promise<Result> {
    // While the client is closing, the first call of `work` is rejected, unless `work` is part of an operation that started earlier.
    if (this.isClosing) return await work(deadline)
    return await this.operations.run(() => work({ ...deadline, isContinuation: true }))
  }

  /** Registers a watch that is closed and awaited when the client closes. Returns false if it is already closing. */
  watching(watch: Closer): boolean {
    if (!this.isClosing) this.watches.add(watch)
    return !this.isClosing
  }

  unwatch(watch: Closer): void {
    this.watches.delete(watch)
  }

  /**
   * Registers pending work, which counts toward the limits and delays `close`. Returns the error if it is rejected.
   * Otherwise the caller must call `leave` when the work has settled.
   */
  enter(call: ActiveCall, { name, bytes, signal, isContinuation }: ActiveCallFacts): CallError | null {
    const rejection = this.rejectionOf({ command: name, signal, isContinuation }, bytes)
    if (rejection !== null) return rejection
    const { inFlightMax, queueMax } = this.options
    if (this.activeCalls.size >= inFlightMax + queueMax) {
      const text = `too many calls: ${this.activeCalls.size} are pending, which is the limit (maxInFlight and maxQueued)`
      return rejectionOf(name, 'QUEUE_FULL', text)
    }
    this.bytes += bytes
    this.activeCalls.add(call)
    return null
  }

  leave(call: ActiveCall, bytes: number): void {
    if (!this.activeCalls.delete(call)) return
    this.bytes -= bytes
    this.settled()
  }

  /**
   * Returns the sequence number for a write. It is null while too many writes are pending or the cluster's time is
   * being fetched. For `isOwn`, see ProcessSessions.
   */
  private nextSequence(isOwn = false): SequenceNumber | null {
    const { time } = this.sessions
    const sinceMs = performance.now() - this.timeRenewedMs
    const ageMsMax = time.mayJump ? jumpCheckMs : timeAgeMsMax
    const isOld = time.isGuess ? sinceMs > this.guessPauseMs : Math.min(time.ageMs, sinceMs) > ageMsMax
    if (!time.isUnsure && !isOld) return this.sessions.take(isOwn)
    this.timeRequest ??= (time.isUnsure ? this.nodes.refresh() : this.renewTime()).then(() => {
      this.timeRequest = null
      // No node has sent the time: this machine's clock is used.
      if (time.isUnsure) time.set(0)
      this.timeRenewedMs = performance.now()
      this.guessPauseMs = time.isGuess ? Math.min(2 * this.guessPauseMs, timeAgeMsMax) : guessMs
      this.admitMore()
    })
    return null
  }

  /** If no node responds in time, the old time stays in use. */
  private renewTime(): Promise<void> {
    return new Promise<void>(resolve => {
      const timer = setTimeout(resolve, timeWaitMsMax)
      void this.nodes.refresh().then(() => {
        clearTimeout(timer)
        resolve()
      })
    })
  }

  /** Waits for a sequence number. Resolves with null if the signal aborts first. */
  async sequence(signal: AbortSignal | null, isOwn = false): Promise<SequenceNumber | null> {
    for (;;) {
      if (signal?.aborted) return null
      const number = this.nextSequence(isOwn)
      if (number !== null) return number
      await (this.timeRequest ?? new Promise(resolve => setTimeout(resolve, sequencePauseMs)))
    }
  }

  get retry(): RetryPolicy {
    return this.options.retry
  }

  /** Rejects new calls and resolves when the pending ones have settled. */
  async close(): Promise<void> {
    this.isClosing = true
    this.drained ??= this.drain([
      ...[...this.watches].filter(({ isLast }) => !isLast || this.isDestroyed),
      { close: () => this.operations.finish(() => this.isIdle) },
    ])
    const unfinished = () => [...this.watches].flatMap(watch => watch.unfinished?.() ?? [])
    this.closed ??= this.drained.then(async () => {
      await Promise.all(unfinished())
      // No operation can write after this, so the locks that protect them can be released.
      await this.drain([...this.watches].filter(({ isLast }) => isLast))
      this.nodes.close()
    })
    await Promise.race([this.drained, this.closed])
    // The loop of a group's consumer may itself be awaiting this call. The connections then stay open until that consumer has committed and
    // left its group.
    if (this.isDestroyed || unfinished().length === 0) await this.closed
  }

  /** Fails all calls immediately. Writes that were already sent have an unknown outcome. */
  destroy(): Promise<void> {
    this.isDestroyed = true
    const closed = this.close()
    for (const watch of this.watches) watch.destroy?.()
    for (const call of [...this.calls]) this.fail(call, destroyedError(call))
    for (const call of [...this.activeCalls]) call.destroy()
    this.operations.stop()
    return closed
  }

  private async drain(closers: readonly Closer[]): Promise<void> {
    await Promise.all(closers.map(closer => closer.close()))
    await new Promise<void>(resolve => {
      this.onIdle = resolve
      this.settled()
    })
  }

  private get isIdle(): boolean {
    return this.calls.size === 0 && this.activeCalls.size === 0
  }

  // --- Admission ----------------------------------------------------------------------------------------------------

  private rejectionOf(
    {
      command,
      signal,
      isContinuation,
      isCleanup,
    }: Pick<CallSpec, 'command' | 'signal' | 'isContinuation' | 'isCleanup'>,
    bytes: number,
  ): CallError | null {
    const mayContinue = isCleanup || (isContinuation && !this.operations.isStopped)
    if (mayContinue ? this.isDestroyed : this.isClosing)
      return rejectionOf(command, 'CLOSED', 'the client is closed')
    if (signal?.aborted) return aborted(command, signal)
    const { inFlight, queue, activeCalls, isIdle } = this
    const load = {
      inFlight,
      isIdle,
      queued: queue.length,
      active: activeCalls.size,
      bytes: this.bytes + bytes,
    }
    const overload = overloadOf(load, this.options)
    return overload === null ? null : rejectionOf(command, 'QUEUE_FULL', overload)
  }

  /** Returns false if the call has to wait. */
  private admit(call: Call): boolean {
    if (this.inFlight >= this.options.inFlightMax || !this.window.admits(call.bytes)) return false
    const shard = this.shardOf(call)
    const shardEpoch = shard === null && call.wasInOneShard ? -1 : this.nodes.map.shardEpoch
    // After a doubling, earlier calls on the same keys may still be in the queue of the parent shard.
    if (shardEpoch !== this.queuedUnder && this.queues.size > 0) return false
    this.queuedUnder = shardEpoch
    if (call.access === 'write') {
      call.sequence = this.nextSequence()
      if (call.sequence === null) return false
    }
    call.startedMs = performance.now()
    call.deadlineMs = call.startedMs + call.timeoutMs
    call.isInFlight = true
    this.inFlight++
    this.window.started(call.bytes)
    call.shard = shard
    this.enqueueOrdered(call, shardEpoch === -1 ? 0 : shard)
    this.attempt(call)
    return true
  }

  private enqueueOrdered(call: Call, shard: number | null): void {
    const { access, isStale, isOrdered } = call
    if (shard === null || isStale) return
    let queue = this.queues.get(shard)
    if (access === 'read' && !isOrdered && queue === undefined) return
    if (queue === undefined) {
      queue = new CallQueue(shard)
      this.queues.set(shard, queue)
    }
    queue.add(call)
    call.queue = queue
  }

  /** A call that settles during admission would re-enter this method. The flag prevents deep recursion. */
  private admitMore(): void {
    if (this.isAdmitting) return
    this.isAdmitting = true
    try {
      while (this.queue.length > 0 && !this.isDestroyed) {
        const call = this.queue.first!
        if (!call.isSettled && !this.admit(call)) return
        this.queue.shift()
      }
    } finally {
      this.isAdmitting = false
    }
  }

  // --- One attempt --------------------------------------------------------------------------------------------------

  private attempt(call: Call): void {
    if (call.isSettled) return
    call.cancel = null
    call.commandStream = null
    // The map may have arrived or changed since the last attempt.
    if (call.attemptId > 0) call.shard = this.shardOf(call)
    const target = this.target(call)
    const link = this.nodes.link(target.address)
    // Calls stay in order only within one stream. A call that would use a different stream than the calls in flight waits for them.
    const isDetour = call.queue?.isDetour(link.orderedStream(call.queue.shard)) === true
    if (call.queue?.mayGo(call, !target.isLeader || !link.isReady || isDetour) === false) {
      this.wait(call, call.deadlineMs)
      return
    }
    call.isAttempting = true
    call.isToLeader = target.isLeader
    call.address = target.address
    const number = ++call.attemptId
    call.sentMs = performance.now()
    // A write that may be sent only once gets the whole timeout, because an election outlasts one attempt.
    const waitMs = isOnce(call) ? Number.POSITIVE_INFINITY : call.attemptMs
    this.wait(call, Math.min(call.deadlineMs, call.sentMs + waitMs))
    const settle: Listener = attempt => this.onResponse(call, number, link.address, attempt)
    if (link.isReady) this.send(call, link, settle)
    else {
      void link.ready().then(isReady => {
        if (call.isSettled || number !== call.attemptId) return
        if (isReady) this.send(call, link, settle)
        else {
          link.suspect()
          settle({
            ok: false,
            failure: unreachable(
              link.address,
              link.isConnected && link.isForeign ? 'it belongs to another cluster' : 'no connection',
            ),
          })
        }
      })
    }
  }

  /** Returns null if the call has no keys, or keys of several shards. */
  shardOf({ command, keys }: Pick<CallSpec, 'command' | 'keys'>): number | null {
    const [first] = keys
    if (first === undefined) return null
    const { map } = this.nodes
    if (this.database !== undefined && dataKindOf(command) === 'key')
      return map.shardOfDatabase(this.database)
    const shard = map.shardOf(first)
    return keys.every(key => key === first || map.shardOf(key) === shard) ? shard : null
  }

  private target(call: Call): { readonly address: string; readonly isLeader: boolean } {
    const { shard, hint } = call
    if (!this.nodes.isRouting) return { address: this.nodes.anyNode(call), isLeader: false }
    if (shard !== null && !call.isStale && !call.mustForward) {
      const leader = hint ?? this.nodes.map.leaderOf(shard)
      if (leader !== null && !this.nodes.link(leader).isSuspect) return { address: leader, isLeader: true }
      // Without a map, any node will do: its redirect names the leader.
      if (leader === null && !this.nodes.map.isKnown)
        return { address: this.nodes.anyNode(call), isLeader: true }
    }
    return { address: this.nodes.anyNode(call), isLeader: false }
  }

  private send(call: Call, link: NodeLink, settle: Listener): void {
    if (call.access === 'write' && isTooLateToWrite(call, call.startedMs, call.deadlineMs)) {
      // Failing here would start the next call of its queue recursively.
      this.wait(call, 0, () => this.abandon(call))
      return
    }
    const request = requestOf(call, this.database)
    call.attempts++
    call.isSent = true
    if (!call.isToLeader) {
      const left = Math.max(1, call.deadlineMs - performance.now())
      const end = new AbortController()
      call.cancel = () => end.abort()
      const timeoutMs = Math.max(1, left - Math.min(responseMsMax, left / 10))
      void link.sendAlone(request, timeoutMs, end.signal).then(settle)
    } else if (call.queue === null) call.commandStream = link.sendRead(request, settle)
    else {
      const { queue } = call
      call.commandStream = link.sendOrdered(queue.shard, request, queue.isPipelining, settle)
      queue.stream = call.commandStream
    }
    if (call.access === 'read' && longReads.has(call.command)) this.waitWhileAlive(call, link.pinger())
  }

  /**
   * Keeps waiting for a long read while its node responds to PINGs. A PING is sent after half of an attempt's time, so that the client
   * leaves a silent node as early as it does for any other call.
   */
  private waitWhileAlive(call: Call, ping: (timeoutMs: number) => Promise<boolean>): void {
    const { deadlineMs } = call
    const halfMs = this.options.retry.attemptMs / 2
    const pingAtMs = performance.now() + halfMs
    if (pingAtMs + halfMs >= deadlineMs) {
      this.wait(call, deadlineMs)
      return
    }
    this.wait(call, pingAtMs, async () => {
      this.wait(call, performance.now() + halfMs)
      // Any event that ends the attempt without settling the call replaces the call's timer, so a different timer shows that the attempt is
      // over.
      const { timer } = call
      if (!(await ping(halfMs)) || call.isSettled || call.timer !== timer) return
      call.commandStream?.holdUntil(deadlineMs)
      // Later reads get a new stream, so that they need not wait behind this read. An ordered stream stays in use, because a write on a new
      // stream could overtake the writes on the old stream.
      if (call.queue === null) call.commandStream?.retire()
      this.waitWhileAlive(call, ping)
    })
  }

  private onResponse(call: Call, number: number, address: string, attempt: Attempt<CommandResponse>): void {
    if (attempt.ok || attempt.failure.isFromNode) this.nodes.known(address)?.noteContact()
    if (call.isSettled) return
    if (attempt.ok) {
      // The reply to an abandoned attempt is valid too, because all attempts have the same sequence number.
      if (call.mustForward && call.shard !== null) this.nodes.refreshSoon()
      if (call.isToLeader) call.queue?.trust()
      this.lastReplyMs = performance.now()
      this.settle(call, true)
      call.resolve({ response: attempt.response, address })
      return
    }
    if (number === call.attemptId) this.failed(call, address, attempt.failure)
  }

  // --- After a failure ----------------------------------------------------------------------------------------------

  private failed(call: Call, address: string, failure: Failure): void {
    recordFailure(call, call.access, failure)
    if (call.isSent) call.attemptMs = nextAttemptMs(call.attemptMs, call.sentMs)
    call.isSent = false
    // A single shard rejected the write only because of its session, so nothing was applied. It may be sent once
    // without a session.
    const goesWithout =
      isOfSession(failure) && call.sequence !== null && call.undecided === null && call.shard !== null
    if (goesWithout) {
      call.sequence!.settle()
      call.sequence = null
    } else if (!mayRetry(call, !isOnce(call))) {
      this.abandon(call)
      return
    }
    const isHint = failure.retry === 'now' && call.shard !== null && call.redirects < redirectsMax
    if (call.shard !== null) {
      this.nodes.map.forget(call.shard, address)
      call.hint = isHint ? this.nodes.map.learn(call.shard, failure.leader) : null
      call.mustForward = !isHint
    }
    if (failure.code !== 'NOT_LEADER' || !isHint) this.nodes.refreshSoon()
    call.redirects = isHint ? call.redirects + 1 : 0
    const pauseMs = isHint ? 0 : retryPauseMs(this.options.retry, ++call.tries, failure, call.deadlineMs)
    if (pauseMs === null) {
      this.abandon(call)
      return
    }
    publishRetry(call.command, address, failure)
    call.notBeforeMs = performance.now() + pauseMs
    const { queue } = call
    if (queue === null) {
      call.isAttempting = false
      this.afterPause(call)
      return
    }
    if (call.isAttempting) queue.requeue(call)
    call.isAttempting = false
    this.wait(call, call.deadlineMs)
    this.proceed(queue)
  }

  private proceed(queue: CallQueue<Call>): void {
    for (const call of queue.next()) if (!call.isPausing) this.afterPause(call)
  }

  private afterPause(call: Call): void {
    if (call.notBeforeMs <= performance.now()) {
      this.attempt(call)
      return
    }
    call.isPausing = true
    this.wait(call, call.notBeforeMs, () => {
      call.isPausing = false
      this.attempt(call)
    })
  }

  /** Earlier calls have found the leader, so these calls drop their own redirects and consult the map again. */
  private clearRedirects(calls: readonly Call[]): void {
    for (const call of calls) {
      call.hint = null
      call.mustForward = false
      call.redirects = 0
    }
  }

  private dequeueOrdered(call: Call, hasResponded: boolean): void {
    const { queue } = call
    if (queue === null) return
    queue.remove(call, call.isAttempting)
    call.isAttempting = false
    if (queue.size > 0) {
      if (hasResponded) this.clearRedirects(queue.next())
      this.proceed(queue)
      return
    }
    this.queues.delete(queue.shard)
  }

  /** Each call has one timer, for the end of its attempt, its pause or its timeout. */
  private wait(call: Call, atMs: number, then: () => void = () => this.timedOut(call)): void {
    if (call.timer !== null) clearTimeout(call.timer)
    // Responses that arrived while the process was busy must be read before the timeout is declared.
    const onTime = () =>
      setImmediate(() => {
        if (call.timer === timer && !call.isSettled) then()
      })
    const timer = setTimeout(onTime, Math.max(0, atMs - performance.now()))
    call.timer = timer
  }

  private timedOut(call: Call): void {
    const now = performance.now()
    // Timers are rounded, so the deadline may still be slightly ahead.
    const isOver = now >= call.deadlineMs - 2
    const address = call.address ?? ''
    if (!call.isAttempting) {
      const waitedMs = Math.round(now - call.startedMs)
      call.last ??= lateFailure(`waited ${waitedMs} ms behind earlier calls of its shard`)
      this.abandon(call)
      return
    }
    if (!isOver) {
      const silentSince = now - this.options.retry.attemptMs
      // The stream is slow but still delivers earlier responses, so a retry would only add load.
      if (call.commandStream !== null && call.commandStream.lastContactMs > silentSince) {
        this.wait(
          call,
          Math.min(call.deadlineMs, call.commandStream.lastContactMs + this.options.retry.attemptMs),
        )
        return
      }
      // A stuck stream must not delay later calls.
      call.commandStream?.retire()
    }
    if (call.isSent) this.nodes.known(address)?.timedOut(call.sentMs)
    call.cancel?.()
    call.attemptId++
    const outcome = call.isSent ? 'unknown' : 'refused'
    const retry = isOver ? 'never' : 'later'
    this.failed(call, address, failureOf('DEADLINE', `${address} did not respond`, { outcome, retry }))
  }

  private abandon(call: Call): void {
    this.fail(call, givenUp(call))
  }

  private fail(call: Call, error: CallError): void {
    if (call.isSettled) return
    call.cancel?.()
    this.settle(call, false)
    call.reject(error)
  }

  private settle(call: Call, hasResponded: boolean): void {
    call.isSettled = true
    if (call.timer !== null) clearTimeout(call.timer)
    call.unlisten?.()
    call.sequence?.settle()
    this.bytes -= call.bytes
    this.calls.delete(call)
    if (call.isInFlight) {
      this.inFlight--
      this.window.ended(call, performance.now())
    }
    this.dequeueOrdered(call, hasResponded)
    for (const next of this.keyOrder.leave(call)) {
      if (next.timer !== null) clearTimeout(next.timer)
      next.timer = null
      this.queue.push(next)
    }
    if (this.queue.length > 0) this.admitMore()
    this.settled()
  }

  private settled(): void {
    if (this.isIdle) this.onIdle?.()
  }
}

/** True for a write without a session, which a shard could not recognize if it were repeated. */
function isOnce({ access, sequence }: Call): boolean {
  return access === 'write' && sequence === null
}
