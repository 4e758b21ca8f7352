/**
 * The subscribers of one node, and the delivery of messages to them in increments. Messages wait in one backlog, so all
 * subscribers receive them in the same order. A batch is first sorted into an inbox for each subscriber, and then handed over.
 *
 * A subscription receives a message, and is counted for it, if it existed when the message arrived and has not ended since.
 */
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { Inboxes, visitEach } from '../../../base/lib/fan-out.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { prices } from '../../../base/lib/prices.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { Glob } from '../../../core/commands/shared/glob.ts'
import { Component } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import { Backlog } from './backlog.ts'
import type { ChannelKind, Delivery, Message, Subscriber } from './ports.ts'

export const deliveryLimits = {
  batchMessages: 256,
  /** Limits a batch, and the encodings that are kept for it. A message is encoded for each pattern that it matches. */
  batchBytes: 128 * 1024,
  /** The subscribers that one increment sorts a message to, or the steps that it takes to match patterns. */
  incrementSteps: 4_096,
} as const

/** The approximate size of an encoding beyond the channel, the pattern and the message. */
const encodingBytes = 64
/** What trying a pattern costs beyond its own steps. */
const patternSteps = 4

/** The subscribers of one name, oldest first, each with the number of the first message that it may receive. */
type Audience = Map<Subscriber, number>

interface Addressed extends Delivery {
  readonly audience: Audience
  readonly number: number
}

/** Whether this channel or pattern receives key notifications. The pattern `*` matches only published messages. */
export function isKeyspaceChannel(name: string): boolean {
  return name.startsWith('__key')
}

export class Subscribers extends Component<Pick<NodeContext, 'clock' | 'log'>> {
  readonly backlog = new Backlog()
  /** The price of all deliveries so far. */
  spentUs = 0
  private readonly budget = turnBudgetOf(this.options.clock)
  private readonly audiences: Readonly<Record<ChannelKind, Map<string, Audience>>> = {
    channel: new Map(),
    pattern: new Map(),
    sharded: new Map(),
  }
  private readonly globs = new Map<string, Glob>()
  /** The subscribed names that receive key notifications. */
  private readonly keyspace = { channel: new Set<string>(), pattern: new Map<string, Glob>() }
  private readonly inboxes = new Inboxes<Subscriber, Addressed>()
  /** Whether a subscription has ended since the inboxes were empty. */
  private hasLeavers = false
  /** The receivers of each message of the current batch. */
  private counts: number[] = []
  /** The price of each message of the current batch. */
  private readonly costsUs = new Float64Array(deliveryLimits.batchMessages)
  private encodedBytes = 0
  private steps = 0
  private isDelivering = false

  /** Whether a client subscribes to key notifications. */
  get hasKeyspace(): boolean {
    return this.keyspace.channel.size + this.keyspace.pattern.size > 0
  }

  of(kind: ChannelKind): ReadonlyMap<string, { readonly size: number }> {
    return this.audiences[kind]
  }

  /** Yields a subscriber once for each of its subscriptions. */
  *all(): Generator<Subscriber> {
    for (const audiences of Object.values(this.audiences))
      for (const audience of audiences.values()) yield* audience.keys()
  }

  /** Returns the new number of subscribers of the name. */
  add(kind: ChannelKind, name: string, subscriber: Subscriber): number {
    const audience: Audience = this.audiences[kind].get(name) ?? new Map()
    if (!audience.has(subscriber)) audience.set(subscriber, this.backlog.added)
    this.audiences[kind].set(name, audience)
    if (kind === 'pattern' && !this.globs.has(name)) this.globs.set(name, new Glob(name))
    if (kind === 'pattern' && isKeyspaceChannel(name)) this.keyspace.pattern.set(name, this.globs.get(name)!)
    if (kind === 'channel' && isKeyspaceChannel(name)) this.keyspace.channel.add(name)
    return audience.size
  }

  /** Returns the new number of subscribers of the name, or null if there was no such subscription. */
  remove(kind: ChannelKind, name: string, subscriber: Subscriber): number | null {
    const audience = this.audiences[kind].get(name)
    if (audience?.delete(subscriber) !== true) return null
    this.hasLeavers = true
    if (audience.size > 0) return audience.size
    this.audiences[kind].delete(name)
    if (kind === 'pattern') this.globs.delete(name)
    if (kind !== 'sharded') this.keyspace[kind].delete(name)
    return 0
  }

