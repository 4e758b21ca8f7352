/**
 * Back-pressure on senders, for every protocol. A node reads a large request only after it has reserved memory for all of
 * it. Until then the request waits in the socket, or behind HTTP/2 flow control, where it costs nothing and cannot time out.
 *
 *   waiting ──fits──▶ reserved ──complete──▶ running ──response──▶ released
 *                      ▲    │ its sender is too slow, or it is larger than expected
 *                      │    ▼
 *                     suspended
 *
 * - Reserved and running requests share one limit per node, and a smaller one per connection. Connections take turns.
 * - A source that holds little needs no reservation, so heartbeats and health checks never wait here.
 * - Nothing deadlocks: a reserved request can be read to its end, and a running one ends without further input. A request
 *   that exceeds the limit is read alone, and a slow sender loses its reservation to those who wait.
 * - Other nodes are exempt. What they forward is bounded by their own budgets, and slowing them could form a cycle.
 */
import type { Clock } from '../../base/lib/clock.ts'
import type { ConnectionLimits } from './options.ts'

export const budgetLimits = {
  /** What a source may hold without a reservation, and how much of a request must arrive to count as progress. */
  smallBytes: 16 * 1024,
  /** One connection gets half of the node's limit, but at most this. More would only add latency. */
  connectionBytesMax: 16 * 1024 * 1024,
  /** The node's limit does not fall below this as the cluster grows. */
  nodeBytesMin: 4 * 1024 * 1024,
  /** While requests wait, a reservation without progress for this long is suspended. */
  reviewMs: 250,
  /** After this long without progress, it also stops delaying the other requests of its connection, such as a proxy's. */
  shareKeptMs: 1_000,
  /** A request that outgrows a larger reservation than this is then read alone, so that it cannot do so again. */
  retriedBytesMax: 256 * 1024,
} as const

const { smallBytes } = budgetLimits

/** The requests of a node or of one connection. */
class Usage {
  runningBytes = 0
  reservedBytes = 0

  /** A request that does not fit may be the only reserved one, while at most `runningMax` are running. */
  admits(bytes: number, bytesMax: number, runningMax: number): boolean {
    if (this.runningBytes + this.reservedBytes + bytes <= bytesMax) return true
    return this.reservedBytes === 0 && this.runningBytes <= runningMax
  }
}

/** One connection's part of the budget. */
export class Share extends Usage {
  readonly close: (reason: string) => void
  /** Oldest first. */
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
  /** `resuming`: it is suspended, and waits for a new reservation. */
  state: 'idle' | 'waiting' | 'reserved' | 'suspended' | 'resuming' = 'idle'
  /** The size of the reservation that it has or wants. */
  bytes = 0
  /** How much of the request had arrived at its latest progress, and when that was. */
  heldBytes = 0
  progressMs = 0
  private shareBytes = 0
  private runningBytes = 0
  /** Null if the sender is exempt. */
  private readonly budget: RequestBudget | null

  constructor(budget: RequestBudget | null, share: Share) {
    this.budget = budget
    this.share = share
  }

  get isWaiting(): boolean {
    return this.state === 'waiting' || this.state === 'resuming'
  }

  /** Whether it may read a request of this size without a reservation. */
  isSmall(bytes: number): boolean {
    return this.runningBytes + bytes <= smallBytes
  }

  /**
   * Whether it may read more of a request of about `expectedBytes`, of which `heldBytes` have arrived. If not, `onReady` is
   * called later.
   */
  mayRead(heldBytes: number, expectedBytes: number): boolean {
    return this.budget?.reserve(this, heldBytes, expectedBytes) ?? true
  }

  /** Sets what it has reserved in its share. */
  setShareBytes(bytes: number): void {
    this.share.reservedBytes += bytes - this.shareBytes
    this.shareBytes = bytes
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
  }
}

export class RequestBudget {
  /** The number of times that a source had to wait. */
  waits = 0
  private readonly limits: ConnectionLimits
  private readonly clock: Clock
  private readonly nodeCount: () => number
  private readonly node = new Usage()
  /** The connections with waiting sources, in the order in which they are served. */
  private readonly queue = new Set<Share>()
  private readonly reserved = new Set<RequestSource>()
  /** Includes those that are resuming, which go first because they already hold memory. */
  private readonly suspended = new Set<RequestSource>()
  private resuming = 0
  private grantedMs = 0
  private isGrantDue = false
  private isReviewDue = false

  constructor(limits: ConnectionLimits, clock: Clock, nodeCount: () => number) {
    this.limits = limits
    this.clock = clock
    this.nodeCount = nodeCount
  }

  /** All nodes may forward to one leader, so they divide the limit. A smaller cluster gets no more than one of three. */
  get bytesMax(): number {
    const { requestBytesMax } = this.limits
    const divided = Math.floor(requestBytesMax / Math.max(3, this.nodeCount()))
    return Math.min(requestBytesMax, Math.max(budgetLimits.nodeBytesMin, divided))
  }

  get shareBytesMax(): number {
    return Math.min(budgetLimits.connectionBytesMax, this.bytesMax / 2)
  }

