/**
 * Brings a call to its reply: to the leader of its key first, along hints, around nodes that don't answer, until its time is
 * up. A write keeps its session and sequence through all attempts, so it is applied once however often it is sent; if no node
 * reports its outcome in time, that is unknown.
 *
 *   execute → [ queue, bounded by its bytes ] → [ in flight, bounded ] → lane or single call → settled
 *
 * While its leader is known a call asks that node not to forward it: the refusal names the new leader, and so the client
 * learns. When no leader is known, or it does not answer, any other node gets the call and forwards it, waiting for an
 * election if there is one.
 */

import { type SequenceNumber, Sessions } from '../../api/sessions.ts'
import type { CommandResponse } from '../../gen/clusterpb/cluster.ts'
import { Fifo } from '../../lib/fifo.ts'
import { Aborts } from './aborts.ts'
import {
  aborted,
  type Call,
  type CallSpec,
  cutOff,
  type EngineReply,
  givenUp,
  lateFailure,
  newCall,
  refused,
  requestOf,
} from './call.ts'
import type { CallError } from './call-error.ts'
import { ClusterNodes } from './cluster-nodes.ts'
import {
  type ActiveCall,
  type ActiveCallFacts,
  type EngineOptions,
  overloadOf,
  type RetryPolicy,
} from './engine-options.ts'
import { type Attempt, type Failure, failureOf, isOfSession, unreachable } from './failure.ts'
import type { Listener } from './lane.ts'
import { Line } from './line.ts'
import type { NodeLink } from './node-link.ts'
import { mayRetry, recordFailure, retryPauseMs } from './retry.ts'

/** Hints followed without a pause: after so many, nodes contradict each other. */
const redirectsMax = 3
/** A node gets a slightly shorter timeout than the caller's, so that its error still arrives. */
const answerMsMax = 100
/** All sessions have writes that hang: when to look again. */
const sequencePauseMs = 20

export class Engine {
  private readonly options: EngineOptions
  readonly nodes: ClusterNodes
  private readonly sessions: Sessions
  private readonly calls = new Set<Call>()
  private readonly watches = new Set<{ close(): unknown }>()
  private readonly activeCalls = new Set<ActiveCall>()
  private readonly queue = new Fifo<Call>()
  private isAdmitting = false
  private inFlight = 0
  private bytes = 0
  /** Ordered calls under way, by place: a read behind one of them must not overtake it. */
  private readonly lines = new Map<number, Line<Call>>()
  private readonly aborts = new Aborts()
  private timeAsking: Promise<void> | null = null
  private isClosing = false
  private isDestroyed = false
  private onIdle: (() => void) | null = null
  private closed: Promise<void> | null = null

  constructor(options: EngineOptions) {
    this.options = options
    this.sessions = options.sessions ?? new Sessions()
    this.nodes = new ClusterNodes(options, {
      time: this.sessions.time,
      isClosing: () => this.isClosing,
      addressesInUse: () => Array.from(this.calls, call => call.address),
    })
  }

  /** Rejects with CallError. */
  execute(spec: CallSpec): Promise<EngineReply> {
    return new Promise((resolve, reject) => {
      const bytes = spec.args.reduce((sum, arg) => sum + arg.byteLength, 0)
      const refusal = this.refusalOf(spec, bytes)
      if (refusal !== null) {
        reject(refusal)
        return
      }
      const call = newCall(spec, bytes, resolve, reject)
      this.bytes += bytes
      this.calls.add(call)
      const { signal } = spec
      if (signal !== null)
        call.unlisten = this.aborts.listen(signal, () => this.fail(call, aborted(call.command, signal, call)))
      if (this.queue.length > 0 || !this.admit(call)) this.queue.push(call)
    })
  }

  /** It is closed with the client, which waits for that. False: the client is closed already. */
  watching(watch: { close(): unknown }): boolean {
    if (!this.isClosing) this.watches.add(watch)
    return !this.isClosing
  }

  unwatch(watch: { close(): unknown }): void {
    this.watches.delete(watch)
  }

