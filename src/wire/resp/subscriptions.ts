/** The channels and patterns that one connection subscribes to. */

import { slotOf } from '../../base/api/slot.ts'
import { hasCode, type RemoteError, type RoundhouseError } from '../../base/errors.ts'
import { type Bytes, fromLatin1 } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { visitEach } from '../../base/lib/fan-out.ts'
import type { TurnBudget } from '../../base/lib/turn-budget.ts'
import type { ChannelService } from '../../cluster/node/pubsub/channels.ts'
import { notifiedKey } from '../../cluster/node/pubsub/key-notifications.ts'
import type { ChannelKind, Delivery, Subscriber } from '../../cluster/node/pubsub/ports.ts'
import { redisError } from '../../core/commands/redis/error.ts'
import type { Principal } from '../auth/principal.ts'
import { encodeOnce, type MessageFormat } from '../shared/shared-messages.ts'
import type { ClusterMap } from './cluster-map.ts'
import type { RedisMode } from './ports.ts'
import { switchChannel } from './sentinel/events.ts'
import type { Sentinel } from './sentinel/sentinel.ts'
import { bulk } from './values.ts'
import { type RespVersion, RespWriter } from './writer.ts'

/** What the subscriptions need from their connection. */
interface SubscribedClient {
  readonly principal: Principal
  readonly mode: RedisMode
  readonly dispatcher: {
    readonly map: ClusterMap
    readonly sentinel: Sentinel
    readonly options: { readonly clock: Clock }
  }
  readonly library: { readonly name: string }
  readonly clientName: string
  readonly version: RespVersion
  push(encoded: Buffer): void
  pushMessages(messages: readonly Buffer[]): void
  end(): void
}

function formatOf(version: RespVersion, word: 'message' | 'smessage'): MessageFormat {
  return {
    name: `resp${version} ${word}`,
    encode({ channel, message, pattern }) {
      const head = pattern === null ? [word, channel] : ['pmessage', pattern, channel]
      return new RespWriter(version).push([...head.map(fromLatin1), message].map(bulk)).finish()
    },
  }
}

const formats = { 2: formatOf(2, 'message'), 3: formatOf(3, 'message') }
const shardedFormats = { 2: formatOf(2, 'smessage'), 3: formatOf(3, 'smessage') }
const kinds = ['channel', 'pattern', 'sharded'] as const

/** How long a connection stays open after a node that is cut off has rejected its subscription. It paces clients that reconnect at once. */
const rejectedMs = 1_000
/** These libraries restore a subscription after a reconnect only if it was confirmed. After an error, they would stay silent forever. */
const forgetsRejected = /^(ioredis|iovalkey)/

/** The subscriptions since the last `clear`. Earlier ones are removed in increments, and receive nothing meanwhile. */
interface Generation {
  readonly names: Readonly<Record<ChannelKind, Set<string>>>
  readonly receivers: Readonly<Record<ChannelKind, Subscriber>>
}

export class Subscriptions {
  /** Whether the client has sent a plain INFO. That identifies the releases of ioredis that do not send their name. */
  hasCheckedReadiness = false
  /** Whether the client has subscribed to a shard channel of another node's slot since moved-subscribers.ts last checked. */
  hasForeignChannel = false
  private readonly client: SubscribedClient
  private readonly budget: TurnBudget
  private own = this.newGeneration()
  private isRejected = false

  constructor(client: SubscribedClient, budget: TurnBudget) {
    this.client = client
    this.budget = budget
  }

  private get channels(): ChannelService {
    return this.client.principal.service.channels
  }

  /** Whether the client repeats its subscription to a shard channel at the slot's new node, without ending the old one. */
  get followsSlots(): boolean {
    return this.client.mode === 'cluster' && this.client.clientName.startsWith('ioredis-cluster(ssubscriber)')
  }

  get isEmpty(): boolean {
    return this.count('channel') + this.count('sharded') === 0
  }

  /** Counts as Redis does in its replies: channels and patterns together, shard channels separately. */
  count(kind: ChannelKind): number {
    const { channel, pattern, sharded } = this.own.names
    return kind === 'sharded' ? sharded.size : channel.size + pattern.size
  }

