/**
 * Publish and subscribe with the semantics of Redis: a message reaches the current subscribers at most once and is not stored.
 * A message goes to every live node, and each node reports how many subscribers
 * received it. Streams and watches exist for data that must not be lost.
 */

import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Logger } from '../../../base/lib/logger.ts'
import { Glob } from '../../../core/commands/shared/glob.ts'
import { callPeer } from '../peer-methods.ts'
import type { Call, CallResult, OtherNodes, Peers } from '../ports.ts'
import type { Trace } from '../slow-log/trace.ts'
import type { Sampler } from '../top/sampler.ts'
import { PeerOutbox } from './peer-outbox.ts'
import type { ChannelCounts, ChannelKind, ChannelQuery, ChannelService, Subscriber } from './ports.ts'
import type { SubscriberDirectory } from './subscriber-directory.ts'

/** A subscriber, with the pattern that matched if it subscribed by pattern. */
type Listener = readonly [subscriber: Subscriber, pattern: string | null]

export interface ChannelsOptions extends OtherNodes {
  readonly peers: Peers
  readonly log: Logger
  readonly sampler?: Sampler
  readonly directory?: Pick<SubscriberDirectory, 'set' | 'announced'>
  /** Overrides the limit of the messages that wait for one node. */
  readonly backlogBytesMax?: number | undefined
}

const countTimeoutMs = 2_000
/** Limits the names that one node reports. JSON may need six bytes for each, and the result must fit in a peer message. */
const countBytesMax = 2 * 1024 * 1024

/** Whether this channel or pattern receives key notifications. The pattern `*` matches only published messages. */
export function isKeyspaceChannel(name: string): boolean {
  return name.startsWith('__key')
}

export class Channels implements ChannelService {
  private readonly options: ChannelsOptions
  private readonly subscribers: Readonly<Record<ChannelKind, Map<string, Set<Subscriber>>>> = {
    channel: new Map(),
    pattern: new Map(),
    sharded: new Map(),
  }
  private readonly globs = new Map<string, Glob>()
  /** The subscribed names that receive key notifications. */
  private readonly keyspace = { channel: new Set<string>(), pattern: new Set<string>() }
  private readonly outboxes = new Map<string, PeerOutbox>()
  /** The nodes that failed their last count. Each outage is logged once. */
  private readonly uncounted = new Set<string>()

  constructor(options: ChannelsOptions) {
    this.options = options
  }

  subscribe(kind: ChannelKind, name: string, subscriber: Subscriber): void {
    const all = this.subscribers[kind]
    const own = all.get(name) ?? new Set()
    all.set(name, own.add(subscriber))
    this.options.directory?.set(kind, name, own.size)
    if (kind === 'pattern' && !this.globs.has(name)) this.globs.set(name, new Glob(name))
    if (kind !== 'sharded' && isKeyspaceChannel(name)) this.keyspace[kind].add(name)
  }

  unsubscribe(kind: ChannelKind, name: string, subscriber: Subscriber): void {
    const own = this.subscribers[kind].get(name)
    if (own?.delete(subscriber) !== true) return
    this.options.directory?.set(kind, name, own.size)
    if (own.size > 0) return
    this.subscribers[kind].delete(name)
    if (kind === 'pattern') this.globs.delete(name)
    if (kind !== 'sharded') this.keyspace[kind].delete(name)
  }

  stats(): Readonly<Record<string, number>> {
    const { channel, pattern, sharded } = this.subscribers
    return {
      pubsub_channels: channel.size,
      pubsub_patterns: pattern.size,
      pubsub_shard_channels: sharded.size,
    }
  }

  announced(): Promise<void> | null {
    return this.options.directory?.announced() ?? null
  }

  /** Whether a client of this node subscribes to key notifications. */
  get hasKeyspaceSubscribers(): boolean {
    return this.keyspace.channel.size + this.keyspace.pattern.size > 0
  }

