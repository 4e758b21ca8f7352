/**
 * Back-pressure on senders, for every protocol. An upload, which is a large request that has not arrived completely, reserves what it
 * has sent and its next read, whatever size it announces. If that does not fit, the rest waits in the socket, or behind HTTP/2 flow
 * control, where it costs nothing and cannot time out.
 *
 *   waiting ◀──▶ reading ──complete──▶ running ──response──▶ released
 *
 * - Uploads and running requests share one limit per node, and a smaller one per connection. Uploads that have started go first, and
 *   connections take turns to start new ones.
 * - A source that holds little needs no reservation, so heartbeats and health checks never wait here.
 * - Uploads can fill a limit while none is complete. One of them, the *finisher*, is then read to its end beyond the limit. A running
 *   request ends without further input, so nothing deadlocks.
 * - The upload of a slow sender moves to a second pool of the same size (slow-uploads.ts), where it can delay only other slow ones.
 * - Other nodes are exempt. What they forward is bounded by their own budgets, and slowing them could form a cycle.
 */
import type { Clock } from '../../base/lib/clock.ts'
import type { ConnectionLimits } from './options.ts'
import { SlowUploads } from './slow-uploads.ts'

export const budgetLimits = {
  /** What a source may hold without a reservation, and how much of a request must arrive to count as progress. */
  smallBytes: 16 * 1024,
  /** One connection gets half of the node's limit, but at most this. More would only add latency. */
  connectionBytesMax: 16 * 1024 * 1024,
  /** The node's limit does not fall below this as the cluster grows. */
  nodeBytesMin: 4 * 1024 * 1024,
  /** A sender is slow once it has been free to send one request for this long. While others wait, the node checks this often. */
  reviewMs: 250,
  /** After this long, it also stops delaying the other requests of its connection, such as a proxy's. */
  shareKeptMs: 1_000,
} as const

const { smallBytes } = budgetLimits

/** The requests of a node or of one connection. */
class Usage {
  runningBytes = 0
  reservedBytes = 0
  finisher: RequestSource | null = null

  fits(source: RequestSource, bytesMax: number): boolean {
    const addedBytes = source.wantedBytes - source.bytes
    return source === this.finisher || this.runningBytes + this.reservedBytes + addedBytes <= bytesMax
  }

  /** `isStuck` is true if the running requests may be waiting for this source's request. */
  admits(source: RequestSource, bytesMax: number, isStuck: boolean): boolean {
    if (this.fits(source, bytesMax)) return true
    return this.finisher === null && this.runningBytes <= (isStuck ? 2 * bytesMax : bytesMax / 2)
  }

  release(source: RequestSource, bytes: number): void {
    this.reservedBytes -= bytes
    if (this.finisher === source) this.finisher = null
  }
}

/** One connection's part of the budget. */
export class Share extends Usage {
  readonly close: (reason: string) => void
  /** The sources that wait to start an upload, oldest first. */
  readonly waiting = new Set<RequestSource>()

  constructor(close: Share['close']) {
    super()
    this.close = close
  }
}

/** Something that receives one request at a time: a socket, an HTTP/2 stream or the body of an HTTP/1.1 request. */
export class RequestSource {
  readonly share: Share
  /** Called when a source that had to wait may read on. */
  onReady: () => void = () => {}
  state: 'idle' | 'waiting' | 'reading' = 'idle'
  /** What it has reserved of the node's limit and of its share. The two are equal until its sender turns out to be slow. */
  bytes = 0
  shareBytes = 0
  /** What had arrived at its latest call of `mayRead`, and that amount with its next read. */
  heldBytes = 0
  wantedBytes = 0
  /** How much of the request had arrived at its latest progress, and when that was. */
  progressBytes = 0
  progressMs = 0
  /**
   * When the upload started, and when its latest wait started. `sinceMs` is moved forward by each wait, because that time is not the
   * sender's fault.
   */
  sinceMs = 0
  waitingSinceMs = 0
  private runningBytes = 0
  private onClosed: (() => void) | null = null
  /** Null if the sender is exempt. */
  private readonly budget: RequestBudget | null