  names(kind: ChannelKind): ReadonlySet<string> {
    return this.own.names[kind]
  }

  /** Returns the new number of subscriptions. */
  add(kind: ChannelKind, name: string): number {
    try {
      this.channels.subscribe(kind, name, this.own.receivers[kind], this.end)
    } catch (error) {
      if (!hasCode(error, 'NO_LEADER')) throw error
      if (!this.isOfSentinel(name)) this.reject(error)
    }
    this.own.names[kind].add(name)
    this.hasForeignChannel ||= kind === 'sharded' && this.followsSlots && !this.isOwn(name)
    return this.count(kind)
  }

  /**
   * Whether the subscription is for the sentinel's announcements, which need no other node. The sentinel finds its listeners by the channel
   * names that they subscribe to.
   */
  private isOfSentinel(name: string): boolean {
    if (this.client.mode === 'sentinel' || name === switchChannel) return true
    return /^[+-]/.test(name) && this.own.names.channel.has(switchChannel)
  }

  /**
   * Sends the error and closes the connection, because clients subscribe again only on a new connection. A client that would forget a
   * rejected subscription gets a confirmation first.
   */
  private reject(error: RoundhouseError | RemoteError): void {
    const { client } = this
    const { name } = client.library
    const isConfirmed = name === '' ? this.hasCheckedReadiness : forgetsRejected.test(name)
    if (!this.isRejected)
      client.dispatcher.options.clock.after(rejectedMs, () => {
        if (isConfirmed) client.push(new RespWriter(client.version).error(redisError(error)).finish())
        client.end()
      })
    this.isRejected = true
    if (!isConfirmed) throw error
  }

  remove(kind: ChannelKind, name: string): number {
    this.own.names[kind].delete(name)
    this.channels.unsubscribe(kind, name, this.own.receivers[kind])
    return this.count(kind)
  }

  clear(): void {
    if (this.isEmpty) return
    const { channels } = this
    const { names, receivers } = this.own
    this.own = this.newGeneration()
    for (const kind of kinds) {
      const work = visitEach(names[kind], name => channels.unsubscribe(kind, name, receivers[kind]))
      void this.budget.run('unsubscribing from channels', work)
    }
  }

  /** Sends a message to this connection alone. */
  deliver(channel: string, message: Bytes, pattern: string | null): void {
    this.push([{ channel, message, pattern, encodings: {} }], formats)
  }

  /** The protocol cannot end a subscription with an error, so Redis also closes the connection. */
  private readonly end = (error: Error): void => {
    // A sentinel's own announcements need no other node.
    if (!hasCode(error, 'NO_LEADER') || !this.own.names.channel.has(switchChannel)) this.client.end()
  }

  private newGeneration(): Generation {
    const receive: Subscriber = deliveries => {
      if (this.own === generation) this.push(deliveries.filter(this.isWanted), formats)
    }
    const receiveSharded: Subscriber = deliveries => {
      if (this.own !== generation) return
      const wanted = this.followsSlots ? deliveries.filter(({ channel }) => this.isOwn(channel)) : deliveries
      this.push(wanted, shardedFormats)
    }
    const generation: Generation = {
      names: { channel: new Set(), pattern: new Set(), sharded: new Set() },
      receivers: { channel: receive, pattern: receive, sharded: receiveSharded },
    }
    return generation
  }

  private push(deliveries: readonly Delivery[], byVersion: Record<RespVersion, MessageFormat>): void {
    const format = byVersion[this.client.version]
    this.client.pushMessages(deliveries.map(each => encodeOnce(each, format)))
  }

  private readonly isWanted = ({ channel, message }: Delivery): boolean => {
    const { dispatcher, mode } = this.client
    return !dispatcher.sentinel.isReserved(channel, mode) && this.isLocal(channel, message)
  }

  /** A cluster client subscribes on every node, so each node reports only the keys of its own slots. */
  private isLocal(channel: string, message: Bytes): boolean {
    const about = this.client.mode === 'cluster' ? notifiedKey(channel, message) : null
    return about === null || (about.database === 0 && this.isOwn(about.key))
  }

  private isOwn(keyOrChannel: string): boolean {
    return this.client.dispatcher.map.isOwn(slotOf(fromLatin1(keyOrChannel)))
  }
}
