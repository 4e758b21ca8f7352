/**
 * The connections to one node, and what is known about its health. Ordered calls and reads use separate lanes, because
 * a node runs the reads of one lane and shard sequentially. Slow calls are unary, and long-lived streams use their own
 * connections.
 *
 * A connection that does not respond is abandoned, and the next attempt opens a new one. A NAT, a firewall or a
 * suspended laptop may have dropped it, and TCP takes minutes to notice.
 */
import { type ClientReadableStream, Metadata } from '@grpc/grpc-js'
import {
  type AtomicRequest,
  type AtomicResponse,
  ClusterNodeClient,
  type CommandRequest,
  type CommandResponse,
} from '../../gen/clusterpb/cluster.ts'
import { AtomicLanes, failureIn } from './atomic-lanes.ts'
import { type Attempt, brokenOff, inBandFailure, statusFailure } from './failure.ts'
import { Lane, type Listener } from './lane.ts'
import type { Security } from './tls.ts'
import { type StreamMethod, type Stub, type UnaryMethod, Wire } from './wire.ts'

/** The shard selects the lane. A response waits for all earlier ones on its lane, whatever their shards. */
const orderedLanes = 4
/** Reads rotate through these lanes. */
const readLanes = 4
/** With more retired lanes than this still holding calls, the node is avoided until some of them finish. */
const retiredLanesMax = 8
/** How long an unresponsive node is avoided. The time doubles with each consecutive failure. */
const suspectMs = { min: 1_000, max: 10_000 }
/** A node accepts 1,000 calls per connection. Further calls would wait forever behind the long-lived ones. */
const openCallsMax = 500
/** A connection that has pending requests and stays silent for this long is abandoned. */
const silentMsMin = 1_000

export interface LinkOptions {
  readonly security: Security
  readonly userAgent: string
  readonly retry: { readonly attemptMs: number }
}

const commandFailureIn = (response: CommandResponse) =>
  response.code === '' ? null : inBandFailure(response)

export class NodeLink {
  readonly address: string
  private readonly options: LinkOptions
  private wire: Wire
  /** The connections for long-lived streams. */
  private followed: Wire[] = []
  private ordered: (Lane | null)[] = []
  private reads: (Lane | null)[] = []
  private readonly lanes = new Set<Lane>()
  private readonly atomicLanes: AtomicLanes
  private nextRead = 0
  private suspectMs = suspectMs.min
  /** The time of the last response or successful connect, from `performance.now()`. */
  private lastContactMs = Number.NEGATIVE_INFINITY
  /** The start of the period in which calls have timed out and nothing has been received. */
  private silentSinceMs = Number.POSITIVE_INFINITY
  private suspectUntil = Number.NEGATIVE_INFINITY

  constructor(address: string, options: LinkOptions) {
    this.address = address
    this.options = options
    this.wire = this.dial()
    this.atomicLanes = new AtomicLanes(address)
  }

  get isReady(): boolean {
    return this.wire.isReady
  }

  /** True if the node recently failed to respond or could not be reached. */
  get isSuspect(): boolean {
    return (
      performance.now() < this.suspectUntil || this.lanes.size > retiredLanesMax + readLanes + orderedLanes
    )
  }

  /** Records that the node did not respond or could not be reached. */
  suspect(): void {
    // Calls that fail together count as one failure.
    if (this.isSuspect) return
    this.suspectUntil = performance.now() + this.suspectMs
    this.suspectMs = Math.min(suspectMs.max, 2 * this.suspectMs)
  }

  /**
   * Records that a request sent at `askedMs` timed out. If nothing was received since then, the next call reconnects.
   */
  timedOut(askedMs: number): void {
    this.silentSinceMs = Math.min(this.silentSinceMs, Math.max(askedMs, this.lastContactMs))
    if (performance.now() - this.silentSinceMs < Math.min(silentMsMin, this.options.retry.attemptMs) - 2)
      return
    if (this.isReady) this.redial()
    this.suspect()
  }

  /** Records a response: the node is alive, even if some calls are slow. */
  noteContact(): void {
    this.lastContactMs = performance.now()
    this.silentSinceMs = Number.POSITIVE_INFINITY
    this.suspectMs = suspectMs.min
  }

  /** Returns false if the connection is refused or times out. */
  async ready(): Promise<boolean> {
    if (this.isReady) return true
    const isReady = await this.wire.ready()
    if (isReady) {
      this.lastContactMs = performance.now()
      this.silentSinceMs = Number.POSITIVE_INFINITY
    }
    return isReady
  }

