/**
 * The requests in flight on a streaming call. They start in order, run concurrently, and respond in order. Their
 * number and size are limited until their responses have been sent. At a limit, reading pauses and HTTP/2 flow control
 * slows the client down. The bytes also count toward the connection's limit.
 *
 * The size of a response is unknown when its request starts, and 256 short requests could return 8 MiB each. A running
 * request therefore counts as much as the largest recent response. The first estimate is high, so a stream starts with
 * few requests.
 *
 *   requests in → [ done | running | done | running ] → responses out, from the left, up to the first running one
 */

import { dispose } from '../../base/lib/disposable.ts'
import type { ServerCall } from '../../base/net/grpc/server-call.ts'
import type { GrpcStatus } from '../../base/net/grpc/status.ts'
import type { CallMemory } from '../shared/connections.ts'
import { costOfBytes, type Flow } from '../shared/fair-shares.ts'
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
/** The factor by which each smaller response reduces the expected size. */
const fading = 7 / 8

interface Slot {
  readonly requestBytes: number
  readonly costMs: number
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
  /** Oldest first. The slots before `head` have been sent, and those before `next` have been written. */
  private slots: Slot[] = []
  private head = 0
  private next = 0
  private bytes = 0
  private expectedBytes: number
  private isPaused = false
  private isEnding = false
  private isOver = false
  private endError: GrpcStatus | null = null

  /** `handle` is called in request order and must not reject. It returns an error as a response. */
  constructor(
    stream: ServerCall<Request>,
    limits: WindowLimits,
    memory: CallMemory,
    handle: (request: Request) => Promise<Response> | Response,
  ) {
    this.stream = stream
    this.limits = limits
    this.memory = memory
    this.pace = memory.newPace(limits.requestsMax)
    this.flow = memory.openFlow(() => this.resumeIfAble())
    this.handle = handle
    this.expectedBytes = limits.responseBytes ?? firstResponseBytes
    stream.lifetime = 'work'
    stream.on('data', (request: Request) => this.accept(request))
    stream.once('end', () => this.finish())
  }

  get requestsInFlight(): number {
    return this.slots.length - this.head
  }

  /** Starts no further request, responds to those in flight, and then ends the stream, with `error` if one is given. */
  finish(error: GrpcStatus | null = null): void {
    this.isEnding = true
    this.endError ??= error
    this.flush()
  }

  /** Stops writing because the client is gone. */
  abandon(): void {
    this.isOver = true
    this.slots = []
    this.head = 0
    this.next = 0
  }

  private accept(request: Request): void {
    if (this.isEnding || this.isOver) return
    const requestBytes = request.bytes
    const costMs = Math.max(costOfBytes(requestBytes), this.memory.costs?.expectedMs(0) ?? 0)
    const slot: Slot = {
      requestBytes,
      costMs,
      bytes: Math.max(requestBytes, this.expectedBytes),
      response: null,
    }
    this.slots.push(slot)
    this.bytes += slot.bytes
    this.memory.handOver()
    this.memory.add(requestBytes)
    this.memory.addRunning(requestBytes)
    this.memory.markRunning()
    this.flow?.started(costMs)
    const responded = this.handle(request)
    if (responded instanceof Promise) void responded.then(response => this.fill(slot, response))
    else this.fill(slot, responded)
    if (!this.isPaused && !this.hasCapacity()) {
      this.isPaused = true
      this.stream.pause()
    }
  }

  private fill(slot: Slot, response: Response): void {
    const bytes = response instanceof Uint8Array ? response.length : 0
    this.expectedBytes = Math.max(bytes, this.expectedBytes * fading)
    slot.response = response
    this.memory.ended()
    this.flow?.ended(slot.costMs)
    this.memory.addRunning(-slot.requestBytes)
    this.memory.addResponse(bytes)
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
        break
      }
      this.next++
      this.stream.write(slot.response, this.onSent)
    }
    if (this.isEnding && this.requestsInFlight === 0) this.end()
  }

  private readonly onSent = (): void => {
    if (this.isOver || this.head === this.next) return
    const slot = this.slots[this.head++]!
    this.bytes -= slot.bytes
    this.memory.add(-slot.requestBytes)
    this.memory.addResponse(slot.requestBytes - slot.bytes)
    dispose(slot.response as Buffer)
    this.pace.ended()
    // Slots are removed in batches, because a shift per response would move the whole window each time.
    if (this.head === this.slots.length || this.head > this.limits.requestsMax) {
      this.slots.splice(0, this.head)
      this.next -= this.head
      this.head = 0
    }
    this.resumeIfAble()
    if (this.isEnding && this.requestsInFlight === 0) this.end()
  }

  private resumeIfAble(): void {
    if (this.isOver || !this.isPaused || !this.hasCapacity()) return
    this.isPaused = false
    this.stream.resume()
  }

  private end(): void {
    this.isOver = true
    if (this.endError === null) this.stream.end()
    else this.stream.fail(this.endError)
  }

  private hasCapacity(): boolean {
    // Reading resumes when a response has been sent, so an empty window is never throttled.
    if (this.requestsInFlight > 0 && this.memory.isThrottled) return false
    if (this.flow?.isFull() === true) return false
    return !this.pace.isFull(this.requestsInFlight) && this.bytes < this.limits.bytesMax
  }
}
