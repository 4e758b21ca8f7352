/**
 * The requests in flight on a streaming call. They start in order or shard by shard (shared/look-ahead.ts), run concurrently, and
 * respond in order. Their number and size are limited until their responses have been sent. At a limit, reading pauses and HTTP/2 flow
 * control slows the client down. The bytes also count toward the connection's limit.
 *
 * The size of a response is unknown when its request starts, and 256 short requests could return 8 MiB each. A running
 * request therefore counts as much as the largest recent response. The first estimate is high, so a stream starts with
 * few requests.
 *
 *   requests in → [ done | running | done | running ] → responses out, from the left, up to the first running one
 */

import { dispose } from '../../base/lib/disposable.ts'
import { requestUs } from '../../base/lib/prices.ts'
import type { ServerCall } from '../../base/net/grpc/server-call.ts'
import type { GrpcStatus } from '../../base/net/grpc/status.ts'
import type { ReplyTurn } from '../../cluster/node/routing/reply-budget.ts'
import type { CallMemory } from '../shared/connections.ts'
import type { Flow } from '../shared/fair-shares.ts'
import { LookAhead, lookAheadLimits } from '../shared/look-ahead.ts'
import type { Pace } from '../shared/pace.ts'

export interface WindowLimits {
  readonly requestsMax: number
  readonly bytesMax: number
  /** The expected size of the first responses. Defaults to `firstResponseBytes`. */
  readonly responseBytes?: number
}

export interface Sized {
  readonly bytes: number
}

/** The default expected size of a response. A window of 8 MiB holds 32 of them. */
export const firstResponseBytes = 256 * 1024
/** The memory that a decoded request holds besides its bytes. It is charged while the request waits. */
const waitingBytes = 512
/** The factor by which each smaller response reduces the expected size. */
const fading = 7 / 8

interface Slot extends ReplyTurn {
  readonly requestBytes: number
  /** The bytes that it currently counts toward the window. */
  bytes: number
  response: Response | null
}

/** An error ends the stream when its turn comes. Earlier requests get their responses, and later ones do not. */
type Response = Buffer | GrpcStatus

export class OrderedWindow<Request extends Sized> {
  private readonly stream: ServerCall<Request>
  private readonly limits: WindowLimits
  private readonly memory: CallMemory
  private readonly pace: Pace
  private readonly flow: Flow | null
  private readonly handle: (request: Request) => Promise<Response> | Response
  private readonly backlog: LookAhead<Request, Slot>
  private readonly looksAhead: boolean
  /** The requests that are running, or whose responses have been written and not sent. */
  private inFlight = 0
  /** Oldest first. The slots before `head` have been sent, and those before `next` have been written. */
  private slots: Slot[] = []
  private head = 0
  private next = 0
  private bytes = 0
  /** The responses that wait for an earlier one. */
  private waitingResponseBytes = 0
  private expectedBytes: number
  private isPaused = false
  /** Set while the node wakes from a pause, and may still find that the call was canceled. */
  private isHeld = false
  /** The size of the requests that wait while clients are held, and are no part of the request budget meanwhile. Otherwise null. */
  private parkedBytes: number | null = null
  private cancelWait: (() => void) | null = null
  private isEnding = false
  private isOver = false
  private endError: GrpcStatus | null = null

  /** `handle` must not reject. It returns an error as a response. With `shardOf`, that response must be a message. */
  constructor(
    stream: ServerCall<Request>,
    limits: WindowLimits,
    memory: CallMemory,
    handle: (request: Request) => Promise<Response> | Response,
    shardOf?: (request: Request) => number | null,
  ) {
    this.stream = stream
    this.limits = limits
    this.memory = memory
    this.pace = memory.newPace(limits.requestsMax)
    this.flow = memory.openFlow(() => this.advance())
    this.handle = handle
    this.looksAhead = shardOf !== undefined
    this.backlog = new LookAhead({
      shardOf: shardOf ?? (() => null),
      newSlot: requestBytes => {
        const slot = { requestBytes, bytes: 0, response: null, heldUpBytes: null, onHeldUp: null }
        this.slots.push(slot)
        return slot
      },
    })
    this.expectedBytes = limits.responseBytes ?? firstResponseBytes
    stream.lifetime = 'work'
    stream.on('data', (request: Request) => this.accept(request))
    stream.once('end', () => {
      this.isEnding = true
      this.flush()
    })
  }

  /** Responds to the requests up to the last one that has started, and then ends the stream, with `error` if one is given. */
  finish(error: GrpcStatus | null = null): void {
    this.isEnding = true
    this.endError ??= error
    this.dropUnpassed()
    this.flush()
  }

  /** Stops writing because the client is gone. */
  abandon(): void {
    this.cancelWait?.()
    this.isOver = true
    this.slots = []
    this.head = 0
    this.next = 0
  }

  private get isDone(): boolean {
    return this.isEnding && this.head === this.slots.length && this.backlog.length === 0
  }

  private dropUnpassed(): void {
    const { length } = this.backlog
    const bytes = this.backlog.dropUnpassed()
    this.memory.add(-bytes - (length - this.backlog.length) * waitingBytes)
    this.memory.addRunning(-bytes)
  }

  private accept(request: Request): void {
    if (this.isEnding || this.isOver) return
    this.memory.handOver()
    this.memory.add(request.bytes + waitingBytes)
    // It counts toward the request budget while it waits, because every stream may have read one large request ahead.
    if (this.parkedBytes === null) this.memory.addRunning(request.bytes)
    else this.parkedBytes += request.bytes
    this.backlog.push(request, request.bytes)
    this.advance()
  }

