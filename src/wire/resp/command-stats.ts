/** Counts and times the commands that this node receives from Redis clients, for INFO and LATENCY HISTOGRAM. */

import { hasCode } from '../../base/errors.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import type { Aggregate, RedisValue } from '../../core/commands/redis/value.ts'
import { pagesOfValue } from '../../core/commands/shared/pages.ts'
import { RespError } from './values.ts'

/** Buckets per doubling of the duration, which makes a percentile at most 9% too high. */
const bucketsPerDoubling = 8
/** The last bucket takes everything above 2^31 µs. */
const bucketCount = 31 * bucketsPerDoubling + 1
/** Scripts can invent error codes. Further ones count only toward the total. */
const errorCodesMax = 128

const upperBoundUs = (bucket: number): number => 2 ** (bucket / bucketsPerDoubling)

/** Whether a request was turned away before it ran: by access rules, for its number of arguments, or to another node. */
export function failedBeforeExecution(error: Error): boolean {
  if (error instanceof RespError) return error.message.startsWith('MOVED ')
  return hasCode(error) && ['DENIED', 'UNAUTHENTICATED', 'WRONG_ARITY'].includes(error.code)
}

export class CommandStat {
  calls = 0
  /** The calls that have a duration: all but those that blocked or were queued in a transaction. */
  timedCalls = 0
  /** Calls that returned an error, and requests that never became calls (`failedBeforeExecution`). */
  failures = 0
  rejections = 0
  totalUs = 0
  private readonly buckets = new Float64Array(bucketCount)

  addDuration(us: number): void {
    this.timedCalls++
    this.totalUs += us
    const bucket = us <= 1 ? 0 : Math.min(bucketCount - 1, Math.ceil(Math.log2(us) * bucketsPerDoubling))
    this.buckets[bucket]!++
  }

  percentileUs(percent: number): number {
    let left = Math.ceil((this.timedCalls * percent) / 100)
    return upperBoundUs(
      this.buckets.findIndex(calls => {
        left -= calls
        return left <= 0
      }),
    )
  }

  /** The number of calls up to each power of two at which that number grows. */
  histogram(): (readonly [upToUs: number, calls: number])[] {
    const steps: (readonly [number, number])[] = []
    let sum = 0
    for (const [bucket, calls] of this.buckets.entries()) {
      sum += calls
      if (bucket % bucketsPerDoubling === 0 && sum > (steps.at(-1)?.[1] ?? 0))
        steps.push([upperBoundUs(bucket), sum])
    }
    return steps
  }
}

export class CommandStats {
  /** By name in upper case. Only known commands are added, which limits its size. */
  readonly commands = new Map<string, CommandStat>()
  /** The durations by a name such as `CLIENT|LIST`. Only LATENCY HISTOGRAM shows them, because programs read INFO's fields by name. */
  readonly subcommands = new Map<string, CommandStat>()
  readonly errors = new Map<string, number>()
  errorCount = 0
  /** Keys that GET and MGET found or did not find. */
  hits = 0
  misses = 0
  connections = 0
  /** The node's count of expired keys when these statistics began. */
  expiredBefore = 0

  /** `name` must be a known command. */
  statOf(name: string): CommandStat {
    let stat = this.commands.get(name)
    if (stat === undefined) {
      stat = new CommandStat()
      this.commands.set(name, stat)
    }
    return stat
  }

  subcommandStatOf(fullName: string): CommandStat {
    if (!this.subcommands.has(fullName)) this.subcommands.set(fullName, new CommandStat())
    return this.subcommands.get(fullName)!
  }

  /** Counts the reply to GET or MGET. */
  noteLookup(reply: RedisValue): void {
    if (reply.kind === 'bulk') this.hits++
    else if (reply.kind === 'null') this.misses++
    else if (reply.kind === 'array') for (const item of reply.items) this.noteLookup(item)
  }

  /** Like `noteLookup`, a page at a time. */
  *noteLookups(reply: Aggregate): Pausable<void> {
    for (const page of pagesOfValue(reply)) yield this.noteLookup(page)
  }

  noteError(text: string): void {
    this.errorCount++
    const code = /^[A-Z_]{1,32}(?= |$)/.exec(text)?.[0] ?? 'ERR'
    const count = this.errors.get(code) ?? 0
    if (count > 0 || this.errors.size < errorCodesMax) this.errors.set(code, count + 1)
  }
}