  constructor(budget: RequestBudget | null, share: Share) {
    this.budget = budget
    this.share = share
  }

  get isWaiting(): boolean {
    return this.state === 'waiting'
  }

  /** Whether it may read a request of this size without a reservation. */
  isSmall(bytes: number): boolean {
    return this.runningBytes + bytes <= smallBytes
  }

  /** Whether it may read up to `nextBytes` more of a request of which `heldBytes` have arrived. If not, `onReady` is called later. */
  mayRead(heldBytes: number, nextBytes: number): boolean {
    return this.budget?.reserve(this, heldBytes, nextBytes) ?? true
  }

  /** Like `mayRead`, but waits. Resolves to false if the source is closed first. */
  async reserve(heldBytes: number, nextBytes: number): Promise<boolean> {
    // A source that was already waiting is first granted the amount that it had asked for.
    while (!this.mayRead(heldBytes, nextBytes)) {
      const isReady = await new Promise<boolean>(resolve => {
        this.onReady = () => resolve(true)
        this.onClosed = () => resolve(false)
      })
      if (!isReady || this.state === 'idle') return false
    }
    return true
  }

  /**
   * Resolves once the source's running request may take `bytes` more, which it needs for decoding, or once the source is closed. Meanwhile
   * the request counts as an upload. If it counted as running, it would wait for its own end.
   */
  async expand(bytes: number): Promise<void> {
    const { budget, runningBytes } = this
    if (budget === null) return
    this.addRunning(-runningBytes)
    budget.reopen(this, runningBytes)
    if (!(await this.reserve(runningBytes, bytes)) || this.state === 'idle') return
    this.endRequest()
    this.addRunning(runningBytes + bytes)
  }

  /** The request is complete or abandoned. */
  endRequest(): void {
    if (this.state !== 'idle') this.budget?.cancel(this)
  }

  /** Counts requests that have started or, if `bytes` is negative, ended. */
  addRunning(bytes: number): void {
    const before = this.runningBytes
    const after = before + bytes
    this.runningBytes = after
    // Small requests are not counted, or thousands of long polls would use up the budget.
    if (before > smallBytes || after > smallBytes)
      this.budget?.addRunning(
        this.share,
        (after > smallBytes ? after : 0) - (before > smallBytes ? before : 0),
      )
  }

  close(): void {
    this.endRequest()
    this.addRunning(-this.runningBytes)
    this.onClosed?.()
  }
}

export class RequestBudget {
  /** The number of times that a source had to wait. */
  waits = 0
  private readonly limits: ConnectionLimits
  private readonly clock: Clock
  private readonly nodeCount: () => number
  private readonly node = new Usage()
  private readonly slow = new SlowUploads<RequestSource>()
  private readonly reading = new Set<RequestSource>()
  /** The connections that wait to start an upload, in the order in which they are served. */
  private readonly queue = new Set<Share>()
  /** The uploads that wait to continue, oldest first. They precede the queue, because they already hold memory. */
  private readonly interrupted = new Set<RequestSource>()
  private readonly slowWaiting = new Set<RequestSource>()
  private grantedMs = 0
  private isGrantDue = false
  private isReviewDue = false

  constructor(limits: ConnectionLimits, clock: Clock, nodeCount: () => number) {
    this.limits = limits
    this.clock = clock
    this.nodeCount = nodeCount
  }

  /** All nodes may forward to one leader, so they divide the limit. A node gets at most a third, even in a cluster of one or two nodes. */
  get bytesMax(): number {
    const { requestBytesMax } = this.limits
    const divided = Math.floor(requestBytesMax / Math.max(3, this.nodeCount()))
    return Math.min(requestBytesMax, Math.max(budgetLimits.nodeBytesMin, divided))
  }

