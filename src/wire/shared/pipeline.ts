/**
 * A connection whose client sends requests without waiting and expects the responses in the same order: RESP and
 * Loggerhead. It owns the socket, so ordering, back-pressure and teardown are the same for both.
 *
 *   socket → input (unparsed) → backlog (parsed, look-ahead.ts) → slots (responses, in order) → socket
 *
 * Input is parsed only as the request budget allows (request-budget.ts), and unparsed input pauses the socket. Everything in
 * these queues also counts toward the hard limit of the connection (connections.ts).
 *
 * A request that has arrived runs even if its client has gone by then (base/net/departure.ts). Only this node drops requests: when it
 * closes the connection, or has kept the client waiting until it gave up (`abandoned`).
 */

import type { Clock } from '../../base/lib/clock.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { prices, requestUs } from '../../base/lib/prices.ts'
import { appended } from '../../base/lib/short-list.ts'
import { type TurnBudget, turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { type Departure, departureOf } from '../../base/net/departure.ts'
import { writeAtOnce } from '../../base/net/socket-write.ts'
import type { ReplyTurn } from '../../cluster/node/routing/reply-budget.ts'
import type { CallMemory, Connection } from './connections.ts'
import type { Flow } from './fair-shares.ts'
import type { Session } from './listener.ts'
import { LookAhead, lookAheadLimits } from './look-ahead.ts'
import { Pace } from './pace.ts'
import type { RequestSource } from './request-budget.ts'
import { joinSmall, type ResponseParts, referencedBytesMin, sizeOf } from './response-parts.ts'
import { sharedBytesMin } from './shared-messages.ts'

export const pipelineLimits = {
  /** Running requests. Beyond it, no further group starts. */
  requestsMax: 1_024,
  /** Responses that are buffered or expected. Beyond it, no further request starts. */
  responseBytesMax: 8 * 1024 * 1024,
  /** The assumed size of a response that returns data, until real ones have been seen. */
  firstResponseBytes: 64 * 1024,
  /** A client that takes no response for this long is assumed to be still sending its pipeline. */
  stalledMs: 200,
  /** A connection that is ending is closed if its client takes no response for this long. */
  lingerMs: 30_000,
} as const

/** What an input chunk costs besides its bytes. */
const chunkOverheadBytes = 128
/** An increment of parsing. Less input is parsed at once, even if the turn's budget is spent. */
const parsedBytesMax = 16 * 1024
/** Starting a smaller request cannot stall the node. */
const largeRequestBytes = 64 * 1024
/** A held client that ends its input sooner than this after its last request has only finished sending. A later one has timed out. */
const givenUpMs = 1_000
const noBytes = Buffer.alloc(0)
/** The factor by which each smaller response reduces the expected size. */
const fading = 7 / 8

/** Which requests may run at the same time. */
export interface ConcurrencyClass {
  /**
   * Requests of one group overlap. Any other request waits until they have finished. An `exclusive` request overlaps with
   * nothing. A `local` one touches only its connection, so it waits only for an exclusive one.
   */
  readonly group: string
  /** The request may also overlap with those of this group, but not with both groups at once. */
  readonly otherGroup?: string
  /** Whether the response can be large. */
  readonly returnsData: boolean
  /** An exclusive request counts toward its client's share only with this, because it may only be waiting, as a blocking pop does. */
  readonly isWork?: boolean
}

export const exclusiveClass: ConcurrencyClass = { group: 'exclusive', returnsData: false }
export const exclusiveWorkClass: ConcurrencyClass = { ...exclusiveClass, isWork: true }
export const localClass: ConcurrencyClass = { group: 'local', returnsData: false }

export interface PipelineProtocol<Request> {
  /** Whether one chunk of input can hold thousands of requests. It is then parsed in parts. */
  readonly isDense?: boolean
  /** Passes each complete request to `Pipeline.enqueue`. Returns the bytes that it holds of an incomplete one. */
  parse(chunk: Buffer): number
  /** Called after the last chunk of a client that has ended its input. */
  parseEnd?(): void
  /** Names the request in the report of a stall. It must contain no user data. */
  nameOf?(request: Request): string
  /** Estimates the request's thread time in milliseconds, without its response (fair-shares.ts). Defaults to `requestUs`. */
  costOf?(request: Request): number
  /** The one shard of a request that may start before earlier requests of other shards, or else null. */
  shardOf?(request: Request): number | null
  /** Called when the request is next in line, possibly more than once. */
  concurrencyOf(request: Request): ConcurrencyClass
  /** Whether the request reads and writes no data, so that it is served while clients are held. */
  passesHold?(request: Request): boolean
  /** Calls `respond` exactly once, at once or later. Never throws. */
  start(request: Request, respond: (response: ResponseParts) => void): void
  /** The client has ended its input, or the connection is ending: a request that waits without limit must return. */
  interrupt?(): void
  /** No response reaches the client any more. Its requests still start, but those that only read may return anything. */
  gone?(): void
  /** Whether the connection stays open for pushed messages after the client has ended its input. */
  isListening?(): boolean
  /** The client has ended its input while this node was paused or held it, so it has probably given up the requests that have not started. */
  abandoned?(): void
  /** The client has taken responses. */
  sent?(): void
  /** A deferred turn has ended (`Pipeline.isDeferred`). */
  resumed?(): void
  /** No further request starts, and nothing more may be pushed. */
  ending?(): void
  closed(): void
}

interface Slot {
  /** Present for a request. */
  readonly turn?: ReplyTurn
  response: ResponseParts | null
  readonly requestBytes: number
  /** Runs once everything up to this slot has been written. */
  readonly onWritten: (() => void) | null
  /** A message that other connections hold too. `response` is the part of it that is not written yet. */
  readonly shared?: Buffer
  /** Its part of `unreadMessageBytes`. */
  readonly messageBytes?: number
}

export class Pipeline<Request> implements Session {
  /** True once the client has ended its input or the connection is ending. */
  isInterrupted = false
  /** The number of reads from the socket and of writes to it. */
  reads = 0
  writes = 0
  /** The pushed messages that wait only for the client to read. Responses are no part of it. */
  unreadMessageBytes = 0
  /** Input has arrived that waits only for the budget of a later turn. */
  isDeferred = false
  private readonly connection: Connection
  private readonly protocol: PipelineProtocol<Request>
  private readonly clock: Clock
  private readonly budget: TurnBudget
  private readonly lingerMs: number
  private readonly departure: Departure
  private readonly memory: CallMemory
  private readonly source: RequestSource
  private readonly input = new Fifo<Buffer>()
  private readonly backlog = new LookAhead<Request, Slot>({
    // A running exclusive request may still change what the next ones mean, as SELECT does.
    shardOf: request => (this.isExclusive ? null : (this.protocol.shardOf?.(request) ?? null)),
    newSlot: requestBytes => {
      const slot = {
        turn: { heldUpBytes: null, onHeldUp: null },
        response: null,
        requestBytes,
        onWritten: null,
      }
      this.slots.push(slot)
      return slot
    },
  })
  private readonly slots = new Fifo<Slot>()
  private incompleteBytes = 0
  /** The groups that all running requests belong to. Meaningless while `running` is 0. */
  private group = ''
  private otherGroup: string | undefined
  private running = 0
  private readonly runningLimit: Pace
  private readonly flow: Flow
  /** Like `expectedBytes`, but 0 at first. */
  private seenBytes = 0
  private runningReads = 0
  /** What the running exclusive request holds of the request budget. */
  private exclusiveBytes = 0
  /** The size of the other running requests, which count toward that budget unless they wait for the client. */
  private overlappingBytes = 0
  private isWaitingForClient = false
  private expectedBytes: number = pipelineLimits.firstResponseBytes
  /** Responses that wait in `slots` for their turn. */
  private waitingBytes = 0
  /** Written to the socket and not yet taken by the operating system. */
  private unsentBytes = 0
  /** `open`: requests start. `ending`: only requests with a slot get a response. `closed`: nothing runs. */
  private state: 'open' | 'ending' | 'closed' = 'open'
  private inputState: 'open' | 'ended' | 'parsed' = 'open'
  private isDraining = false
  private isAdvancing = false
  /** Set while the node wakes from a pause or holds its clients. The socket is read to see whether the client is still there. */
  private isHeld = false
  /** While `isHeld`: when that began or input last arrived, and how long after that the input ended. */
  private quietSinceMs = 0
  private quietMs = 0
  private isFlushDue = false
  /** Set while the rest of a shared message waits for the socket. */
  private isSharedDue = false
  private isBlocked = false
  private isStalled = false
  private cancelStall: (() => void) | null = null
  private cancelLinger: (() => void) | null = null

  constructor(
    connection: Connection,
    protocol: PipelineProtocol<Request>,
    clock: Clock,
    lingerMs: number = pipelineLimits.lingerMs,
  ) {
    this.connection = connection
    this.protocol = protocol
    this.clock = clock
    this.budget = turnBudgetOf(clock)
    this.lingerMs = lingerMs
    this.memory = connection.startCall()
    this.source = this.memory.source
    this.source.onReady = () => this.advance()
    this.flow = connection.openFlow(() => this.advance())
    this.runningLimit = new Pace(clock, pipelineLimits.requestsMax)
    const { socket } = connection
    this.departure = departureOf(socket)
    this.departure.onGone = () => {
      protocol.gone?.()
      this.interrupt()
      this.advance()
    }
    socket.on('data', (chunk: Buffer) => this.received(chunk))
    socket.on('end', () => {
      // The end can be the first event after a pause, while requests from before the pause wait for their turn.
      this.holdIfWaking()
      this.inputState = 'ended'
      if (this.isHeld) this.quietMs = clock.now() - this.quietSinceMs
      this.interrupt()
      this.advance()
    })
    socket.once('close', () => this.closed())
  }

  /** Responses and pushed messages that the client has not taken. */
  get bufferedBytes(): number {
    return this.waitingBytes + this.unsentBytes
  }

  /** Whether responses no longer reach the client. */
  get isGone(): boolean {
    return this.departure.isGone
  }

  /** Whether so much waits only for the client to read it that no further work should start. */
  private get isBackedUp(): boolean {
    return this.unsentBytes >= pipelineLimits.responseBytesMax && this.state !== 'closed'
  }

  /** The group of the running requests. */
  get runningGroup(): string | null {
    return this.running > 0 ? this.group : null
  }

  /** Whether the running request overlaps with no other. */
  get isExclusive(): boolean {
    return this.runningGroup === exclusiveClass.group
  }

  /** Input that has been received and is not yet part of a complete request. */
  get inputBytes(): number {
    let bytes = this.incompleteBytes
    for (const chunk of this.input) bytes += chunk.length
    return bytes
  }

  /** Called by the protocol's parser. `bytes` is the memory that the request holds. */
  enqueue(request: Request, bytes: number): void {
    if (this.state !== 'open') return
    this.connection.spoke()
    this.source.endRequest()
    this.backlog.push(request, bytes)
    this.memory.add(bytes)
  }

  /** Counts memory that a running request has allocated or, if `bytes` is negative, released. */
  charge(bytes: number): void {
    this.memory.add(bytes)
    this.memory.addRunning(bytes)
  }

  /** Passes the result of `encoding` to `respond`, unless the connection closes first. The reply counts as unsent meanwhile. */
  respondInIncrements(
    encoding: Pausable<ResponseParts>,
    bytes: number,
    respond: (response: ResponseParts) => void,
  ): void {
    this.waitingBytes += bytes
    this.memory.addEncoding(bytes)
    void this.budget.run('the encoding of a long reply', this.whileOpen(encoding, bytes, respond))
  }

  private *whileOpen(
    encoding: Pausable<ResponseParts>,
    bytes: number,
    respond: (response: ResponseParts) => void,
  ): Pausable<void> {
    let next = encoding.next()
    for (; next.done !== true && this.state !== 'closed' && !this.isGone; next = encoding.next()) yield
    this.waitingBytes -= bytes
    this.memory.addEncoding(-bytes)
    respond(next.done === true ? next.value : noBytes)
  }

  /** Queues a message that no request asked for, behind the responses of all started requests that are not blocked. */
  push(message: Buffer, countsAsUnread = false): void {
    if (this.state !== 'open') return
    const messageBytes = countsAsUnread ? this.countUnread(message) : 0
    const slot: Slot = { response: null, requestBytes: 0, onWritten: null, messageBytes }
    this.slots.push(slot)
    this.fill(slot, message)
  }

  /** Like `push`, for a message that other connections get too (shared-messages.ts). */
  pushShared(message: Buffer): void {
    if (this.state !== 'open') return
    const messageBytes = this.countUnread(message)
    this.slots.push({ response: message, requestBytes: 0, onWritten: null, shared: message, messageBytes })
    this.waitingBytes += message.length
    this.memory.holdShared(message)
    this.flushSoon()
  }

  /** A message behind a missing response waits for this node. Only the hard limit of the connection bounds those. */
  private countUnread({ length }: Buffer): number {
    if (this.running > 0 && !this.isBlocked) return 0
    this.unreadMessageBytes += length
    return length
  }

  /** Writes what has been pushed now instead of after this tick, so that the write counts toward the caller's increment. */
  flushPushed(): void {
    if (this.isFlushDue) this.flush(true)
  }

  /** Calls `run` once the responses of all started requests that are not blocked have been written, unless it closes. */
  afterResponses(run: () => void): void {
    if (this.state !== 'open') return
    this.slots.push({ response: noBytes, requestBytes: 0, onWritten: run })
    this.flushSoon()
  }

  /**
   * Writes ahead of the responses that are still missing, as an exclusive request does that responds in parts. Resolves when
   * the operating system has the bytes or the connection is closed.
   */
  send(bytes: Buffer): Promise<void> {
    this.flush()
    this.memory.addResponse(bytes.length)
    const sent = new Promise<void>(resolve => this.write(bytes, resolve))
    this.pace()
    this.endIfDone()
    return sent
  }

  /** The running exclusive request only waits from now on, so it leaves the request budget to others. */
  noteWaiting(): void {
    this.memory.addRunning(-this.exclusiveBytes)
    this.exclusiveBytes = 0
  }

  /**
   * Returns `isBackedUp`, for a protocol that then holds its running requests back. They leave the request budget until the client has
   * read, or it could delay the uploads of all others. No further request starts meanwhile.
   */
  waitsForClient(): boolean {
    this.setWaitingForClient(this.isBackedUp)
    return this.isWaitingForClient
  }

  private setWaitingForClient(isWaiting: boolean): void {
    if (isWaiting === this.isWaitingForClient) return
    this.isWaitingForClient = isWaiting
    this.memory.addRunning(isWaiting ? -this.overlappingBytes : this.overlappingBytes)
  }

  private addOverlapping(bytes: number): void {
    this.overlappingBytes += bytes
    if (!this.isWaitingForClient) this.memory.addRunning(bytes)
  }

  /** Set while a request waits without limit. The socket is then read ahead, so that a close is noticed. */
  setBlocked(isBlocked: boolean): void {
    this.isBlocked = isBlocked
    if (isBlocked) this.noteWaiting()
    if (isBlocked && this.slots.length > 1) this.flushSoon()
    this.pace()
  }

  /** Runs the requests that have been read from the socket, and closes. */
  drain(): void {
    if (this.state !== 'open') return
    this.isDraining = true
    this.interrupt()
    this.advance()
  }

  /** Responds to the requests up to the last one that has started, drops all others, and closes. */
  end(): void {
    if (this.state !== 'open') return
    this.state = 'ending'
    this.dropInput()
    this.interrupt()
    this.protocol.ending?.()
    this.flushSoon()
  }

  /** Like `end`, but also drops the requests that later ones have passed, and the responses behind them. */
  abandon(): void {
    this.end()
    this.backlog.endGroup()
    const firstDropped = this.backlog.next?.slot
    while (this.backlog.length > 0) this.backlog.take(0)
    if (firstDropped == null) return
    const slots = [...this.slots]
    this.slots.clear()
    for (const slot of slots.slice(0, slots.indexOf(firstDropped))) this.slots.push(slot)
    this.flushSoon()
  }

  forceClose(): void {
    this.connection.socket.destroy()
    // The socket reports its close a turn later. No request may start until then.
    this.closed()
  }

  private get isOpen(): boolean {
    return this.state !== 'closed' && !this.connection.isForceClosed && !this.connection.socket.destroyed
  }

  /** Whether anything follows the requests that have started. */
  get hasInput(): boolean {
    return this.backlog.length > 0 || this.input.length > 0 || this.inputState === 'ended'
  }

  private received(chunk: Buffer): void {
    // Input is still read, and discarded: closing a socket that has unread input would reset it and lose responses.
    if (this.state !== 'open' || this.isDraining) return
    this.reads++
    if (this.isHeld) this.quietSinceMs = this.clock.now()
    this.flow.noteInput()
    this.input.push(chunk)
    this.memory.add(chunk.length + chunkOverheadBytes)
    this.advance()
  }

  /** Starts every request that may start, and parses more input when none is left. `isDue`: its deferred turn has come. */
  private advance(isDue = false): void {
    if (this.isAdvancing) return
    this.holdIfWaking()
    this.isAdvancing = true
    if (!this.isDeferred && this.hasInput) this.takeInput(isDue)
    this.isAdvancing = false
    this.noteHeldUp()
    this.pace()
    this.endIfDone()
  }

  private noteHeldUp(): void {
    const turn = this.slots.first?.turn
    if (turn === undefined || this.isBackedUp) return
    turn.heldUpBytes = this.waitingBytes
    turn.onHeldUp?.()
  }

  /** Parses and starts requests until one must wait, or until the turn's budget is spent. */
  private takeInput(isDue: boolean): void {
    for (
      let started = 0, mustParse = isDue;
      !this.isHeld && this.hasInput && this.isOpen;
      mustParse = false
    ) {
      const { next, isInGroup } = this.backlog
      if (next === null) {
        // One turn can bring megabytes from a socket, and they need not complete a request.
        if (!mustParse && (this.input.first?.length ?? 0) >= parsedBytesMax && this.budget.isSpent) {
          this.defer()
          return
        }
        if (!this.parseNext()) return
      } else if (this.waitsForHold(next.request)) return
      else if (started > 0 && !isInGroup && this.budget.isSpent) {
        this.defer()
        return
      } else if (!isInGroup && this.parseAhead()) started++
      else if (next.bytes < largeRequestBytes ? this.startNext() : this.startLarge(next.request)) started++
      else return
    }
  }

  /** Takes only the input that has arrived. A large request stays unparsed, and so does the input of a connection that holds much. */
  private parseAhead(): boolean {
    if (this.input.length === 0 || this.incompleteBytes >= lookAheadLimits.requestBytesMax) return false
    return this.backlog.wantsMore && !this.connection.isCrowded && this.parseNext()
  }

  private startLarge(request: Request): boolean {
    const startMs = this.clock.now()
    const hasStarted = this.startNext()
    this.budget.note(this.protocol.nameOf?.(request) ?? 'a request', startMs)
    return hasStarted
  }

  private defer(): void {
    this.isDeferred = true
    this.budget.later('a pipeline', () => {
      this.isDeferred = false
      this.advance(true)
      this.protocol.resumed?.()
    })
  }

  private holdIfWaking(): void {
    const { pauses } = this.connection
    if (this.hasInput && !this.isHeld && pauses?.isWaking === true) pauses.hold(this.suspend(0))
  }

  /** `request` is null for an upload, which must wait in the socket, because no budget bounds the requests that are complete. */
  private waitsForHold(request: Request | null): boolean {
    const { clientHold } = this.connection
    if (clientHold === null || (request !== null && this.protocol.passesHold?.(request) === true))
      return false
    const { socket } = this.connection
    // The holder's own uploads need the reservation, and this client must not be closed as a slow or silent one.
    this.source.endRequest()
    this.connection.spoke()
    const resume = this.suspend(givenUpMs)
    const cancel = clientHold.wait(() => {
      socket.off('close', cancel)
      resume()
    })
    socket.once('close', cancel)
    return true
  }

  /** No request starts until the returned function is called. A client that ends its input after `patienceMs` has given up. */
  private suspend(patienceMs: number): () => void {
    const wasOpen = this.inputState === 'open'
    this.isHeld = true
    this.quietSinceMs = this.clock.now()
    return () => {
      this.isHeld = false
      const hasGivenUp = wasOpen && this.inputState === 'ended' && this.quietMs >= patienceMs
      if (hasGivenUp && this.state === 'open') this.protocol.abandoned?.()
      this.advance()
    }
  }

  private parseNext(): boolean {
    const slotsMax =
      this.protocol.shardOf === undefined ? pipelineLimits.requestsMax : lookAheadLimits.slotsMax
    if (this.state !== 'open' || this.slots.length > slotsMax) return false
    // The end of a running request resumes parsing. A request with a reservation is read to its end, because others wait.
    if (this.running > 0 && this.source.state === 'idle' && this.connection.isThrottled) return false
    const first = this.input.first
    if (first === undefined) {
      if (this.inputState !== 'ended') return false
      this.inputState = 'parsed'
      this.protocol.parseEnd?.()
      return true
    }
    if (!this.mayParse(first)) return false
    const isCut =
      this.protocol.isDense === true &&
      first.length > 2 * parsedBytesMax &&
      this.incompleteBytes < parsedBytesMax
    const chunk = isCut ? first.subarray(0, parsedBytesMax) : first
    if (isCut) this.input.replace(first.subarray(parsedBytesMax))
    else this.input.shift()
    this.memory.add(-chunk.length - (isCut ? 0 : chunkOverheadBytes) - this.incompleteBytes)
    this.incompleteBytes = this.protocol.parse(chunk)
    this.memory.add(this.incompleteBytes)
    // A request that is being skipped holds nothing.
    if (this.incompleteBytes === 0) this.source.endRequest()
    return true
  }

  private mayParse({ length }: Buffer): boolean {
    const { source, incompleteBytes } = this
    // Few enough small requests are running. This is the common case, and it touches nothing that connections share.
    if (source.isSmall(incompleteBytes + length)) return true
    if (this.waitsForHold(null)) return false
    if (source.mayRead(incompleteBytes, length)) return true
    // The deadline for the first request must not close a client that this node holds back.
    this.connection.spoke()
    return false
  }

  private startNext(): boolean {
    const { backlog } = this
    const { responseBytesMax } = pipelineLimits
    const responseBytes = this.bufferedBytes + this.runningReads * this.expectedBytes
    // The response of a request that passes others waits for theirs, so it must leave them space.
    if (responseBytes >= responseBytesMax / 4 || (backlog.isInGroup && this.connection.isThrottled))
      backlog.endGroup()
    const { request, bytes, slot: ownSlot } = backlog.next!
    const { group, otherGroup, returnsData, isWork } = this.protocol.concurrencyOf(request)
    const isLocal = group === localClass.group
    const mayOverlap =
      isLocal || group === this.group || group === this.otherGroup || otherGroup === this.group
    if (this.running > 0 && (this.group === exclusiveClass.group || !mayOverlap)) return false
    if (responseBytes >= responseBytesMax && !this.isAwaited(ownSlot, returnsData ? responseBytes : 0))
      return false
    // The end of a running request starts the next one, so these limits must leave at least one in flight.
    const isLimited = !isLocal && !backlog.isInGroup && this.running > 0
    if (isLimited && (this.runningLimit.isFull(this.running) || this.connection.isNodeFull)) return false
    const isExclusive = group === exclusiveClass.group
    const costMs = isLocal || (isExclusive && isWork !== true) ? 0 : this.costOf(request, bytes, returnsData)
    const behindMs = isExclusive
      ? 0
      : this.input.length > 0
        ? Number.POSITIVE_INFINITY
        : (this.backlog.length - 1) * costMs
    if (costMs > 0 && !backlog.isInGroup && this.flow.isFull(costMs, behindMs)) return false
    const slot = backlog.take(costMs, this.flow.shareMs)
    if (!isLocal) {
      if (this.running === 0 || otherGroup === undefined) {
        this.group = group
        this.otherGroup = otherGroup
      }
      this.running++
    }
    if (returnsData) this.runningReads++
    if (isExclusive) {
      this.memory.addRunning(bytes)
      this.exclusiveBytes = bytes
    } else this.addOverlapping(bytes)
    this.connection.costs.shareWaitMs = costMs > 0 ? this.flow.started(costMs) : 0
    this.connection.costs.turn = slot.turn!
    this.protocol.start(request, response => {
      if (costMs > 0) this.flow.ended(costMs)
      if (isExclusive) this.noteWaiting()
      else this.addOverlapping(-bytes)
      if (!isLocal) {
        this.running--
        this.runningLimit.ended()
      }
      if (returnsData) {
        this.runningReads--
        const responseBytes = sizeOf(response)
        this.expectedBytes = Math.max(responseBytes, this.expectedBytes * fading)
        this.seenBytes += (responseBytes - this.seenBytes) * (1 - fading)
      }
      this.fill(slot, response)
    })
    this.connection.costs.turn = null
    return true
  }

  /** Whether a request must start although the responses exceed their limit, because they cannot be written before its own. */
  private isAwaited(slot: Slot | null, responseBytes: number): boolean {
    const { responseBytesMax } = pipelineLimits
    if (slot === null || this.unsentBytes >= responseBytesMax) return false
    return (
      slot === this.slots.first || responseBytes < lookAheadLimits.passedResponsesFactor * responseBytesMax
    )
  }

  private costOf(request: Request, bytes: number, returnsData: boolean): number {
    const responseMs = returnsData ? (this.seenBytes * prices.messageByte) / 1_000 : 0
    return (
      responseMs +
      (this.protocol.costOf?.(request) ?? this.connection.costs.expectedMs(requestUs(bytes) / 1_000))
    )
  }

  private fill(slot: Slot, response: ResponseParts): void {
    if (this.state === 'closed') return
    slot.response = response
    const bytes = sizeOf(response)
    this.waitingBytes += bytes
    this.memory.addResponse(bytes)
    this.flushSoon()
  }

  /** The responses of one turn leave in one write: a tick runs after all promises that are settled now. */
  private flushSoon(): void {
    if (this.isFlushDue) return
    this.isFlushDue = true
    process.nextTick(this.flushAndAdvance)
  }

  private readonly flushAndAdvance = () => {
    this.isFlushDue = false
    this.flush(true)
    this.advance()
  }

  private flush(mayCallBack = false): void {
    let responses: Buffer[] = []
    let bytes = 0
    let requestBytes = 0
    let messageBytes = 0
    let callbacks: (() => void)[] | null = null
    this.isSharedDue = false
    while (this.slots.first?.response != null || this.passBlocked()) {
      const slot = this.slots.first!
      if (slot.shared !== undefined) {
        const rest = slot.response as Buffer
        if (!this.memory.mayCopyShared) {
          this.isSharedDue = true
          if (this.unsentBytes + bytes > 0) break
          if (rest.length > sharedBytesMin) {
            slot.response = rest.subarray(sharedBytesMin)
            responses = [rest.subarray(0, sharedBytesMin)]
            bytes = sharedBytesMin
            this.memory.addResponse(bytes)
            break
          }
        }
        this.memory.releaseShared(slot.shared)
        this.memory.addResponse(rest.length)
      }
      this.slots.shift()
      if (slot.onWritten !== null) {
        callbacks ??= []
        callbacks.push(slot.onWritten)
      }
      const response = slot.response!
      if (Array.isArray(response)) responses.push(...response)
      else responses = appended(responses, response)
      bytes += sizeOf(response)
      requestBytes += slot.requestBytes
      messageBytes += slot.messageBytes ?? 0
    }
    if (responses.length === 0) return
    this.waitingBytes -= bytes
    this.memory.add(-requestBytes)
    const isAtOnce = mayCallBack && callbacks === null
    const onSent = messageBytes === 0 ? null : this.releaserOf(messageBytes)
    if (responses.length === 1) this.write(responses[0]!, onSent, isAtOnce)
    else if (bytes < referencedBytesMin) this.write(Buffer.concat(responses, bytes), onSent, isAtOnce)
    else this.writeParts(responses, onSent)
    if (callbacks !== null) for (const run of callbacks) run()
  }

  /**
   * Moves a blocked request behind the pushed messages, which must not wait without limit. Returns false if there is
   * nothing to pass it.
   */
  private passBlocked(): boolean {
    if (!this.isBlocked || this.slots.length < 2 || this.group !== exclusiveClass.group) return false
    // No request starts after an exclusive one, but an earlier local one, such as PING, may still lack its response. The
    // blocked request is then not the first slot.
    if ([...this.slots].some(({ response }, index) => index > 0 && response === null)) return false
    this.slots.push(this.slots.shift()!)
    return true
  }

  private releaserOf(messageBytes: number): () => void {
    return () => {
      this.unreadMessageBytes -= messageBytes
    }
  }

  private writeParts(parts: readonly Buffer[], onSent: (() => void) | null): void {
    const { socket } = this.connection
    const joined = joinSmall(parts)
    socket.cork()
    for (const [i, part] of joined.entries()) this.write(part, i === joined.length - 1 ? onSent : null)
    socket.uncork()
  }

  /** The bytes are already charged. With `mayCallBack`, the write may finish before it returns, and the caller must then `advance`. */
  private write(bytes: Buffer, onSent: (() => void) | null, mayCallBack = false): void {
    const { socket, isForceClosed } = this.connection
    // A socket that is closed by force stays writable for a turn, and TLS would copy the bytes.
    if (bytes.length === 0 || !socket.writable || isForceClosed) {
      this.memory.addResponse(-bytes.length)
      onSent?.()
      return
    }
    this.writes++
    this.unsentBytes += bytes.length
    const takenLater = () => {
      this.taken(bytes, onSent)
      this.advance()
    }
    if (!mayCallBack) socket.write(bytes, takenLater)
    else if (writeAtOnce(socket, bytes, takenLater)) this.taken(bytes, onSent)
  }

  private taken({ length }: Buffer, onSent: (() => void) | null): void {
    this.unsentBytes -= length
    this.memory.addResponse(-length)
    this.cancelTimers()
    this.isStalled = false
    if (this.isSharedDue) this.flushSoon()
    if (!this.isBackedUp) this.setWaitingForClient(false)
    this.protocol.sent?.()
    onSent?.()
  }

  /**
   * Input that cannot be parsed yet pauses the socket, which slows the client down. But a blocking client sends its whole
   * pipeline before it reads anything, and pausing it would deadlock. So once it has stalled, its input is buffered, unless
   * that waits for the request budget, which needs nothing from the client.
   */
  private pace(): void {
    if (this.state === 'closed') return
    const { socket } = this.connection
    const isBuffering =
      (this.isStalled && !this.source.isWaiting && !this.isHeld) ||
      ((this.isBlocked || this.isHeld) && !this.connection.isCrowded)
    if (this.input.length === 0 || isBuffering) {
      if (socket.isPaused()) socket.resume()
      return
    }
    socket.pause()
    if (this.unsentBytes === 0) return
    this.cancelStall ??= this.clock.after(pipelineLimits.stalledMs, () => {
      this.isStalled = true
      this.pace()
    })
  }

  private endIfDone(): void {
    if (this.state === 'closed' || !this.isInterrupted) return
    if (this.isDraining && this.backlog.length + this.input.length === 0) this.end()
    const { socket } = this.connection
    const hasStartedAll =
      this.state === 'ending' || (this.inputState === 'parsed' && this.backlog.length === 0)
    const isListening = this.state === 'open' && this.protocol.isListening?.() === true
    const isDone = hasStartedAll && this.slots.length === 0
    if (isDone && this.isGone) {
      this.forceClose()
      return
    }
    if (isDone && !isListening && socket.writable) socket.end()
    // The client neither reads what is left nor closes its side.
    if (this.unsentBytes > 0 || !socket.writable)
      this.cancelLinger ??= this.clock.after(this.lingerMs, () => this.forceClose())
  }

  private interrupt(): void {
    this.isInterrupted = true
    this.protocol.interrupt?.()
  }

  private dropInput(): void {
    this.source.endRequest()
    for (const chunk of this.input) this.memory.add(-chunk.length - chunkOverheadBytes)
    this.memory.add(-this.backlog.dropUnpassed())
    this.input.clear()
  }

  private cancelTimers(): void {
    this.cancelStall?.()
    this.cancelLinger?.()
    this.cancelStall = null
    this.cancelLinger = null
  }

  private closed(): void {
    if (this.state === 'closed') return
    this.state = 'closed'
    this.dropInput()
    this.slots.clear()
    this.cancelTimers()
    this.memory.close()
    this.interrupt()
    this.protocol.closed()
  }
}