  /** False if a message certainly has no subscriber, as is usual for key notifications. */
  mayReach(channel: string, kind: Message['kind']): boolean {
    return this.audienceOf(channel, kind) !== undefined || (this.patternsOf(kind)?.size ?? 0) > 0
  }

  /** Resolves with the number of receivers of each message. */
  deliver(messages: readonly Message[]): Promise<readonly number[]> {
    if (!this.isDelivering) {
      this.isDelivering = true
      // The messages of one tick share a batch.
      void Promise.resolve().then(this.start)
    }
    return this.backlog.add(messages)
  }

  private readonly start = () => this.budget.run('delivering published messages', this.deliverAll())

  private audienceOf(channel: string, kind: Message['kind']): Audience | undefined {
    return this.audiences[kind === 'sharded' ? kind : 'channel'].get(channel)
  }

  private patternsOf(kind: Message['kind']): ReadonlyMap<string, Glob> | null {
    return kind === 'sharded' ? null : kind === 'channel' ? this.globs : this.keyspace.pattern
  }

  private *deliverAll(): Pausable<void> {
    const { backlog } = this
    while (!backlog.isEmpty) {
      const batch = backlog.oldest(deliveryLimits)
      this.counts = batch.map(() => 0)
      this.steps = 0
      for (const [i, message] of batch.entries()) yield* this.match(message, backlog.settled + i)
      yield* this.handOver()
      this.charge(batch)
      yield* visitEach(this.counts, count => backlog.settle(count))
      if (!backlog.isEmpty) yield
    }
    this.isDelivering = false
  }

  private charge(batch: readonly Message[]): void {
    for (let i = 0; i < batch.length; i++) {
      const { channel, message, trace } = batch[i]!
      const eachUs = prices.delivery + (channel.length + message.length) * prices.deliveredByte
      const us = Math.round(this.costsUs[i]! + this.counts[i]! * eachUs)
      this.costsUs[i] = 0
      this.spentUs += us
      trace?.charge(us)
    }
  }

  private *match({ kind, channel: bytes, message }: Message, number: number): Pausable<void> {
    const channel = toLatin1(bytes)
    const audience = this.audienceOf(channel, kind)
    if (audience !== undefined)
      yield* this.sort({ channel, message, pattern: null, encodings: {}, audience, number })
    for (const [pattern, glob] of this.patternsOf(kind) ?? []) {
      const before = glob.steps
      const isMatch = glob.mayBeSlow(channel) ? yield* glob.matching(channel) : glob.matches(channel)
      const audience = isMatch ? this.audiences.pattern.get(pattern) : undefined
      if (audience !== undefined)
        yield* this.sort({ channel, message, pattern, encodings: {}, audience, number })
      const steps = patternSteps + glob.steps - before
      this.costsUs[number - this.backlog.settled]! += steps * prices.patternStep
      if (this.endsIncrement(steps)) yield
    }
  }

  private *sort(delivery: Addressed): Pausable<void> {
    const { inboxes } = this
    const { channel, message, pattern, audience, number } = delivery
    for (const [subscriber, firstNumber] of audience) {
      // The rest has subscribed later too. This also keeps one that has left and returned from receiving the message twice.
      if (firstNumber > number) break
      inboxes.add(subscriber, delivery)
      if (inboxes.isFull) yield* this.handOver()
      if (this.endsIncrement(1)) yield
    }
    this.encodedBytes += encodingBytes + channel.length + message.length + (pattern?.length ?? 0)
    if (this.encodedBytes < deliveryLimits.batchBytes) return
    yield* this.handOver()
    yield
  }

  private endsIncrement(steps: number): boolean {
    this.steps += steps
    if (this.steps < deliveryLimits.incrementSteps) return false
    this.steps = 0
    return true
  }

  private *handOver(): Pausable<void> {
    yield* this.inboxes.handOver(this.give)
    this.hasLeavers = false
    this.encodedBytes = 0
  }

  private readonly give = (subscriber: Subscriber, inbox: readonly Addressed[]): void => {
    const deliveries = this.hasLeavers
      ? inbox.filter(({ audience, number }) => (audience.get(subscriber) ?? number + 1) <= number)
      : inbox
    if (deliveries.length === 0) return
    try {
      subscriber(deliveries)
      const writeUs = prices.subscriberWrite / deliveries.length
      for (const { number } of deliveries) {
        const at = number - this.backlog.settled
        this.counts[at]!++
        this.costsUs[at]! += writeUs
      }
    } catch (error) {
      // One faulty connection must not stop the delivery to all others.
      this.options.log.error('a subscriber could not take its messages', { error })
    }
  }
}
