/**
 * Keeps each call that enters a node under one shard count (docs/internals/doubling.md).
 *
 * A call of several steps computes the numbers of its shards once, and may use them much later. Normally a doubling closes this gate
 * while no call is in flight, and the new ones wait here, unrouted. On a node that has missed that, `routedUnder` stays behind until
 * the calls in flight have ended. None of them can reach a shard meanwhile (shard-calls.ts), so they end quickly. They then
 * start again (rerouted-call.ts), ahead of those that have arrived meanwhile.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import type { Call, CallReceiver } from '../ports.ts'
import { type ReroutedCall, restartAll } from './rerouted-call.ts'

type Entrance = 'node' | 'router'

interface Parked {
  readonly start: () => void
  readonly receiver: CallReceiver
  /** Whether its caller has already chosen shards. */
  readonly isRouted: boolean
}

export class CallGate {
  /** The calls in flight that have entered the cluster at this node. */
  calls = 0
  /** Those that have entered before the last `mark`. */
  markedCalls = 0
  private marks = 0
  private readonly doublings: () => number
  private routed = 0
  /** Whether new calls wait at the node's entrance, and whether those that its features send to the router do too. */
  isHolding = false
  isClosed = false
  /** Clients wait at their connections (backup/client-hold.ts), so these have one call per background task or waiting client. */
  private readonly parked: Record<Entrance, Parked[]> = { router: [], node: [] }
  private heldUnder = 0
  /** The calls of a former count that wait to start again. Null except between `catchUp` and `endCatchUp`. */
  returned: ReroutedCall[] | null = null

  constructor(doublings: () => number) {
    this.doublings = doublings
  }

  /** The number of doublings under which the calls in flight were routed. */
  routedUnder(): number {
    if (this.calls === 0) this.routed = this.doublings()
    return this.routed
  }

  /** Whether calls of a former count are in flight. */
  get isBehind(): boolean {
    return this.routedUnder() !== this.doublings()
  }

  /** Whether a caller that plans several calls together must wait for `whenOpen`. */
  get isSwitching(): boolean {
    return this.isClosed || this.returned !== null
  }

  /** Counts a call until the result is passed to `leave`. Throws DOUBLING while those of the former count are still ending. */
  enter(): number {
    if (this.isBehind) throw new RoundhouseError('DOUBLING', {})
    this.calls++
    return this.marks
  }

  leave(marks: number): void {
    this.calls--
    if (marks < this.marks) this.markedCalls--
  }

  mark(): void {
    this.marks++
    this.markedCalls = this.calls
  }

  hold(): void {
    if (!this.isHolding) this.heldUnder = this.doublings()
    this.isHolding = true
  }

  /** Follows `hold`. No call may be in flight, because it might need another one to finish. */
  close(): void {
    this.isClosed = true
  }

  /** Holds new calls, and collects those that fail. Unlike `close`, it lets no call in flight wait for another one. */
  catchUp(): void {
    this.returned = []
    this.hold()
  }

  endCatchUp(): void {
    const returned = this.returned!
    this.returned = null
    this.isClosed = false
    restartAll(returned)
    this.open()
  }

  /** `hasPlan`: the caller runs the call itself, and may have chosen its shards. */
  park(at: Entrance, call: Call, receiver: CallReceiver, start: () => void, hasPlan = false): void {
    const isRouted = hasPlan || call.shard !== null || call.shards !== undefined || call.batch !== undefined
    this.parked[at].push({ start, receiver, isRouted })
  }

  /** Runs a caller of several calls that keeps the numbers of shards between them. It counts as one call, and starts at once if it can. */
  async keepCount<Result>(run: () => Promise<Result>): Promise<Result> {
    if (this.isClosed)
      return await new Promise((resolve, reject) =>
        this.whenOpen(() => this.keepCount(run).then(resolve, reject)),
      )
    const marks = this.enter()
    try {
      return await run()
    } finally {
      this.leave(marks)
    }
  }

  /** The gate must be switching, and `start` must not throw. */
  whenOpen(start: () => void): void {
    this.parked.router.push({ start, receiver: { receive() {} }, isRouted: false })
  }

  /** Starts the calls that have waited, in order. Those at the router have entered the node before the others. */
  open(): void {
    if (this.returned !== null) return
    this.isHolding = this.isClosed = false
    for (const { start, receiver, isRouted } of [
      ...this.parked.router.splice(0),
      ...this.parked.node.splice(0),
    ])
      try {
        if (isRouted && this.heldUnder !== this.doublings()) throw new RoundhouseError('DOUBLING', {})
        start()
      } catch (error) {
        receiver.receive(error as Error)
      }
  }
}
