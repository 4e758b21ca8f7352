/**
 * Keeps each call that enters a node under one shard count (docs/internals/doubling.md).
 *
 * A call of several steps computes the numbers of its shards once, and may use them much later. Normally a doubling closes this gate
 * while no call is in flight, and the new ones wait here, unrouted. On a node that has missed that, `routedUnder` stays behind until
 * the calls in flight have ended. None of them can reach a shard meanwhile (shard-calls.ts), so they end quickly.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import type { Call, CallReceiver } from '../ports.ts'

interface Parked {
  readonly start: () => void
  readonly receiver: CallReceiver
  /** Whether its caller has already chosen shards. */
  readonly isRouted: boolean
}

export class CallGate {
  /** The calls in flight that have entered the cluster at this node. */
  calls = 0
  private readonly doublings: () => number
  private routed = 0
  /** Null while the gate is open. Its callers are background tasks and waiting clients with one call each, so it stays short. */
  private parked: Parked[] | null = null
  private closedUnder = 0

  constructor(doublings: () => number) {
    this.doublings = doublings
  }

  /** The number of doublings under which the calls in flight were routed. */
  routedUnder(): number {
    if (this.calls === 0) this.routed = this.doublings()
    return this.routed
  }

  get isClosed(): boolean {
    return this.parked !== null
  }

  /** Throws DOUBLING while the calls of the former count are still ending. */
  check(): void {
    if (this.routedUnder() !== this.doublings()) throw new RoundhouseError('DOUBLING', {})
  }

  /** Counts a call until `leave`. */
  enter(): void {
    this.check()
    this.calls++
  }

  /** Counts a call that holds its position in a shard between the router's calls, as a script does. It must have passed `check`. */
  during<Result>(running: Promise<Result> | null): Promise<Result> | null {
    if (running === null) return null
    this.calls++
    return running.finally(() => this.leave())
  }

  leave(): void {
    this.calls--
  }

  /** No call may be in flight, because it might need another one to finish. */
  close(): void {
    if (this.parked === null) this.closedUnder = this.doublings()
    this.parked ??= []
  }

  park({ shard, shards, batch }: Call, receiver: CallReceiver, hasPlan: boolean, start: () => void): void {
    const isRouted = hasPlan || shard !== null || shards !== undefined || batch !== undefined
    this.parked!.push({ start, receiver, isRouted })
  }

  /** Runs a caller of several calls that keeps the numbers of shards between them. It counts as one call, and starts at once if it can. */
  async keepCount<Result>(run: () => Promise<Result>): Promise<Result> {
    if (this.isClosed)
      return await new Promise((resolve, reject) =>
        this.whenOpen(() => this.keepCount(run).then(resolve, reject)),
      )
    this.enter()
    try {
      return await run()
    } finally {
      this.leave()
    }
  }

  /** The gate must be closed, and `start` must not throw. */
  whenOpen(start: () => void): void {
    this.parked!.push({ start, receiver: { receive() {} }, isRouted: false })
  }

  /** Starts the calls that have waited, in order. */
  open(): void {
    const parked = this.parked ?? []
    this.parked = null
    for (const { start, receiver, isRouted } of parked)
      try {
        if (isRouted && this.closedUnder !== this.doublings()) throw new RoundhouseError('DOUBLING', {})
        start()
      } catch (error) {
        receiver.receive(error as Error)
      }
  }
}
