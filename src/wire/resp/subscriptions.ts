/** The channels that one connection listens to. */

import { slotOf } from '../../api/slot.ts'
import { type Bytes, fromLatin1 } from '../../lib/bytes.ts'
import type { ChannelKind, ChannelService, Subscriber } from '../../node/ports.ts'
import { notifiedKey } from '../../node/pubsub/key-notifications.ts'
import type { Conversation } from './conversation.ts'
import { bulk, text } from './values.ts'

export class Subscriptions {
  private readonly conversation: Conversation
  private readonly own: Readonly<Record<ChannelKind, Set<string>>> = {
    channel: new Set(),
    pattern: new Set(),
    sharded: new Set(),
  }

  constructor(conversation: Conversation) {
    this.conversation = conversation
  }

  private get channels(): ChannelService {
    return this.conversation.access.service.channels
  }

  get isEmpty(): boolean {
    return this.count('channel') + this.count('sharded') === 0
  }

  /** As Redis counts in its answers: channels and patterns together, those of shards by themselves. */
  count(kind: ChannelKind): number {
    const { channel, pattern, sharded } = this.own
    return kind === 'sharded' ? sharded.size : channel.size + pattern.size
  }

  names(kind: ChannelKind): string[] {
    return [...this.own[kind]]
  }

  /** The answer is how many there are now. */
  add(kind: ChannelKind, name: string): number {
    this.channels.subscribe(kind, name, kind === 'sharded' ? this.receiveSharded : this.receive)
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
    if (!this.isHere(notifiedKey(channel, message))) return
    const by = pattern === null ? [text('message')] : [text('pmessage'), bulk(fromLatin1(pattern))]
    this.conversation.push([...by, bulk(fromLatin1(channel)), bulk(message)])
  }

  /** Clients of a cluster listen at all of its nodes, each of which notifies of its own keys. */
  private isHere(key: string | null): boolean {
    const { mode, dispatcher } = this.conversation
    return key === null || mode === 'standalone' || dispatcher.map.isOwn(slotOf(fromLatin1(key)))
  }

  private readonly receiveSharded = (channel: string, message: Bytes) =>
    this.conversation.push([text('smessage'), bulk(fromLatin1(channel)), bulk(message)])
}