  /** Sends a command in order with all earlier ones that were sent this way to the same shard. */
  sendOrdered(place: number, request: CommandRequest, settle: Listener): Lane {
    return this.sendOn(this.ordered, place % orderedLanes, request, settle)
  }

  sendRead(request: CommandRequest, settle: Listener): Lane {
    return this.sendOn(this.reads, this.nextRead++ % readLanes, request, settle)
  }

  /** Sends a command that may be slow as a unary call. `timeoutMs` is the deadline that the node receives. */
  async sendAlone(
    request: CommandRequest,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<Attempt<CommandResponse>> {
    const attempt = await this.call(ClusterNodeClient, node => node.runCommand, request, timeoutMs, signal)
    return attempt.ok && attempt.response.code !== ''
      ? { ok: false, failure: inBandFailure(attempt.response) }
      : attempt
  }

  async sendAtomic(
    request: AtomicRequest,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<Attempt<AtomicResponse>> {
    const streamed = await this.atomicLanes.send(this.wire, request, timeoutMs, signal)
    if (streamed !== null) return streamed
    const attempt = await this.call(ClusterNodeClient, node => node.atomic, request, timeoutMs, signal)
    const failure = attempt.ok ? failureIn(attempt.response) : null
    return failure === null ? attempt : { ok: false, failure }
  }

  /** Resolves when the call ends, or immediately when it is aborted. */
  call<Service, Request, Response>(
    service: Stub<Service>,
    method: (service: Service) => UnaryMethod<Request, Response>,
    request: Request,
    timeoutMs: number,
    signal: AbortSignal | null = null,
  ): Promise<Attempt<Response>> {
    const { wire, address } = this
    const stub = wire.stub(service)
    return new Promise(resolve => {
      const onAbort = () => {
        resolve({ ok: false, failure: brokenOff(address, 'it was aborted') })
        // Cancel outside the connection's callbacks; see `Lane.cancel`.
        setImmediate(() => call.cancel())
      }
      const options = { deadline: Date.now() + timeoutMs }
      wire.openCalls++
      const call = method(stub).call(stub, request, new Metadata(), options, (error, response) => {
        wire.ended()
        signal?.removeEventListener('abort', onAbort)
        resolve(
          error === null ? { ok: true, response } : { ok: false, failure: statusFailure(error, address) },
        )
      })
      signal?.addEventListener('abort', onAbort, { once: true })
    })
  }

  /** Opens a server-streaming call. */
  open<Service, Request, Response>(
    service: Stub<Service>,
    method: (service: Service) => StreamMethod<Request, Response>,
    request: Request,
  ): ClientReadableStream<Response> {
    let wire = this.followed.find(each => each.openCalls < openCallsMax)
    if (wire === undefined) {
      wire = this.dial()
      this.followed.push(wire)
    }
    const taken = wire
    const stub = taken.stub(service)
    taken.openCalls++
    return method(stub)
      .call(stub, request)
      .once('status', () => taken.ended())
  }

  close(): void {
    for (const lane of [...this.lanes]) lane.close()
    this.lanes.clear()
    this.atomicLanes.close()
    for (const wire of [this.wire, ...this.followed]) wire.close()
  }

  private dial(): Wire {
    return new Wire(this.address, this.options.security, this.options.userAgent)
  }

  /** Opens a new connection. The old ones close when their pending calls have ended. */
  private redial(): void {
    const [wire, ...others] = [this.wire, ...this.followed]
    this.wire = this.dial()
    this.followed = []
    for (const lane of [...this.ordered, ...this.reads]) lane?.retire()
    this.atomicLanes.retire()
    this.ordered = []
    this.reads = []
    for (const each of [wire!, ...others]) each.leave()
  }

  private sendOn(lanes: (Lane | null)[], place: number, request: CommandRequest, settle: Listener): Lane {
    let lane = lanes[place] ?? null
    if (lane === null) {
      lane = this.openLane(ended => {
        if (lanes[place] === ended) lanes[place] = null
      })
      lanes[place] = lane
    }
    lane.send(request, settle)
    return lane
  }

  private openLane(onEnd: (lane: Lane) => void): Lane {
    const { wire } = this
    const lane: Lane = new Lane(
      wire.stub(ClusterNodeClient).streamCommand(),
      this.address,
      commandFailureIn,
      () => onEnd(lane),
    )
    wire.openCalls++
    this.lanes.add(lane)
    lane.onGone = () => {
      wire.ended()
      this.lanes.delete(lane)
    }
    return lane
  }
}