  /** Closing waits for it, and the limits count it. What it is refused with; null: it is in, and leaves when it is settled. */
  enter(call: ActiveCall, { name, bytes, signal }: ActiveCallFacts): CallError | null {
    const refusal = this.refusalOf({ command: name, signal }, bytes)
    if (refusal !== null) return refusal
    const { inFlightMax, queueMax } = this.options
    if (this.activeCalls.size >= inFlightMax + queueMax) {
      const text = `too many calls: ${this.activeCalls.size} are not answered, which is the limit (maxInFlight and maxQueued)`
      return refused(name, 'QUEUE_FULL', text)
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

  /** For one write; null: too many hang, or the cluster's time is being asked for. `isOwn`: see ProcessSessions. */
  private nextSequence(isOwn = false): SequenceNumber | null {
    if (!this.sessions.time.isUnsure) return this.sessions.take(isOwn)
    this.timeAsking ??= this.nodes.refresh().then(() => {
      this.timeAsking = null
      // No node has sent the time: this machine's clock is used.
      if (this.sessions.time.isUnsure) this.sessions.time.set(0)
      this.admitMore()
    })
    return null
  }

  /** For one write, as soon as there is one. null: it was aborted meanwhile. */
  async sequence(signal: AbortSignal | null, isOwn = false): Promise<SequenceNumber | null> {
    for (;;) {
      if (signal?.aborted) return null
      const number = this.nextSequence(isOwn)
      if (number !== null) return number
      await (this.timeAsking ?? new Promise(resolve => setTimeout(resolve, sequencePauseMs)))
    }
  }

  get retry(): RetryPolicy {
    return this.options.retry
  }

  /** Takes no more calls; resolves when those that it has are settled. */
  close(): Promise<void> {
    this.isClosing = true
    this.closed ??= (async () => {
      await Promise.all([...this.watches].map(watch => watch.close()))
      if (!this.isIdle)
        await new Promise<void>(resolve => {
          this.onIdle = resolve
        })
      this.nodes.close()
    })()
    return this.closed
  }

  /** Settles all calls now: what was not sent is refused, of writes under way the outcome is unknown. */
  destroy(): Promise<void> {
    this.isDestroyed = true
    const closed = this.close()
    for (const call of [...this.calls]) this.fail(call, cutOff(call))
    for (const call of [...this.activeCalls]) call.destroy()
    return closed
  }

  private get isIdle(): boolean {
    return this.calls.size === 0 && this.activeCalls.size === 0
  }

  // --- Admission ----------------------------------------------------------------------------------------------------

  private refusalOf(
    { command, signal, isLast = false }: Pick<CallSpec, 'command' | 'signal' | 'isLast'>,
    bytes: number,
  ): CallError | null {
    if (isLast ? this.isDestroyed : this.isClosing) return refused(command, 'CLOSED', 'the client is closed')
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
    return overload === null ? null : refused(command, 'QUEUE_FULL', overload)
  }

  /** False: it has to wait. */
  private admit(call: Call): boolean {
    if (this.inFlight >= this.options.inFlightMax) return false
    if (call.access === 'write') {
      call.sequence = this.nextSequence()
      if (call.sequence === null) return false
    }
    call.startedMs = performance.now()
    call.deadlineMs = call.startedMs + call.timeoutMs
    call.isInFlight = true
    this.inFlight++
    this.locate(call)
    this.standInLine(call)
    this.attempt(call)
    return true
  }

  private standInLine(call: Call): void {
    const { place, access, isStale, isOrdered } = call
    if (place === null || isStale) return
    let line = this.lines.get(place)
    if (access === 'read' && !isOrdered && line === undefined) return
    if (line === undefined) {
      line = new Line(place)
      this.lines.set(place, line)
    }
    line.add(call)
    call.line = line
  }

  /** What is settled on the way would come back here: the loop goes on with it, at any depth of the queue. */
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
    call.lane = null
    // Between attempts the map may have come, or changed.
    if (call.generation > 0) this.locate(call)
    const target = this.target(call)
    const link = this.nodes.link(target.address)
    if (call.line?.mayGo(call, !target.isLeader || !link.isReady) === false) {
      this.wait(call, call.deadlineMs)
      return
    }
    call.isUnderWay = true
    call.isToLeader = target.isLeader
    call.address = target.address
    const number = ++call.generation
    call.askedMs = performance.now()
    // What may be sent once is waited for: an election takes longer than one attempt.
    const waitMs = isOnce(call) ? Number.POSITIVE_INFINITY : this.options.retry.attemptMs
    this.wait(call, Math.min(call.deadlineMs, call.askedMs + waitMs))
    const settle: Listener = attempt => this.answered(call, number, link.address, attempt)
    if (link.isReady) this.send(call, link, settle)
    else {
      void link.ready().then(isReady => {
        if (call.isSettled || number !== call.generation) return
        if (isReady) this.send(call, link, settle)
        else {
          link.suspect()
          settle({ ok: false, failure: unreachable(link.address, 'no connection') })
        }
      })
    }
  }

  private locate(call: Call): void {
    const [first] = call.keys
    const place = first === undefined ? null : this.nodes.map.placeOf(first)
    const isOne = call.keys.every(key => key === first || this.nodes.map.placeOf(key) === place)
    call.place = isOne ? place : null
  }

  private target(call: Call): { readonly address: string; readonly isLeader: boolean } {
    const { place, hint } = call
    if (!this.nodes.isRouting) return { address: this.nodes.anyNode(call), isLeader: false }
    if (place !== null && !call.isStale && !call.mustForward) {
      const leader = hint ?? this.nodes.map.leaderOf(place)
      if (leader !== null && !this.nodes.link(leader).isSuspect) return { address: leader, isLeader: true }
      // Without a map one node is as good as another, and its refusal names the leader.
      if (leader === null && !this.nodes.map.isKnown)
        return { address: this.nodes.anyNode(call), isLeader: true }
    }
    return { address: this.nodes.anyNode(call), isLeader: false }
  }

  private send(call: Call, link: NodeLink, settle: Listener): void {
    const request = requestOf(call)
    call.attempts++
    call.isSent = true
    if (!call.isToLeader) {
      const left = Math.max(1, call.deadlineMs - performance.now())
      const end = new AbortController()
      call.cancel = () => end.abort()
      const timeoutMs = Math.max(1, left - Math.min(answerMsMax, left / 10))
      void link.sendAlone(request, timeoutMs, end.signal).then(settle)
    } else if (call.line === null) call.lane = link.sendRead(request, settle)
    else call.lane = link.sendOrdered(call.place!, request, settle)
  }

  private answered(call: Call, number: number, address: string, attempt: Attempt<CommandResponse>): void {
    if (attempt.ok || attempt.failure.isHeard) this.nodes.known(address)?.heard()
    if (call.isSettled) return
    if (attempt.ok) {
      // Also of an attempt that was given up: the sequence is the same, and so is the reply.
      if (call.mustForward && call.place !== null) this.nodes.refreshSoon()
      if (call.isToLeader) call.line?.trust()
      this.settle(call, true)
      call.resolve({ response: attempt.answer, address })
      return
    }
    if (number === call.generation) this.failed(call, address, attempt.failure)
  }

  // --- After a failure ----------------------------------------------------------------------------------------------

  private failed(call: Call, address: string, failure: Failure): void {
    recordFailure(call, call.access, failure)
    call.isSent = false
    // Refused for its session alone, and by one shard: nothing of it was done. It may go once without.
    const goesWithout =
      isOfSession(failure) && call.sequence !== null && call.undecided === null && call.place !== null
    if (goesWithout) {
      call.sequence!.settle()
      call.sequence = null
    } else if (!mayRetry(call, !isOnce(call))) {
      this.giveUp(call)
      return
    }
    const isHint = failure.retry === 'now' && call.place !== null && call.redirects < redirectsMax
    if (call.place !== null) {
      this.nodes.map.forget(call.place, address)
      call.hint = isHint ? this.nodes.map.learn(call.place, failure.leader) : null
      call.mustForward = !isHint
    }
    if (failure.code !== 'NOT_LEADER' || !isHint) this.nodes.refreshSoon()
    call.redirects = isHint ? call.redirects + 1 : 0
    const pauseMs = isHint ? 0 : retryPauseMs(this.options.retry, ++call.tries, failure, call.deadlineMs)
    if (pauseMs === null) {
      this.giveUp(call)
      return
    }
    call.notBeforeMs = performance.now() + pauseMs
    const { line } = call
    if (line === null) {
      call.isUnderWay = false
      this.afterPause(call)
      return
    }
    if (call.isUnderWay) line.cameBack(call)
    call.isUnderWay = false
    this.wait(call, call.deadlineMs)
    this.proceed(line)
  }

  private proceed(line: Line<Call>): void {
    for (const call of line.next()) if (!call.isPausing) this.afterPause(call)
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

  /** Where those before it found their leader, a call that came back looks again. */
  private forgetDetours(calls: readonly Call[]): void {
    for (const call of calls) {
      call.hint = null
      call.mustForward = false
      call.redirects = 0
    }
  }

  private leaveLine(call: Call, isAnswered: boolean): void {
    const { line } = call
    if (line === null) return
    line.remove(call, call.isUnderWay)
    call.isUnderWay = false
    if (line.size > 0) {
      if (isAnswered) this.forgetDetours(line.next())
      this.proceed(line)
      return
    }
    this.lines.delete(line.place)
  }

  /** One timer a call: the end of its attempt, of its pause, or of its time. */
  private wait(call: Call, atMs: number, then: () => void = () => this.timedOut(call)): void {
    if (call.timer !== null) clearTimeout(call.timer)
    // What came while this process was busy is read before anybody says that nothing came.
    const onTime = () =>
      setImmediate(() => {
        if (call.timer === timer && !call.isSettled) then()
      })
    const timer = setTimeout(onTime, Math.max(0, atMs - performance.now()))
    call.timer = timer
  }

  private timedOut(call: Call): void {
    const now = performance.now()
    // The timer rounds: the deadline may be a fraction ahead.
    const isOver = now >= call.deadlineMs - 2
    const address = call.address ?? ''
    if (!call.isUnderWay) {
      const waitedMs = Math.round(now - call.startedMs)
      call.last ??= lateFailure(`waited ${waitedMs} ms behind earlier calls of its shard`)
      this.giveUp(call)
      return
    }
    if (!isOver) {
      const silentSince = now - this.options.retry.attemptMs
      // It is slow, but others before it are answered: sent again it would only be one more.
      if (call.lane !== null && call.lane.heardMs > silentSince) {
        this.wait(call, Math.min(call.deadlineMs, call.lane.heardMs + this.options.retry.attemptMs))
        return
      }
      // What hangs must not hold back what comes later.
      call.lane?.retire()
    }
    if (call.isSent) this.nodes.known(address)?.timedOut(call.askedMs)
    call.cancel?.()
    call.generation++
    const outcome = call.isSent ? 'unknown' : 'refused'
    const retry = isOver ? 'never' : 'later'
    this.failed(call, address, failureOf('DEADLINE', `${address} did not answer`, { outcome, retry }))
  }

  private giveUp(call: Call): void {
    this.fail(call, givenUp(call))
  }

  private fail(call: Call, error: CallError): void {
    if (call.isSettled) return
    call.cancel?.()
    this.settle(call, false)
    call.reject(error)
  }

  private settle(call: Call, isAnswered: boolean): void {
    call.isSettled = true
    if (call.timer !== null) clearTimeout(call.timer)
    call.unlisten?.()
    call.sequence?.settle()
    this.bytes -= call.bytes
    this.calls.delete(call)
    if (call.isInFlight) this.inFlight--
    this.leaveLine(call, isAnswered)
    if (this.queue.length > 0) this.admitMore()
    this.settled()
  }

  private settled(): void {
    if (this.isIdle) this.onIdle?.()
    this.nodes.refreshOld()
  }
}

/** It has no session by which it would be known again. */
function isOnce({ access, sequence }: Call): boolean {
  return access === 'write' && sequence === null
}