  private get isContended(): boolean {
    return this.queue.size > 0 || this.resuming > 0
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

  reserve(source: RequestSource, heldBytes: number, expectedBytes: number): boolean {
    if (source.isWaiting) return false
    if (source.state !== 'idle') {
      // A trickle does not take a reservation from others.
      if (heldBytes < source.heldBytes + smallBytes) return true
      source.heldBytes = heldBytes
      source.progressMs = this.clock.now()
      if (source.state === 'reserved') {
        if (heldBytes <= source.bytes || source.bytes >= this.bytesMax) return true
        if (source.bytes <= budgetLimits.retriedBytesMax) this.cancel(source)
        else {
          this.suspend(source)
          source.bytes = this.bytesMax
        }
      }
    }
    if (source.state === 'suspended') {
      source.state = 'resuming'
      this.resuming++
    } else {
      source.bytes = Math.max(1, heldBytes, expectedBytes)
      source.heldBytes = heldBytes
      if (!this.isContended && this.fitsShare(source, false) && this.fitsNode(source, false)) {
        this.grant(source)
        return true
      }
      source.state = 'waiting'
      source.share.waiting.add(source)
      this.queue.add(source.share)
    }
    this.waits++
    this.grantSoon()
    this.reviewLater()
    return false
  }

  cancel(source: RequestSource): void {
    this.leaveState(source)
    source.state = 'idle'
    source.setShareBytes(0)
    this.grantSoon()
  }

  private leaveState(source: RequestSource): void {
    const { share, state } = source
    if (state === 'reserved') {
      this.reserved.delete(source)
      this.node.reservedBytes -= source.bytes
    } else if (state === 'waiting') {
      share.waiting.delete(source)
      if (share.waiting.size === 0) this.queue.delete(share)
    } else if (state !== 'idle') {
      this.suspended.delete(source)
      if (state === 'resuming') this.resuming--
    }
  }

  private grant(source: RequestSource): void {
    this.leaveState(source)
    source.state = 'reserved'
    source.progressMs = this.grantedMs = this.clock.now()
    this.reserved.add(source)
    this.node.reservedBytes += source.bytes
    source.setShareBytes(source.bytes)
  }

  /** The reservation stays in its share for now, so that a client that pauses does not start ever more requests. */
  private suspend(source: RequestSource): void {
    this.leaveState(source)
    source.state = 'suspended'
    this.suspended.add(source)
  }

  private fitsShare({ share, bytes }: RequestSource, isStuck: boolean): boolean {
    const max = this.shareBytesMax
    return share.admits(bytes, max, isStuck ? 2 * max : max / 2)
  }

  private fitsNode({ state, bytes }: RequestSource, isStuck: boolean): boolean {
    const max = this.bytesMax
    if (state !== 'resuming' && this.suspendedBytes() >= max) return false
    return this.node.admits(bytes, max, isStuck ? 2 * max : max / 2)
  }

  private suspendedBytes(): number {
    let bytes = 0
    for (const { heldBytes } of this.suspended) bytes += heldBytes
    return bytes
  }

  /** Deferred, so that no source is entered from within another, and a complete request counts as running by then. */
  private grantSoon(): void {
    if (this.isGrantDue || !this.isContended) return
    this.isGrantDue = true
    setImmediate(() => {
      this.isGrantDue = false
      const granted: RequestSource[] = []
      for (let source = this.grantNext(false); source !== null; source = this.grantNext(false))
        granted.push(source)
      for (const source of granted) source.onReady()
    })
  }

  /** No request passes one that waits for the node's limit, so a large one is not starved. */
  private grantNext(isStuck: boolean): RequestSource | null {
    const source = this.nextInLine(isStuck)
    if (source === null || !this.fitsNode(source, isStuck)) return null
    this.grant(source)
    if (this.queue.delete(source.share)) this.queue.add(source.share)
    return source
  }

  private nextInLine(isStuck: boolean): RequestSource | null {
    if (this.resuming > 0) for (const source of this.suspended) if (source.state === 'resuming') return source
    for (const { waiting } of this.queue) {
      const [oldest] = waiting
      if (this.fitsShare(oldest!, isStuck)) return oldest!
    }
    return null
  }

  private reviewLater(): void {
    if (this.isReviewDue || !this.isContended) return
    this.isReviewDue = true
    // The sockets are read first, or a pause of this node would make every sender look slow.
    this.clock.after(budgetLimits.reviewMs, () => setImmediate(() => this.review()))
  }

  private review(): void {
    this.isReviewDue = false
    if (!this.isContended) return
    const nowMs = this.clock.now()
    const sinceMs = nowMs - budgetLimits.reviewMs
    for (const source of this.reserved) if (source.progressMs <= sinceMs) this.suspend(source)
    for (const source of this.suspended)
      if (source.progressMs <= nowMs - budgetLimits.shareKeptMs) source.setShareBytes(0)
    const { stalledMsMax } = this.limits
    if (this.suspendedBytes() >= this.bytesMax)
      for (const { state, progressMs, share } of this.suspended)
        if (state === 'suspended' && progressMs <= nowMs - stalledMsMax)
          share.close(`it stopped for ${stalledMsMax} ms in the middle of a request while others waited`)
    // Running requests can wait for one that is unread, as the members of a Kafka group do for each other.
    if (this.grantedMs <= sinceMs) this.grantNext(true)?.onReady()
    this.grantSoon()
    this.reviewLater()
  }
}