  get shareBytesMax(): number {
    return Math.min(budgetLimits.connectionBytesMax, this.bytesMax / 2)
  }

  private get isContended(): boolean {
    return this.queue.size > 0 || this.interrupted.size > 0
  }

  private get hasWaiting(): boolean {
    return this.isContended || this.slowWaiting.size > 0
  }

  /** Whether running requests have expanded, as compressed ones do, to far more than the limits. */
  isExceeded(share: Share): boolean {
    return share.runningBytes > 2 * this.shareBytesMax || this.node.runningBytes > 2 * this.bytesMax
  }

  addRunning(share: Share, bytes: number): void {
    share.runningBytes += bytes
    this.node.runningBytes += bytes
    if (bytes < 0) this.grantSoon()
  }

  reserve(source: RequestSource, heldBytes: number, nextBytes: number): boolean {
    if (source.isWaiting) return false
    const nowMs = this.clock.now()
    if (source.state === 'idle') this.open(source, nowMs)
    // A trickle is not progress.
    if (heldBytes >= source.progressBytes + smallBytes) {
      source.progressBytes = heldBytes
      source.progressMs = nowMs
    }
    source.heldBytes = heldBytes
    source.wantedBytes = Math.max(1, source.bytes, heldBytes + nextBytes)
    this.moveIfSlow(source, nowMs)
    if (this.slow.has(source) ? this.slow.grow(source, heldBytes, this.bytesMax) : this.grantAtOnce(source))
      return true
    this.wait(source, nowMs)
    return false
  }

  /** Makes an upload of a complete request, which already holds `bytes`. */
  reopen(source: RequestSource, bytes: number): void {
    this.open(source, this.clock.now())
    this.setBytes(source, bytes)
  }

  cancel(source: RequestSource): void {
    this.leaveState(source)
    source.state = 'idle'
    this.slow.delete(source)
    this.releaseNode(source)
    this.releaseShare(source)
  }

  private open(source: RequestSource, nowMs: number): void {
    source.state = 'reading'
    source.sinceMs = source.progressMs = nowMs
    source.progressBytes = 0
    this.reading.add(source)
  }

  private wait(source: RequestSource, nowMs: number): void {
    this.reading.delete(source)
    source.state = 'waiting'
    source.waitingSinceMs = nowMs
    if (this.slow.has(source)) {
      this.releaseShare(source)
      this.slowWaiting.add(source)
    } else if (source.bytes > 0) this.interrupted.add(source)
    else {
      source.share.waiting.add(source)
      this.queue.add(source.share)
    }
    this.waits++
    this.grantSoon()
    this.reviewLater()
  }

  private endWait(source: RequestSource): void {
    const nowMs = this.clock.now()
    this.leaveState(source)
    source.state = 'reading'
    source.sinceMs += nowMs - source.waitingSinceMs
    source.progressMs = nowMs
    this.reading.add(source)
  }

  private leaveState(source: RequestSource): void {
    if (this.reading.delete(source) || this.interrupted.delete(source) || this.slowWaiting.delete(source))
      return
    const { share } = source
    share.waiting.delete(source)
    if (share.waiting.size === 0) this.queue.delete(share)
  }

  /** While others wait, only an upload that has started may pass them, and it may not become a finisher. */
  private grantAtOnce(source: RequestSource): boolean {
    const { node, bytesMax, shareBytesMax } = this
    const { share } = source
    if (source.wantedBytes === source.bytes) return true
    // The node's finisher must not wait for its share, whose finisher may be waiting for the node.
    const isAdmitted =
      source === node.finisher ||
      (this.isContended
        ? source.bytes > 0 && share.fits(source, shareBytesMax) && node.fits(source, bytesMax)
        : share.admits(source, shareBytesMax, false) && node.admits(source, bytesMax, false))
    if (isAdmitted) this.grant(source)
    return isAdmitted
  }