  async count(query: ChannelQuery, scope: 'node' | 'cluster'): Promise<ReadonlyMap<string, number>> {
    const totals = new Map(this.countLocally(query))
    if (scope === 'node') return totals
    for (const counts of await Promise.all(this.options.others().map(each => this.countAt(each, query))))
      for (const [name, count] of counts) totals.set(name, (totals.get(name) ?? 0) + count)
    return totals
  }

  /** This node's part of a count. Throws REPLY_TOO_LARGE. */
  countLocally({ kind, names, pattern }: ChannelQuery): ChannelCounts {
    const all = this.subscribers[kind]
    const glob = pattern === undefined ? null : new Glob(pattern)
    const found = [...(names === undefined ? all.keys() : new Set(names))].filter(
      name => all.has(name) && glob?.matches(name) !== false,
    )
    if (found.reduce((sum, name) => sum + name.length + 2, 0) > countBytesMax)
      throw new RoundhouseError('REPLY_TOO_LARGE', { max: countBytesMax, hint: 'select fewer channels' })
    return found.map(name => [name, all.get(name)!.size])
  }

  /**
   * A node that does not respond is left out, as it is from the reply of PUBLISH: its subscribers do not receive messages
   * either. A node of an earlier release is left out too, because it does not know the method.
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

  async publish(channel: Bytes, message: Bytes, isSharded: boolean, trace?: Trace): Promise<number> {
    const { sampler } = this.options
    if (sampler?.isActive === true && trace?.protocol != null)
      sampler.note(trace, trace, isSharded ? 'SPUBLISH' : 'PUBLISH', [channel, message], 0, 0)
    const sent = this.options.others().map(address => {
      const outbox =
        this.outboxes.get(address) ??
        new PeerOutbox(address, this.options.peers, this.options.backlogBytesMax)
      this.outboxes.set(address, outbox)
      return outbox.send({ isSharded, channel, message })
    })
    const here = this.deliver(toLatin1(channel), message, isSharded)
    return (await Promise.all(sent)).reduce((sum, count) => sum + count, here)
  }

  /** Delivers a batch from another node's outbox and returns the number of receivers of each message. */
  received({ args }: Call): CallResult {
    const items = Array.from({ length: Math.floor(args.length / 3) }, (_, i) => {
      const [kind, channel, message] = args.slice(3 * i, 3 * i + 3) as [Bytes, Bytes, Bytes]
      const count = this.deliver(toLatin1(channel), message, toLatin1(kind) === 'sharded')
      return { value: fromLatin1(String(count)) }
    })
    return { reply: { kind: 'list', items }, revision: 0, lagMs: 0 }
  }

  private deliver(channel: string, message: Bytes, isSharded: boolean): number {
    const listeners = isSharded
      ? this.listenersByName('sharded', channel)
      : this.listenersTo(channel, this.globs.keys())
    for (const [subscriber, pattern] of listeners) subscriber(channel, message, pattern)
    return listeners.length
  }

  /** Sends a key notification to the subscribers of this node only. */
  notify(channel: string, message: string): void {
    const listeners = this.listenersTo(channel, this.keyspace.pattern)
    // Most changes have no subscriber.
    if (listeners.length === 0) return
    const bytes = fromLatin1(message)
    for (const [subscriber, pattern] of listeners) subscriber(channel, bytes, pattern)
  }

  private listenersTo(channel: string, patterns: Iterable<string>): Listener[] {
    const found = this.listenersByName('channel', channel)
    for (const pattern of patterns)
      if (this.globs.get(pattern)!.matches(channel))
        for (const subscriber of this.subscribers.pattern.get(pattern)!) found.push([subscriber, pattern])
    return found
  }

  private listenersByName(kind: 'channel' | 'sharded', channel: string): Listener[] {
    return Array.from(this.subscribers[kind].get(channel) ?? [], subscriber => [subscriber, null])
  }
}
