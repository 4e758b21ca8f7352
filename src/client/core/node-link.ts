/**
 * The way to one node: lanes for what must keep its order, lanes for reads (a node runs the reads of one lane and shard one
 * after another), single calls for what may take long, and calls that stay open on connections of their own. Also what is
 * known of the node's health.
 *
 * A connection that did not answer is given up, and the next attempt dials anew: a NAT, a firewall or a sleeping laptop may
 * have forgotten it, and TCP takes minutes to find out.
 */
import { type ClientReadableStream, Metadata } from '@grpc/grpc-js'
import { ClusterNodeClient, type CommandRequest, type CommandResponse } from '../../gen/clusterpb/cluster.ts'
import { type Attempt, brokenOff, inBandFailure, statusFailure } from './failure.ts'
import { Lane, type Listener } from './lane.ts'
import type { Security } from './tls.ts'
import { type StreamMethod, type Stub, type UnaryMethod, Wire } from './wire.ts'

/** By shard: an answer waits for those before it on its lane, whatever their shards. */
const orderedLanes = 4
/** In turn. */
const readLanes = 4
/** Lanes that were left and still have calls: beyond it the node gets none until some are answered or given up. */
const retiredLanesMax = 8
/** A node that did not answer in time is asked again after this, doubled each time in a row; others before. */
const suspectMs = { min: 1_000, max: 10_000 }
/** Of one connection, on which a node takes 1,000 calls: more would wait behind them, for ever. */
const openCallsMax = 500
/** A connection on which nothing came for so long, though something was asked, is given up. */
const silentMsMin = 1_000

export interface LinkOptions {
  readonly security: Security
  readonly userAgent: string
  readonly retry: { readonly attemptMs: number }
}

export class NodeLink {
  readonly address: string
  private readonly options: LinkOptions
  private wire: Wire
  /** For calls that stay open. */
  private followed: Wire[] = []
  private ordered: (Lane | null)[] = []
  private reads: (Lane | null)[] = []
  private readonly lanes = new Set<Lane>()
  private nextRead = 0
  private suspectMs = suspectMs.min
  /** When it last answered, a call or a dial, of performance.now(). */
  private heardMs = Number.NEGATIVE_INFINITY
  /** Since when all that ran out of time went unanswered. */
  private silentSinceMs = Number.POSITIVE_INFINITY
  private suspectUntil = Number.NEGATIVE_INFINITY

  constructor(address: string, options: LinkOptions) {
    this.address = address
    this.options = options
    this.wire = this.dial()
  }

  get isReady(): boolean {
    return this.wire.isReady
  }

  /** It failed to answer or to be reached a moment ago. */
  get isSuspect(): boolean {
    return (
      performance.now() < this.suspectUntil || this.lanes.size > retiredLanesMax + readLanes + orderedLanes
    )
  }

  /** It did not answer, or can't be reached. */
  suspect(): void {
    // Calls that fail together are one failure.
    if (this.isSuspect) return
    this.suspectUntil = performance.now() + this.suspectMs
    this.suspectMs = Math.min(suspectMs.max, 2 * this.suspectMs)
  }

  /** What it was asked at `askedMs` ran out of time. Where nothing else was answered since, the next call dials anew. */
  timedOut(askedMs: number): void {
    this.silentSinceMs = Math.min(this.silentSinceMs, Math.max(askedMs, this.heardMs))
    if (performance.now() - this.silentSinceMs < Math.min(silentMsMin, this.options.retry.attemptMs) - 2)
      return
    if (this.isReady) this.redial()
    this.suspect()
  }

  /** It answered: whatever is slow, the node is there. */
  heard(): void {
    this.heardMs = performance.now()
    this.silentSinceMs = Number.POSITIVE_INFINITY
    this.suspectMs = suspectMs.min
  }

  /** False: nobody listens there, or does not answer. */
  async ready(): Promise<boolean> {
    if (this.isReady) return true
    const isReady = await this.wire.ready()
    if (isReady) {
      this.heardMs = performance.now()
      this.silentSinceMs = Number.POSITIVE_INFINITY
    }
    return isReady
  }

  /** In order with all that were sent this way before for the same place. */
  sendOrdered(place: number, request: CommandRequest, settle: Listener): Lane {
    return this.sendOn(this.ordered, place % orderedLanes, request, settle)
  }

  sendRead(request: CommandRequest, settle: Listener): Lane {
    return this.sendOn(this.reads, this.nextRead++ % readLanes, request, settle)
  }

  /** A command that may take long. `timeoutMs`: the timeout that the node gets. */
  async sendAlone(
    request: CommandRequest,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<Attempt<CommandResponse>> {
    const attempt = await this.call(ClusterNodeClient, node => node.runCommand, request, timeoutMs, signal)
    return attempt.ok && attempt.answer.code !== ''
      ? { ok: false, failure: inBandFailure(attempt.answer) }
      : attempt
  }

  /** Resolves when it is over, or at once when it is aborted. */
  call<Service, Request, Answer>(
    service: Stub<Service>,
    method: (service: Service) => UnaryMethod<Request, Answer>,
    request: Request,
    timeoutMs: number,
    signal: AbortSignal | null = null,
  ): Promise<Attempt<Answer>> {
    const { wire, address } = this
    const stub = wire.stub(service)
    return new Promise(resolve => {
      const onAbort = () => {
        resolve({ ok: false, failure: brokenOff(address, 'it was aborted') })
        // Never from within a callback of the connection, see Lane.
        setImmediate(() => call.cancel())
      }
      const options = { deadline: Date.now() + timeoutMs }
      wire.openCalls++
      const call = method(stub).call(stub, request, new Metadata(), options, (error, answer) => {
        wire.ended()
        signal?.removeEventListener('abort', onAbort)
        resolve(error === null ? { ok: true, answer } : { ok: false, failure: statusFailure(error, address) })
      })
      signal?.addEventListener('abort', onAbort, { once: true })
    })
  }

  /** A call that brings messages until it is ended. */
  open<Service, Request, Answer>(
    service: Stub<Service>,
    method: (service: Service) => StreamMethod<Request, Answer>,
    request: Request,
  ): ClientReadableStream<Answer> {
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
    for (const wire of [this.wire, ...this.followed]) wire.close()
  }

  private dial(): Wire {
    return new Wire(this.address, this.options.security, this.options.userAgent)
  }

  /** What is under way may still be answered, and then its connection goes. */
  private redial(): void {
    const [wire, ...others] = [this.wire, ...this.followed]
    this.wire = this.dial()
    this.followed = []
    for (const lane of [...this.ordered, ...this.reads]) lane?.retire()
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
    const lane: Lane = new Lane(wire.stub(ClusterNodeClient).streamCommand(), this.address, () => onEnd(lane))
    wire.openCalls++
    this.lanes.add(lane)
    lane.onGone = () => {
      wire.ended()
      this.lanes.delete(lane)
    }
    return lane
  }
}