  /** Starts what may start, and reads on if a further request could start or join a group. */
  private advance(): void {
    const { backlog, memory } = this
    if (this.isOver || this.isHeld) return
    if (backlog.length > 0 && memory.holdIfWaking(this.advanceAfterPause)) {
      this.isHeld = true
      return
    }
    if (backlog.length > 0 && this.waitsForHold()) return
    while (backlog.length > 0 && !this.isOver && this.mayStartNext()) this.startNext()
    this.noteHeldUp()
    const isFull =
      this.slots.length - this.head >= (this.looksAhead ? lookAheadLimits.slotsMax : this.limits.requestsMax)
    const looksAhead = this.looksAhead && backlog.wantsMore && !memory.isCrowded && !memory.isThrottled
    const mayRead = !isFull && (looksAhead || (backlog.length === 0 && this.hasCapacity()))
    if (mayRead !== this.isPaused) return
    this.isPaused = !mayRead
    if (mayRead) this.stream.resume()
    else this.stream.pause()
  }

  private waitsForHold(): boolean {
    const { memory, stream } = this
    const { clientHold } = memory
    if (clientHold === null) return false
    this.isHeld = this.isPaused = true
    stream.pause()
    this.parkedBytes = this.backlog.bytes
    memory.addRunning(-this.parkedBytes)
    this.cancelWait = clientHold.wait(() => {
      memory.addRunning(this.parkedBytes!)
      this.parkedBytes = null
      this.advanceAfterPause()
    })
    return true
  }

  private noteHeldUp(): void {
    const slot = this.slots[this.head]
    if (slot?.response !== null) return
    slot.heldUpBytes = this.waitingResponseBytes
    slot.onHeldUp?.()
  }

  private readonly advanceAfterPause = (): void => {
    this.isHeld = false
    this.advance()
  }

  private mayStartNext(): boolean {
    // The response of a request that passes others waits for theirs, so it must leave them space.
    if (this.bytes >= this.limits.bytesMax / 4 || this.memory.isThrottled) this.backlog.endGroup()
    return this.backlog.isInGroup || this.hasCapacity()
  }

  private startNext(): void {
    const { request, bytes } = this.backlog.next!
    const { costs } = this.memory
    const costMs = Math.max(requestUs(bytes) / 1_000, costs?.expectedMs(0) ?? 0)
    const slot = this.backlog.take(costMs, this.flow?.shareMs)
    this.memory.add(-waitingBytes)
    slot.bytes = Math.max(bytes, this.expectedBytes)
    this.bytes += slot.bytes
    this.inFlight++
    this.memory.markRunning()
    if (this.flow !== null && costs !== null) costs.shareWaitMs = this.flow.started(costMs)
    if (costs !== null && this.looksAhead) costs.turn = slot
    const responded = this.handle(request)
    if (costs !== null) costs.turn = null
    if (responded instanceof Promise)
      void responded.then(response => {
        this.fill(slot, response, costMs)
        this.advance()
      })
    else this.fill(slot, responded, costMs)
  }

  private fill(slot: Slot, response: Response, costMs: number): void {
    const bytes = response instanceof Uint8Array ? response.length : 0
    this.expectedBytes = Math.max(bytes, this.expectedBytes * fading)
    slot.response = response
    this.inFlight--
    this.memory.ended()
    this.flow?.ended(costMs)
    this.pace.ended()
    this.memory.addRunning(-slot.requestBytes)
    this.memory.addResponse(bytes)
    this.waitingResponseBytes += bytes
    this.bytes -= slot.bytes
    slot.bytes = slot.requestBytes + bytes
    this.bytes += slot.bytes
    if (this.slots[this.next] === slot) this.flush()
  }

  private flush(): void {
    if (this.isOver) return
    while (this.next < this.slots.length) {
      const slot = this.slots[this.next]!
      if (slot.response === null) break
      if (!(slot.response instanceof Uint8Array)) {
        this.endError ??= slot.response
        this.isEnding = true
        this.slots.length = this.next
        this.dropUnpassed()
        break
      }
      this.next++
      this.inFlight++
      this.waitingResponseBytes -= slot.response.length
      this.stream.write(slot.response, this.onSent)
    }
    if (this.isDone) this.end()
  }

  private readonly onSent = (): void => {
    if (this.isOver || this.head === this.next) return
    const slot = this.slots[this.head++]!
    this.inFlight--
    this.bytes -= slot.bytes
    this.memory.add(-slot.requestBytes)
    this.memory.addResponse(slot.requestBytes - slot.bytes)
    dispose(slot.response as Buffer)
    // Hundreds of sent slots can stay in the array, and their responses are no longer counted.
    slot.response = null
    // Slots are removed in batches, because a shift per response would move the whole window each time.
    if (this.head === this.slots.length || this.head > this.limits.requestsMax) {
      this.slots.splice(0, this.head)
      this.next -= this.head
      this.head = 0
    }
    this.advance()
    if (this.isDone) this.end()
  }

  private end(): void {
    this.isOver = true
    if (this.endError === null) this.stream.end()
    else this.stream.fail(this.endError)
  }

  private hasCapacity(): boolean {
    const isAwaited = this.backlog.next?.slot != null && this.head === this.next
    // The requests in flight may be waiting for the memory that only this one's response can free.
    if (isAwaited && this.backlog.next!.slot === this.slots[this.head]) return true
    const bytesMax = this.limits.bytesMax * (isAwaited ? lookAheadLimits.passedResponsesFactor : 1)
    // Only a request in flight leads to the next attempt. Without one, the responses that fill the window wait for the next request.
    if (this.inFlight > 0 && (this.memory.isThrottled || this.bytes >= bytesMax)) return false
    return !this.pace.isFull(this.inFlight) && this.flow?.isFull() !== true
  }
}