  private grant(source: RequestSource): void {
    if (!source.share.fits(source, this.shareBytesMax)) source.share.finisher ??= source
    if (!this.node.fits(source, this.bytesMax)) this.node.finisher = source
    this.setBytes(source, source.wantedBytes)
    this.grantedMs = this.clock.now()
  }

  private setBytes(source: RequestSource, bytes: number): void {
    this.node.reservedBytes += bytes - source.bytes
    source.share.reservedBytes += bytes - source.shareBytes
    source.bytes = source.shareBytes = bytes
  }

  private releaseNode(source: RequestSource): void {
    this.node.release(source, source.bytes)
    source.bytes = 0
    this.grantSoon()
  }

  private releaseShare(source: RequestSource): void {
    source.share.release(source, source.shareBytes)
    source.shareBytes = 0
  }

  /** Returns false if the sender is slow, but the pool of slow uploads is full. */
  private moveIfSlow(source: RequestSource, nowMs: number): boolean {
    const ageMs = nowMs - source.sinceMs
    if (ageMs < budgetLimits.reviewMs) return true
    if (!this.slow.has(source)) {
      if (!this.slow.grow(source, source.heldBytes, this.bytesMax)) return false
      this.releaseNode(source)
    }
    // A slow upload counts toward its connection's share for longer, so that a client that pauses cannot start ever more requests.
    if (ageMs >= budgetLimits.shareKeptMs) this.releaseShare(source)
    return true
  }

  /** Deferred, so that no source is entered from within another, and a complete request counts as running by then. */
  private grantSoon(): void {
    if (this.isGrantDue || !this.hasWaiting) return
    this.isGrantDue = true
    setImmediate(() => {
      this.isGrantDue = false
      const { slow, bytesMax } = this
      const granted = [...this.slowWaiting].filter(source => slow.grow(source, source.heldBytes, bytesMax))
      for (const source of granted) this.endWait(source)
      for (let source = this.grantNext(false); source !== null; source = this.grantNext(false))
        granted.push(source)
      for (const source of granted) source.onReady()
    })
  }

  /** No request passes a request that waits for the node's limit, so a large request is not starved. */
  private grantNext(isStuck: boolean): RequestSource | null {
    const source = this.nextInLine(isStuck)
    if (source === null || !this.node.admits(source, this.bytesMax, isStuck)) return null
    this.endWait(source)
    this.grant(source)
    if (this.queue.delete(source.share)) this.queue.add(source.share)
    return source
  }

  private nextInLine(isStuck: boolean): RequestSource | null {
    const { shareBytesMax } = this
    for (const source of this.interrupted)
      if (source.share.admits(source, shareBytesMax, isStuck)) return source
    for (const share of this.queue) {
      const [oldest] = share.waiting
      if (share.admits(oldest!, shareBytesMax, isStuck)) return oldest!
    }
    return null
  }

  private reviewLater(): void {
    if (this.isReviewDue || !this.hasWaiting) return
    this.isReviewDue = true
    // The sockets are read first, or a pause of this node would make every sender look slow.
    this.clock.after(budgetLimits.reviewMs, () => setImmediate(() => this.review()))
  }

  private review(): void {
    this.isReviewDue = false
    if (!this.hasWaiting) return
    const nowMs = this.clock.now()
    let isSlowPoolFull = this.slowWaiting.size > 0
    for (const source of this.reading) if (!this.moveIfSlow(source, nowMs)) isSlowPoolFull = true
    const { stalledMsMax } = this.limits
    if (isSlowPoolFull)
      for (const { progressMs, share } of this.reading)
        if (progressMs <= nowMs - stalledMsMax)
          share.close(`it stopped for ${stalledMsMax} ms in the middle of a request while others waited`)
    // Running requests can be waiting for a request that has not been read yet, as the members of a Kafka group wait for each other.
    if (this.grantedMs <= nowMs - budgetLimits.reviewMs) this.grantNext(true)?.onReady()
    this.grantSoon()
    this.reviewLater()
  }
}
