import type { Span, SpanSink, Stages } from '../../shard/loop/delays.ts'
import type { ReplyTurn } from '../routing/reply-budget.ts'

export type ProtocolName = 'grpc' | 'http' | 'redis' | 'kafka' | 'loggerhead'

/** The most spans of one call. Beyond it, the shortest is dropped. */
export const spansMax = 64

/** The highest cost of one call. Up to it, V8 stores an integer without an allocation. */
const costUsMax = 2 ** 30 - 1

/** The connection that a call has come from. It learns the call's `delayingUs`. */
export interface Payer {
  note(us: number): void
  /** How long the call that is starting has waited for its client's share, in whole milliseconds. Later calls of this return 0. */
  takeShareWaitMs(): number
  /** That of the call that is starting, if it has one. */
  readonly turn: ReplyTurn | null
}

/** What one call has waited for (shard/loop/delays.ts), and what it has cost. It travels with the call, and has no span if the call is fast. */
export class Trace implements SpanSink {
  /** If null, the router does not log the call, because the creator of the trace has a larger unit of work. */
  readonly protocol: ProtocolName | null
  /** The client's address and port. */
  readonly client: string
  readonly user: string | null
  /** The name that the client has given itself, with one character per byte, or ''. */
  readonly clientName: string
  readonly payer: Payer | null
  /** This wait precedes the start of the call. */
  shareWaitMs: number
  turn: ReplyTurn | null
  private own: Span[] | null = null
  /** The call's only spans, until `own` is created from them. */
  private unread: Stages | null = null
  /** Most calls visit one shard, and need no array. */
  private visited: number | number[] | null = null
  private costUs = 0
  /** The part of `costUs` that has delayed no other call. */
  private asideUs = 0

  constructor(
    protocol: ProtocolName | null = null,
    client = '',
    user: string | null = null,
    clientName = '',
    payer: Payer | null = null,
  ) {
    this.protocol = protocol
    this.client = client
    this.user = user
    this.clientName = clientName
    this.payer = payer
    this.shareWaitMs = payer?.takeShareWaitMs() ?? 0
    this.turn = payer?.turn ?? null
  }

  /** The array still grows after the call has ended, if a leader responds late. */
  get spans(): Span[] {
    this.own ??= [...(this.unread?.spans ?? [])]
    return this.own
  }

  get shards(): readonly number[] {
    return typeof this.visited === 'number' ? [this.visited] : (this.visited ?? [])
  }

  add(span: Span): void {
    const { spans } = this
    // The writes of a forwarded bundle have one trace, and usually one entry.
    if (spans.includes(span) || spans.push(span) <= spansMax) return
    const shortest = spans.reduce((a, b) => (b.toMs - b.fromMs < a.toMs - a.fromMs ? b : a))
    spans.splice(spans.indexOf(shortest), 1)
  }

  addStages(stages: Stages): void {
    if (this.own === null && (this.unread ?? stages) === stages) this.unread = stages
    else for (const span of stages.spans) this.add(span)
  }

  charge(us: number, isAside = false): void {
    this.costUs = Math.min(costUsMax, this.costUs + Math.round(us)) | 0
    if (isAside) this.asideUs = Math.min(costUsMax, this.asideUs + Math.round(us)) | 0
  }

  /** The work that other calls may have had to wait for. */
  get delayingUs(): number {
    return this.costUs - this.asideUs
  }

  /** Returns the cost since the last time, because the parts of a request may share a trace. */
  takeCostUs(): number {
    const { costUs } = this
    this.costUs = this.asideUs = 0
    return costUs
  }

  visit(shard: number): void {
    const { visited } = this
    if (visited === null || visited === shard) this.visited = shard
    else if (typeof visited === 'number') this.visited = [visited, shard]
    else if (!visited.includes(shard)) visited.push(shard)
  }
}

/** The trace of work that is done for several calls at once, or for one call that logs itself. */
export class SharedTrace extends Trace {
  private readonly members: readonly (Trace | undefined)[]

  constructor(members: readonly (Trace | undefined)[]) {
    super()
    this.members = members
  }

  override add(span: Span): void {
    for (const member of this.members) member?.add(span)
  }

  override addStages(stages: Stages): void {
    for (const member of this.members) member?.addStages(stages)
  }

  override charge(us: number, isAside = false): void {
    for (const member of this.members) member?.charge(Math.round(us / this.members.length), isAside)
  }

  override visit(shard: number): void {
    for (const member of this.members) member?.visit(shard)
  }
}
