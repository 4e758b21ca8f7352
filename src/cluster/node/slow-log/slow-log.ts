/**
 * The latest slow calls of this node's clients, in memory. A call is logged by the node that its client called. A leader that
 * serves it for that node adds a report to its response. The same hooks pass every client's call to the sampler of `top`, and its cost
 * to its connection.
 */
import { partsOf } from '../../../base/api/slow-calls.ts'
import { hasCode } from '../../../base/errors.ts'
import { type Outcome, withReport } from '../../../core/commands/machine/call-codec.ts'
import { type Delays, floorMsMax, type Span, spanOf } from '../../shard/loop/delays.ts'
import { Component } from '../part.ts'
import type { Call } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import { replyBytes } from '../top/reply-bytes.ts'
import type { Sampler, StreamUse } from '../top/sampler.ts'
import { causeFacts } from './causes.ts'
import type { SlowCall, Subject } from './ports.ts'
import { streamSubject, subjectOf } from './subject.ts'
import { durationUsOf, reportOf, type Segment, segmentsOf, type Timeline } from './timeline.ts'
import { type ProtocolName, SharedTrace, spansMax, type Trace } from './trace.ts'

export const slowLogLimits = {
  thresholdMs: 100,
  entries: 128,
  /** The highest value of `slowlog-max-len`. */
  entriesMax: 1_024,
  /** Redis's limit for the samples of LATENCY. */
  spikesMax: 160,
} as const

/** A call may need several rounds of replication, so a wait matters once it takes this share of the threshold. */
const floorShare = 1 / 5

/** A leader reports the cost of a forwarded call from this amount on, and always while `top` runs. */
const reportedUsMin = 500

export interface SlowLogOptions extends Pick<NodeContext, 'nodeId' | 'clock' | 'hasQuorum'> {
  readonly delays: Delays
  readonly sampler: Sampler
  /** 0 disables the log. */
  readonly thresholdMs?: number | undefined
  /** Shares the span of a pause that has just ended, if no tick has noticed it yet. */
  readonly notePause: () => void
}

export interface LoggedCall {
  readonly protocol: ProtocolName
  readonly client: string
  /** In upper case. */
  readonly command: string
  readonly subject: Subject | null
  readonly error: unknown
  /** Only SLOWLOG GET shows these. They are in latin1, so that an entry does not keep its request's buffer alive. */
  readonly redis?: { readonly words: readonly string[]; readonly clientName: string } | undefined
}

export interface SlowEntry extends LoggedCall {
  readonly id: number
  readonly timeMs: number
  readonly durationUs: number
  readonly error: string
  readonly shard: number | null
  /** Whether this node could not reach a quorum of one of the call's shards when the call ended. */
  readonly isCutOff: boolean
  /** It is evaluated when the log is read. That is cheaper for an overloaded node, and includes late reports. */
  readonly timeline: Timeline
}

/** The slowest call of one second. */
export interface Spike {
  readonly atSeconds: number
  durationMs: number
}

export class SlowLog extends Component<SlowLogOptions> {
  /** Oldest first. */
  entries: SlowEntry[] = []
  spikes: Spike[] = []
  /** The slowest spike since the last reset, even if it has left `spikes`. */
  slowestMs = 0
  readonly sampler = this.options.sampler
  private limitUs = 0
  private lengthMax: number = slowLogLimits.entries
  private nextId = 0

  constructor(options: SlowLogOptions) {
    super(options)
    const { thresholdMs = slowLogLimits.thresholdMs } = options
    this.thresholdUs = thresholdMs === 0 ? -1 : thresholdMs * 1_000
  }

  /** A negative threshold disables the log. The node still reports to others. */
  get thresholdUs(): number {
    return this.limitUs
  }

  set thresholdUs(us: number) {
    this.limitUs = us
    this.options.delays.floorMs = us < 0 ? floorMsMax : Math.min(floorMsMax, (floorShare * us) / 1_000)
  }

  get entriesMax(): number {
    return this.lengthMax
  }

  set entriesMax(count: number) {
    this.lengthMax = count
    this.entries.splice(0, this.entries.length - count)
  }

  isSlow({ shareWaitMs }: Trace, startedMs: number, toMs: number): boolean {
    return (toMs - startedMs + shareWaitMs) * 1_000 >= this.limitUs && this.limitUs >= 0
  }

  /** Logs a client's call if it was slow. Returns its outcome, with a report if another node has forwarded it. */
  end<Ended extends Outcome>(call: Call, outcome: Ended, fromMs: number, toMs: number): Ended | Error {
    const { trace } = call
    if (trace === undefined) return outcome
    if (call.hops > 0) {
      const { delays } = this.options
      const isFast = toMs - fromMs < delays.floorMs
      const hasCost = this.sampler.isActive || trace.delayingUs >= reportedUsMin
      if (isFast && !hasCost) return outcome
      const report = isFast ? [] : reportOf(this.timelineOf(trace, fromMs, toMs))
      if (hasCost) report.push(this.sampler.isActive ? trace.takeCostUs() : trace.delayingUs)
      return withReport(outcome, report)
    }
    if (trace.protocol === null) return outcome
    trace.payer?.note(trace.delayingUs)
    // A client that is redirected sends the call again.
    if (this.sampler.isActive && (call.forward || !hasCode(outcome, 'NOT_LEADER'))) {
      const bytes = outcome instanceof Error ? 0 : replyBytes(outcome.reply)
      this.sampler.note(trace, trace, call.command, call.args, call.database ?? 0, bytes)
    }
    if (!this.isSlow(trace, fromMs, toMs)) return outcome
    const { protocol, client } = trace
    const command = call.command.toUpperCase()
    const subject = subjectOf(command, call.args, call.database)
    const error = outcome instanceof Error ? outcome : null
    this.add({ protocol, client, command, subject, error }, trace, fromMs, toMs)
    return outcome
  }

