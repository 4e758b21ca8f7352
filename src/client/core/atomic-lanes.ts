/**
 * Sends transactions to one node on StreamAtomic calls that stay open, which costs a third of a unary call each. A
 * transaction may wait for a lock, so each lane carries one at a time and none waits behind another.
 */
import { type AtomicRequest, type AtomicResponse, ClusterNodeClient } from '../../gen/clusterpb/cluster.ts'
import { type Attempt, brokenOff, type Failure, inBandFailure, isUnsupported } from './failure.ts'
import { Lane } from './lane.ts'
import type { Wire } from './wire.ts'

/** Further transactions are unary calls. */
const lanesMax = 64

type AtomicLane = Lane<AtomicRequest, AtomicResponse>

/** An error in one operation fails all of them. */
export function failureIn({ responses }: AtomicResponse): Failure | null {
  const failed = responses.find(({ error, code }) => error !== '' || code !== '')
  return failed === undefined ? null : inBandFailure(failed)
}

export class AtomicLanes {
  private readonly address: string
  private readonly all = new Set<AtomicLane>()
  private idle: AtomicLane[] = []
  /** A node of an earlier release has only the unary call. */
  private isSupported = true

  constructor(address: string) {
    this.address = address
  }

  /** Resolves with null if nothing was sent or the node does not know the call. The caller then makes a unary one. */
  send(
    wire: Wire,
    request: AtomicRequest,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<Attempt<AtomicResponse> | null> {
    const lane = this.idle.pop() ?? this.open(wire)
    if (lane === null) return Promise.resolve(null)
    return new Promise(resolve => {
      const end = (attempt: Attempt<AtomicResponse> | null) => {
        clearTimeout(timer)
        signal.removeEventListener('abort', onAbort)
        resolve(attempt)
      }
      const giveUp = (why: string) => {
        end({ ok: false, failure: brokenOff(this.address, why) })
        lane.close()
      }
      const onAbort = () => giveUp('it was aborted')
      const timer = setTimeout(giveUp, timeoutMs, 'no response in time')
      signal.addEventListener('abort', onAbort)
      lane.send({ ...request, timeoutMs: Math.ceil(timeoutMs) }, attempt => {
        if (!lane.isRetired) this.idle.push(lane)
        if (!attempt.ok && isUnsupported(attempt.failure)) this.isSupported = false
        end(!attempt.ok && isUnsupported(attempt.failure) ? null : attempt)
      })
    })
  }

  /** Stops using the lanes, for example because their connection is abandoned. Pending calls may still finish. */
  retire(): void {
    this.isSupported = true
    for (const lane of this.all) lane.retire()
  }

  close(): void {
    for (const lane of this.all) lane.close()
  }

  private open(wire: Wire): AtomicLane | null {
    if (!this.isSupported || this.all.size >= lanesMax) return null
    const lane: AtomicLane = new Lane(
      wire.stub(ClusterNodeClient).streamAtomic(),
      this.address,
      failureIn,
      () => {
        this.idle = this.idle.filter(each => each !== lane)
      },
    )
    wire.openCalls++
    this.all.add(lane)
    lane.onGone = () => {
      wire.ended()
      this.all.delete(lane)
    }
    return lane
  }
}
