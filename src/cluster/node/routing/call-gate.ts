/**
 * Keeps each call that enters a node under one shard count (docs/internals/doubling.md).
 *
 * A call of several steps computes the numbers of its shards once, and may use them much later. Normally a doubling closes this gate while
 * no call is in flight, and new calls wait here before they are routed. If a node has missed the hold, `routedUnder` keeps the old epoch
 * until the calls in flight have ended. None of them can reach a shard meanwhile (shard-calls.ts), so they end quickly. They then start
 * again (rerouted-call.ts), ahead of the calls that have arrived meanwhile.
 */

import type { Sharding } from '../../../base/api/slot.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { Call, CallReceiver } from '../ports.ts'
import { type Cause, Pause } from './pause.ts'
import { type ReroutedCall, restartAll } from './rerouted-call.ts'

export class CallGate {
  /** The scopes of pause.ts. Clients wait at `requests`, so `calls` and `routes` hold one call per background task or waiting client. */
  readonly requests: Pause
  readonly calls: Pause
  readonly routes: Pause
  readonly replies: Pause
  /** The calls in flight that have entered the cluster at this node. */
  inFlight = 0
  /** The calls in flight that entered before the last `mark`. */
  markedCalls = 0
  /** The calls of a node are numbered in the order in which they first started. */
  lastNumber = 0
  private markedNumber = 0
  private readonly sharding: () => Sharding
  private routed = 0
  private heldUnder = 0
  /** The calls of a former count that wait to start again. Null except between `catchUp` and `endCatchUp`. */
  returned: ReroutedCall[] | null = null

  constructor(clock: Clock, sharding: () => Sharding) {
    this.sharding = sharding
    this.requests = new Pause(clock)
    this.calls = new Pause(clock)
    this.routes = new Pause(clock)
    this.replies = new Pause(clock)
  }

  /** The shard epoch under which the calls in flight were routed. */
  routedUnder(): number {
    if (this.inFlight === 0) this.routed = this.sharding().shardEpoch
    return this.routed
  }

  /** Whether calls of a former count are in flight. */
  get isBehind(): boolean {
    return this.routedUnder() !== this.sharding().shardEpoch
  }

  /** Whether the router starts no call. In a catch-up, only callers that plan several calls together wait at `routes`. */
  get isClosed(): boolean {
    return this.routes.has('doubling')
  }

  /** Counts a call until its number is passed to `leave`. Throws DOUBLING while those of the former count are still ending. */
  enter(): number {
    if (this.isBehind) throw new RoundhouseError('DOUBLING', {})
    this.inFlight++
    return ++this.lastNumber
  }

  leave(number: number): void {
    this.inFlight--
    if (number <= this.markedNumber) this.markedCalls--
  }

  mark(): void {
    this.markedNumber = this.lastNumber
    this.markedCalls = this.inFlight
  }

  /** Makes new requests and calls wait until `open`. */
  hold(cause: Cause): void {
    if (!this.calls.isOn) this.heldUnder = this.sharding().shardEpoch
    this.requests.start(cause)
    this.calls.start(cause)
  }

  /** Called after `hold`. No call may be in flight, because such a call might need a further call to finish. */
  close(): void {
    this.routes.start('doubling')
  }

  /** Starts the work that has waited, in order. The innermost scope goes first, because its calls entered the node earliest. */
  open(cause: Cause): void {
    for (const pause of [this.routes, this.calls, this.requests]) pause.end(cause)
  }

  /** Holds new calls, and collects those that fail. Unlike `close`, it lets no call in flight wait for another one. */
  catchUp(): void {
    this.returned = []
    this.hold('catch-up')
    this.routes.start('catch-up')
  }

  endCatchUp(): void {
    const returned = this.returned!
    this.returned = null
    restartAll(returned)
    this.open('catch-up')
  }

  /** Makes the call wait at a pause. `hasPlan` means that the caller runs the call itself, and may have chosen its shards. */
  park(at: Pause, call: Call, receiver: CallReceiver, start: () => void, hasPlan = false): void {
    const isRouted = hasPlan || call.shard !== null || call.shards !== undefined || call.batch !== undefined
    at.wait(() => {
      try {
        if (isRouted && this.heldUnder !== this.sharding().shardEpoch)
          throw new RoundhouseError('DOUBLING', {})
        start()
      } catch (error) {
        receiver.receive(error as Error)
      }
    })
  }

  /** Runs work that keeps the numbers of shards across several calls. The work counts as one call, and starts at once if it can. */
  async keepCount<Result>(run: () => Promise<Result>): Promise<Result> {
    // The work must start synchronously within `open`, as the later calls at the other scopes do, or they would overtake it.
    if (this.isClosed)
      return await new Promise((resolve, reject) => {
        this.routes.wait(() => void this.keepCount(run).then(resolve, reject))
      })
    const number = this.enter()
    try {
      return await run()
    } finally {
      this.leave(number)
    }
  }
}
