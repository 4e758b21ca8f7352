import { RoundhouseError } from '../../errors.ts'
import { BusyMap } from '../../lib/busy-map.ts'
import type { Clock } from '../../lib/clock.ts'
import type { CallResult } from '../ports.ts'

export interface ForwardedCallsOptions {
  readonly clock: Clock
  /** The node that leads the shard as far as is known, this one too. */
  readonly leaderOf: (shard: number) => string | null
  readonly leaderTerm: (shard: number) => number
  /** Whether no node that could answer for the shard is reached from here. */
  readonly isCutOff: (shard: number) => boolean
}

/** A call that another node has not answered yet, and that may be sent again. */
interface ForwardedCall {
  readonly node: string
  /** The node that seemed to lead when it was sent. */
  readonly likeliest: string | null
  readonly leaderTerm: number
  readonly sentMs: number
  readonly giveUp: () => void
}

/** Given to an answer that is on its way when leaders change. */
const answerMsMax = 300

/**
 * A leader that is cut off answers nobody, while the others have elected another. A call that can be repeated does not
 * wait for its deadline then: it fails, and goes to the new leader.
 */
export class ForwardedCalls {
  private readonly options: ForwardedCallsOptions
  private readonly byShard = new Map<number, BusyMap<number, ForwardedCall>>()
  private lastId = 0

  constructor(options: ForwardedCallsOptions) {
    this.options = options
  }

  /** The answer, or a failure once there is no point in waiting for it. */
  waitFor(
    answer: Promise<CallResult>,
    shard: number,
    node: string,
    likeliest: string | null,
  ): Promise<CallResult> {
    return new Promise((resolve, reject) => {
      const id = ++this.lastId
      const forget = () => waiting.delete(id)
      const giveUp = () => {
        forget()
        const why = `${node} does not answer, and does not lead shard ${shard} any more`
        reject(new RoundhouseError('OUTCOME_UNKNOWN', { why }))
      }
      const leaderTerm = this.options.leaderTerm(shard)
      const each: ForwardedCall = { node, likeliest, leaderTerm, sentMs: this.options.clock.now(), giveUp }
      const waiting = this.byShard.get(shard) ?? new BusyMap()
      this.byShard.set(shard, waiting)
      waiting.set(id, each)
      answer.then(forget, forget)
      answer.then(resolve, reject)
    })
  }

  /** To be called every few ticks. */
  review(): void {
    const beforeMs = this.options.clock.now() - answerMsMax
    for (const [shard, waiting] of this.byShard) {
      if (waiting.size === 0) continue
      const leader = this.options.leaderOf(shard)
      const isCutOff = this.options.isCutOff(shard)
      const term = this.options.leaderTerm(shard)
      for (const { node, likeliest, leaderTerm, sentMs, giveUp } of waiting.values()) {
        // One that was only guessed when the call was sent may have been elected since.
        const isElsewhere = leader !== node && (leader !== likeliest || term > leaderTerm)
        if (sentMs <= beforeMs && (isElsewhere || isCutOff)) giveUp()
      }
    }
  }
}
