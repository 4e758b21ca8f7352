/**
 * Samples the calls of this node's clients while a query of `top` is running. A call is counted when it ends, by the node that
 * its client called, so forwarding does not count it again.
 *
 * Each call is drawn with a probability p and then stands for 1/p calls, which keeps every rate unbiased. p falls as the node gets
 * busier, so the cost per second is bounded. It rises with a call's size and time, so that a few costly calls are not missed.
 */
import { overloaded } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Clock, sleep } from '../../../base/lib/clock.ts'
import { Component } from '../part.ts'
import type { Trace } from '../slow-log/trace.ts'
import { type AccessContext, accessesOf, partitionLabel } from './accesses.ts'
import type { Origin, Sample, SampledCall, TopQuery } from './ports.ts'
import { Tally } from './tally.ts'

/** The most different queries at once. */
const queriesMax = 32
/** A query of 3 s then draws a key with 2% of the calls 300 times. An error of a fifth would be 3.5 standard deviations. */
const drawsPerMs = 5
/** A call of this size is twice as likely to be drawn as an empty one. */
const doublingBytes = 4_096
/** A call that takes this long is also twice as likely to be drawn. */
const doublingUs = 1_000
/** The time of a call that nothing has been charged for, such as PING. */
const callUsMin = 5
/** The probability is adjusted after this many calls. */
const adjustmentCalls = 256

const timeUsOf = (trace: Trace) => Math.max(callUsMin, trace.takeCostUs())

export interface StreamUse {
  readonly partition: number | null
  readonly bytes: number
}

export class Sampler extends Component<AccessContext & { readonly clock: Clock }> {
  /** Callers test this first, so that a call costs nothing more without a viewer. */
  isActive = false
  private readonly running = new Map<string, { readonly tally: Tally; readonly sample: Promise<Sample> }>()
  private probability = 1
  /** The calls since the latest query started, and when that was. */
  private calls = 0
  private sinceMs = 0

  /** Resolves after the query's duration, or earlier with the result of an equal query that is running. Throws OVERLOADED. */
  sample(query: TopQuery): Promise<Sample> {
    const { clock } = this.options
    const id = `${query.by} ${query.sort} ${query.shard} ${query.durationMs}`
    const shared = this.running.get(id)
    if (shared !== undefined) return shared.sample
    if (this.running.size >= queriesMax) throw overloaded('different queries of top', queriesMax)
    const tally = new Tally(query)
    const fromMs = clock.now()
    const sample = sleep(clock, query.durationMs).then(() => {
      this.running.delete(id)
      this.isActive = this.running.size > 0
      // Measures the real duration, because the timer of an overloaded node is late.
      return tally.sample(clock.now() - fromMs)
    })
    this.running.set(id, { tally, sample })
    this.isActive = true
    this.probability = 1
    this.calls = 0
    this.sinceMs = fromMs
    return sample
  }

  /** `name` must be a known command, because an unknown one may be a password. */
  note(
    origin: Origin,
    trace: Trace,
    name: string,
    args: readonly Bytes[],
    database: number,
    replyBytes: number,
  ): void {
    let bytes = replyBytes
    for (const { length } of args) bytes += length
    const timeUs = timeUsOf(trace)
    const weight = this.draw(bytes, timeUs)
    if (weight === 0) return
    const command = name.toUpperCase()
    const { accesses, accessWeight } = accessesOf(this.options, { command, args }, database, trace.shards)
    this.add({
      origin,
      command: command === 'KEY.EXEC' ? 'EXEC' : command,
      bytes,
      timeUs,
      weight,
      accesses,
      accessWeight,
    })
  }

  noteStream(
    origin: Trace,
    command: 'PRODUCE' | 'CONSUME',
    stream: string,
    { partition, bytes }: StreamUse,
  ): void {
    const timeUs = timeUsOf(origin)
    const weight = this.draw(bytes, timeUs)
    if (weight === 0) return
    // A call that has reached no shard may name a partition that does not exist.
    const [shard = null] = origin.shards
    const label = partition === null || shard === null ? null : partitionLabel(stream, partition)
    const accesses = [{ label, shard, isWrite: command === 'PRODUCE' }]
    this.add({ origin, command, bytes, timeUs, weight, accesses, accessWeight: 1 })
  }

  /** Returns the number of calls that this one stands for, or 0 if it is not drawn. */
  private draw(bytes: number, timeUs: number): number {
    const { clock, random } = this.options
    // The 100 ms keep the first burst of a pipeline from looking like an enormous rate.
    if (++this.calls % adjustmentCalls === 0)
      this.probability = (drawsPerMs * (clock.now() - this.sinceMs + 100)) / this.calls
    const probability = this.probability * (1 + bytes / doublingBytes + timeUs / doublingUs)
    if (probability >= 1) return 1
    return random.next() < probability ? 1 / probability : 0
  }

  private add(call: SampledCall): void {
    for (const { tally } of this.running.values()) tally.add(call)
  }
}