  /** Like `end`, but runs a call that does not end in the router. */
  follow<Result extends Outcome>(call: Call, run: () => Promise<Result>): Promise<Result> {
    const { clock } = this.options
    const fromMs = clock.now()
    return run().then(
      result => this.end(call, result, fromMs, clock.now()) as Result,
      (error: Error) => Promise.reject(this.end(call, error, fromMs, clock.now())),
    )
  }

  /** Runs a client's call on a stream, and logs it as one whatever commands it takes. `useOf` gets no result if it has failed. */
  onStream<Result>(
    command: 'PRODUCE' | 'CONSUME',
    name: string,
    trace: Trace | undefined,
    run: (trace: Trace | undefined) => Promise<Result>,
    useOf: (result?: Result) => StreamUse,
  ): Promise<Result> {
    if (trace?.protocol == null) return run(trace)
    const { clock } = this.options
    const { protocol, client } = trace
    const fromMs = clock.now()
    const end = (error: unknown, result?: Result) => {
      trace.payer?.note(trace.delayingUs)
      if (this.sampler.isActive) this.sampler.noteStream(trace, command, name, useOf(result))
      const toMs = clock.now()
      if (!this.isSlow(trace, fromMs, toMs)) return
      this.add({ protocol, client, command, subject: streamSubject(name), error }, trace, fromMs, toMs)
    }
    const running = run(new SharedTrace([trace]))
    running.then(result => end(null, result), end)
    return running
  }

  add(call: LoggedCall, trace: Trace, startedMs: number, toMs: number): void {
    const fromMs = startedMs - trace.shareWaitMs
    if (fromMs < startedMs) trace.add(spanOf('share', null, fromMs, startedMs))
    const timeMs = Math.floor(this.options.clock.wall())
    const durationUs = durationUsOf(fromMs, toMs)
    const error = call.error === null ? '' : hasCode(call.error) ? call.error.code : 'ERROR'
    const timeline = this.timelineOf(trace, fromMs, toMs)
    const [shard = null, other] = trace.shards
    const only = other === undefined ? shard : null
    const isCutOff = !trace.shards.every(this.options.hasQuorum)
    // No spread, which is slow: an overloaded node logs every call.
    this.entries.push({
      protocol: call.protocol,
      client: call.client,
      command: call.command,
      subject: call.subject,
      redis: call.redis,
      id: this.nextId++,
      timeMs,
      durationUs,
      error,
      shard: only,
      isCutOff,
      timeline,
    })
    if (this.entries.length > this.lengthMax) this.entries.shift()
    this.addSpike(Math.floor(timeMs / 1_000), Math.round(durationUs / 1_000))
  }

  /** Returns the newest entries first. */
  list(limit: number): SlowCall[] {
    return this.entries
      .toReversed()
      .slice(0, limit)
      .map(entry => explained(entry, this.options.nodeId))
  }

  private timelineOf({ spans, shards }: Trace, fromMs: number, toMs: number): Timeline {
    const { delays, notePause } = this.options
    notePause()
    const shared = [null, ...shards].flatMap(shard => delays.since(shard, fromMs))
    if (shared.length > spansMax) {
      const lengthOf = (span: Span) => Math.min(span.toMs, toMs) - Math.max(span.fromMs, fromMs)
      shared.sort((a, b) => lengthOf(b) - lengthOf(a)).length = spansMax
    }
    return { fromMs, toMs, own: spans, shared }
  }

  private addSpike(atSeconds: number, durationMs: number): void {
    const last = this.spikes.at(-1)
    this.slowestMs = Math.max(this.slowestMs, durationMs)
    if (last?.atSeconds === atSeconds) last.durationMs = Math.max(last.durationMs, durationMs)
    else if (this.spikes.push({ atSeconds, durationMs }) > slowLogLimits.spikesMax) this.spikes.shift()
  }
}

function explained(entry: SlowEntry, node: string): SlowCall {
  const { id, timeMs, protocol, client, command, subject, error, durationUs } = entry
  const segments = segmentsOf(entry.timeline)
  const partsUs = partsOf(() => 0)
  const causesUs = new Map<Segment['cause'], number>()
  for (const { cause, us } of segments) {
    partsUs[causeFacts[cause][0]] += us
    causesUs.set(cause, (causesUs.get(cause) ?? 0) + us)
  }
  const [main] = segments.sort((a, b) => causesUs.get(b.cause)! - causesUs.get(a.cause)! || b.us - a.us)
  const cause = main?.cause ?? 'execution'
  const shard = main?.shard ?? entry.shard
  const [causeNode, reason] = (cause === 'no_leader' && withoutLeader(entry, shard, node)) || [
    main?.node ?? node,
    causeFacts[cause][1](main?.node ?? node),
  ]
  return {
    node,
    id,
    timeMs,
    protocol,
    client,
    command,
    subject,
    error,
    durationUs,
    partsUs,
    cause,
    causeNode,
    shard,
    reason,
  }
}

/** Returns the node that made a call wait for a leader, and the reason, if they are known. */
function withoutLeader(
  { timeline, isCutOff }: SlowEntry,
  shard: number | null,
  node: string,
): [string, string] | null {
  // To a node that is cut off, a healthy leader seems lost.
  if (isCutOff) return [node, `${node} could not reach a majority of the shard's voters`]
  const lost = [...timeline.own, ...timeline.shared].find(
    span => span.shard === shard && span.lostLeader,
  )?.lostLeader
  return lost === undefined ? null : [lost, `waited for a new leader after ${lost} had stopped responding`]
}
