/** The channels and patterns that one connection subscribes to. */

import { slotOf } from '../../base/api/slot.ts'
import { type Bytes, fromLatin1 } from '../../base/lib/bytes.ts'
import { notifiedKey } from '../../cluster/node/pubsub/key-notifications.ts'
import type { ChannelKind, ChannelService, Subscriber } from '../../cluster/node/pubsub/ports.ts'
import type { Principal } from '../auth/principal.ts'
import type { ClusterMap } from './cluster-map.ts'
import type { RedisMode } from './ports.ts'
import type { Sentinel } from './sentinel/sentinel.ts'

/** What the subscriptions need from their connection. */
interface SubscribedClient {
  readonly principal: Principal
  readonly mode: RedisMode
  readonly dispatcher: { readonly map: ClusterMap; readonly sentinel: Sentinel }
  pushMessage(head: readonly string[], message: Bytes): void
  end(): void
}

export class Subscriptions {
  private readonly client: SubscribedClient
  private readonly own: Readonly<Record<ChannelKind, Set<string>>> = {
    channel: new Set(),
    pattern: new Set(),
    sharded: new Set(),
  }

  constructor(client: SubscribedClient) {
    this.client = client
  }

  private get channels(): ChannelService {
    return this.client.principal.service.channels
  }

  get isEmpty(): boolean {
    return this.count('channel') + this.count('sharded') === 0
  }

  /** Counts as Redis does in its replies: channels and patterns together, shard channels separately. */
  count(kind: ChannelKind): number {
    const { channel, pattern, sharded } = this.own
    return kind === 'sharded' ? sharded.size : channel.size + pattern.size
  }

  names(kind: ChannelKind): string[] {
    return [...this.own[kind]]
  }

  /** Returns the new number of subscriptions. */
  add(kind: ChannelKind, name: string): number {
    // The protocol cannot end a subscription with an error, so Redis also closes the connection.
    const onRevoked = () => this.client.end()
    this.channels.subscribe(kind, name, kind === 'sharded' ? this.receiveSharded : this.receive, onRevoked)
    this.own[kind].add(name)
    return this.count(kind)
  }

  remove(kind: ChannelKind, name: string): number {
    this.own[kind].delete(name)
    this.channels.unsubscribe(kind, name, kind === 'sharded' ? this.receiveSharded : this.receive)
    return this.count(kind)
  }

  clear(): void {
    for (const kind of ['channel', 'pattern', 'sharded'] as const)
      for (const name of this.names(kind)) this.remove(kind, name)
  }

  private readonly receive: Subscriber = (channel, message, pattern) => {
    if (this.client.dispatcher.sentinel.isReserved(channel, this.client.mode)) return
    if (this.isLocal(notifiedKey(channel, message))) this.deliver(channel, message, pattern)
  }

  /** Sends a message to this connection alone. */
  readonly deliver: Subscriber = (channel, message, pattern) => {
    this.client.pushMessage(pattern === null ? ['message', channel] : ['pmessage', pattern, channel], message)
  }

  /** A cluster client subscribes on every node, so each node reports only the keys that it leads. */
  private isLocal(about: ReturnType<typeof notifiedKey>): boolean {
    const { mode, dispatcher } = this.client
    if (about === null || mode !== 'cluster') return true
    return about.database === 0 && dispatcher.map.isOwn(slotOf(fromLatin1(about.key)))
  }

  private readonly receiveSharded = (channel: string, message: Bytes) =>
    this.client.pushMessage(['smessage', channel], message)
}
