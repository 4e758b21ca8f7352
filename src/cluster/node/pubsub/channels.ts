/**
 * Publish and subscribe with the semantics of Redis: a message reaches the current subscribers at most once and is not stored.
 * A message goes to every live node, and each node reports how many subscribers
 * received it. Streams and watches exist for data that must not be lost.
 */

import { hasCode, overloaded, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { fanOutLimits, visitEach } from '../../../base/lib/fan-out.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { Glob } from '../../../core/commands/shared/glob.ts'
import { Component, type Part } from '../part.ts'
import { callPeer } from '../peer-methods.ts'
import type { Call, CallResult } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import type { Trace } from '../slow-log/trace.ts'
import type { Sampler } from '../top/sampler.ts'
import { PeerOutbox } from './peer-outbox.ts'
import type { ChannelCounts, ChannelKind, ChannelQuery, Message, Subscriber } from './ports.ts'
import type { SubscriberDirectory } from './subscriber-directory.ts'
import { Subscribers } from './subscribers.ts'

export interface ChannelsOptions extends Pick<NodeContext, 'peers' | 'clock' | 'others' | 'log'> {
  readonly sampler?: Sampler
  readonly directory?: Pick<SubscriberDirectory, 'set' | 'announced'>
  /** Overrides the limit of the messages that wait for a node that does not respond. */
  readonly backlogBytesMax?: number | undefined
  /**
   * The memory limit of all connections, and the backlog at which messages are rejected. A message counts toward that memory until it is
   * delivered, which slows its publisher down. A backlog can thus exceed the limit only through messages of clients that have gone.
   */
  readonly overloadBytes?: number | undefined
}

/** A node that has been cut off for this long ends its subscriptions, and accepts no new ones. */
const cutOffMsMax = 4_000
const countTimeoutMs = 2_000
/** Limits the names that one node reports. JSON may need six bytes for each, and the result must fit in a peer message. */
const countBytesMax = 2 * 1024 * 1024

const defaultWaitingBytesMax = 32 * 1024 * 1024
const defaultOverloadBytes = 512 * 1024 * 1024
const counting = 'counting subscribers'

export type ChannelService = Pick<Channels, 'subscribe' | 'unsubscribe' | 'announced' | 'count' | 'publish'>

export class Channels extends Component<ChannelsOptions> implements Part {
  private readonly budget = turnBudgetOf(this.options.clock)
  private readonly subscribers = new Subscribers(this.options)
  private readonly outboxes = new Map<string, PeerOutbox>()
  /** The nodes that failed their last count. Each outage is logged once. */
  private readonly uncounted = new Set<string>()
  private readonly ends = new WeakMap<Subscriber, (error: Error) => void>()
  /** Null while this node and a quorum reach each other. */
  private cutOffSinceMs: number | null = null
  private rejectsSubscribers = false
  private rejectsPublishers = false

  /**
   * Subscribing twice has no further effect. `onEnd` runs if the subscriber loses its right to a subscription, and with NO_LEADER when this
   * node has been cut off. The subscriber must then unsubscribe. Throws NO_LEADER while the node is cut off.
   */
  subscribe(kind: ChannelKind, name: string, subscriber: Subscriber, onEnd?: (error: Error) => void): void {
    if (this.rejectsSubscribers) throw new RoundhouseError('NO_LEADER', {})
    if (onEnd !== undefined) this.ends.set(subscriber, onEnd)
    const count = this.subscribers.add(kind, name, subscriber)
    this.options.directory?.set(kind, name, count)
  }

  unsubscribe(kind: ChannelKind, name: string, subscriber: Subscriber): void {
    const count = this.subscribers.remove(kind, name, subscriber)
    if (count !== null) this.options.directory?.set(kind, name, count)
  }

  /**
   * Called with each round of gossip. A node that stays cut off rejects subscribers, who would see a channel without messages, and
   * publishers, who would see one without subscribers. `reachesOthers` means that only incoming connections fail, so publishing works.
   */
  review(isCutOff: boolean, reachesOthers = false): void {
    const nowMs = this.options.clock.now()
    const wasRejecting = this.rejectsSubscribers
    this.cutOffSinceMs = isCutOff ? (this.cutOffSinceMs ?? nowMs) : null
    this.rejectsSubscribers = this.cutOffSinceMs !== null && nowMs - this.cutOffSinceMs >= cutOffMsMax
    this.rejectsPublishers = this.rejectsSubscribers && !reachesOthers
    if (this.rejectsSubscribers && !wasRejecting) void this.budget.run('ending subscriptions', this.endAll())
  }

  private *endAll(): Pausable<void> {
    const error = new RoundhouseError('NO_LEADER', {})
    const all = new Set<Subscriber>()
    yield* visitEach(this.subscribers.all(), subscriber => all.add(subscriber))
    yield* visitEach(all, subscriber => this.ends.get(subscriber)?.(error))
  }

  stats(): Readonly<Record<string, number>> {
    return {
      pubsub_channels: this.subscribers.of('channel').size,
      pubsub_patterns: this.subscribers.of('pattern').size,
      pubsub_shard_channels: this.subscribers.of('sharded').size,
    }
  }

  /** The price of this node's deliveries so far. */
  get spentUs(): number {
    return this.subscribers.spentUs
  }

  /** Resolves when the other nodes know of the current subscribers, or after a short time. Null if there is nothing to wait for. */
  announced(): Promise<void> | null {
    return this.options.directory?.announced() ?? null
  }

  /** Whether a client of this node subscribes to key notifications. */
  get hasKeyspaceSubscribers(): boolean {
    return this.subscribers.hasKeyspace
  }

  /** The number of subscribers by name, on this node or on all nodes that respond. Throws REPLY_TOO_LARGE. */
  async count(
    query: ChannelQuery,
    scope: 'node' | 'cluster',
    isVisible: (name: string) => boolean = () => true,
  ): Promise<ReadonlyMap<string, number>> {
    const parts = [await this.countLocally(query)]
    if (scope === 'cluster')
      parts.push(...(await Promise.all(this.options.others().map(each => this.countAt(each, query)))))
    const totals = new Map<string, number>()
    const add = ([name, count]: ChannelCounts[number]) => {
      if (isVisible(name)) totals.set(name, (totals.get(name) ?? 0) + count)
    }
    for (const counts of parts) await this.budget.run(counting, visitEach(counts, add))
    return totals
  }

  /** This node's part of a count. Throws REPLY_TOO_LARGE. */
  async countLocally(query: ChannelQuery): Promise<ChannelCounts> {
    return this.budget.run(counting, this.select(query))
  }

  private *select({ kind, names, pattern }: ChannelQuery): Pausable<ChannelCounts> {
    const all = this.subscribers.of(kind)
    const glob = pattern === undefined ? null : new Glob(pattern)
    const seen = new Set<string>()
    const found: [string, number][] = []
    let bytes = 0
    let count = 0
    for (const name of names ?? all.keys()) {
      if (++count % fanOutLimits.incrementItems === 0) yield
      if (glob !== null && !(glob.mayBeSlow(name) ? yield* glob.matching(name) : glob.matches(name))) continue
      const audience = all.get(name)
      if (audience === undefined || seen.has(name)) continue
      seen.add(name)
      found.push([name, audience.size])
      bytes += name.length + 2
      if (bytes > countBytesMax)
        throw new RoundhouseError('REPLY_TOO_LARGE', { max: countBytesMax, hint: 'select fewer channels' })
    }
    return found
  }

  /**
   * A node that does not respond is left out, as it is from the reply of PUBLISH: its subscribers do not receive messages
   * either.
   */
  private async countAt(address: string, query: ChannelQuery): Promise<ChannelCounts> {
    const { peers, log } = this.options
    try {
      const counts = await callPeer(peers, address, 'CHANNEL.COUNT', query, countTimeoutMs)
      this.uncounted.delete(address)
      return counts
    } catch (error) {
      if (!hasCode(error) || error.code === 'REPLY_TOO_LARGE') throw error
      if (!this.uncounted.has(address))
        log.warn('PUBSUB replies omit the subscribers of a node', { address, code: error.code })
      this.uncounted.add(address)
      return []
    }
  }

  /** Resolves with the number of subscribers that received the message, on all nodes that respond. Throws OVERLOADED and NO_LEADER. */
  async publish(channel: Bytes, message: Bytes, isSharded: boolean, trace?: Trace): Promise<number> {
    if (this.rejectsPublishers) throw new RoundhouseError('NO_LEADER', {})
    const { sampler } = this.options
    try {
      const parts = await this.send([{ kind: isSharded ? 'sharded' : 'channel', channel, message, trace }])
      return parts.reduce((sum, [count]) => sum + count!, 0)
    } finally {
      if (sampler?.isActive === true && trace?.protocol != null)
        sampler.note(trace, trace, isSharded ? 'SPUBLISH' : 'PUBLISH', [channel, message], 0, 0)
    }
  }

  /**
   * Takes the messages before it returns. Resolves with the receivers of each message, by node. Throws OVERLOADED, and then
   * delivers none.
   */
  send(messages: readonly Message[]): Promise<readonly (readonly number[])[]> {
    const { subscribers } = this
    const outboxes = this.options.others().map(address => this.outboxTo(address))
    this.checkSpace(subscribers.backlog)
    for (const { backlog } of outboxes) this.checkSpace(backlog)
    const parts = outboxes.map(outbox => outbox.send(messages))
    if (this.mayReach(messages)) parts.push(subscribers.deliver(messages))
    return Promise.all(parts)
  }

  /** Serves `deliverCommand` (peer-outbox.ts). */
  async received({ args, trace }: Call): Promise<CallResult> {
    const { backlog } = this.subscribers
    if (args.length === 0)
      return { reply: { kind: 'count', count: backlog.added - backlog.settled }, revision: 0, lagMs: 0 }
    // A sender that has stopped waiting for this node is no longer slowed by it, so the backlog needs a limit here.
    this.checkSpace(backlog)
    const messages: Message[] = []
    for (let i = 0; i + 2 < args.length; i += 3) {
      const kind = toLatin1(args[i]!) === 'sharded' ? 'sharded' : 'channel'
      messages.push({ kind, channel: args[i + 1]!, message: args[i + 2]!, trace })
    }
    const counts = this.mayReach(messages) ? await this.subscribers.deliver(messages) : messages.map(() => 0)
    const items = counts.map(count => ({ value: fromLatin1(String(count)) }))
    return { reply: { kind: 'list', items }, revision: 0, lagMs: 0 }
  }

  /** Sends key notifications to the subscribers of this node only, and resolves when they have them. */
  async notify(notifications: readonly (readonly [channel: string, message: string])[]): Promise<void> {
    const kind = 'notification'
    const messages = notifications
      .filter(([channel]) => this.subscribers.mayReach(channel, kind))
      .map(([channel, text]): Message => ({ kind, channel: fromLatin1(channel), message: fromLatin1(text) }))
    if (messages.length > 0) await this.subscribers.deliver(messages)
  }

  private checkSpace({ bytes }: { readonly bytes: number }): void {
    const max = this.options.overloadBytes ?? defaultOverloadBytes
    if (bytes > max) throw overloaded('bytes of undelivered messages', max)
  }

  /** Messages without subscribers do not wait behind others. */
  private mayReach(messages: readonly Message[]): boolean {
    return messages.some(({ kind, channel }) => this.subscribers.mayReach(toLatin1(channel), kind))
  }

  private outboxTo(address: string): PeerOutbox {
    const failingBytesMax = this.options.backlogBytesMax ?? defaultWaitingBytesMax
    const outbox = this.outboxes.get(address) ?? new PeerOutbox({ ...this.options, address, failingBytesMax })
    this.outboxes.set(address, outbox)
    return outbox
  }
}
