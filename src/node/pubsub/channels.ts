/**
 * Messages to those that are subscribed now, as Redis's PUBLISH sends them: at most once, and kept nowhere. Each node knows its
 * own subscribers only; a message goes to all nodes that are alive, and each answers how many got it there. For what must
 * arrive there are streams and watches.
 */
import type { Reply } from '../../commands/command.ts'
import { Glob } from '../../commands/shared/glob.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import {
  type Call,
  type CallResult,
  type ChannelKind,
  type ChannelService,
  type Peers,
  plainCall,
  type Subscriber,
} from '../ports.ts'

/** A message to one channel. `isSharded`: SPUBLISH, whose channels are others. */
interface Message {
  readonly isSharded: boolean
  readonly channel: Bytes
  readonly message: Bytes
}

/** With the pattern by which it hears of a channel, if it is one. */
type Listener = readonly [subscriber: Subscriber, pattern: string | null]

export interface ChannelsOptions {
  /** Where the other nodes are that are alive. */
  readonly others: () => readonly string[]
  readonly peers: Peers
}

/** Node to node; clients say PUBLISH and SPUBLISH. */
export const deliverCommand = 'CHANNEL.DELIVER'
const deliverMsMax = 1_000
/** Of one call to another node; a longer message goes alone. */
const batchBytesMax = 1024 * 1024
/** Waiting for a node that does not answer: what comes beyond it does not reach that node. */
const waitingBytesMax = 32 * 1024 * 1024

/** Whether notifications of keys go to this channel or pattern: `*` is for what somebody has published. */
export function isOfKeys(name: string): boolean {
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
  /** Those of the names above that notifications of keys go to. */
  private readonly ofKeys = { channel: new Set<string>(), pattern: new Set<string>() }
  private readonly lanes = new Map<string, Lane>()

  constructor(options: ChannelsOptions) {
    this.options = options
  }

  subscribe(kind: ChannelKind, name: string, subscriber: Subscriber): void {
    const all = this.subscribers[kind]
    const own = all.get(name) ?? new Set()
    all.set(name, own.add(subscriber))
    if (kind === 'pattern' && !this.globs.has(name)) this.globs.set(name, new Glob(name))
    if (kind !== 'sharded' && isOfKeys(name)) this.ofKeys[kind].add(name)
  }

  unsubscribe(kind: ChannelKind, name: string, subscriber: Subscriber): void {
    const own = this.subscribers[kind].get(name)
    if (own?.delete(subscriber) !== true || own.size > 0) return
    this.subscribers[kind].delete(name)
    if (kind === 'pattern') this.globs.delete(name)
    if (kind !== 'sharded') this.ofKeys[kind].delete(name)
  }

  /** Whether anybody at this node listens to notifications of keys. */
  get hearsOfKeys(): boolean {
    return this.ofKeys.channel.size + this.ofKeys.pattern.size > 0
  }

  /** Those that have subscribers at this node, and how many. */
  list(kind: ChannelKind): ReadonlyMap<string, number> {
    return new Map([...this.subscribers[kind]].map(([name, { size }]) => [name, size]))
  }

  async publish(channel: Bytes, message: Bytes, isSharded: boolean): Promise<number> {
    const sent = this.options.others().map(address => {
      const lane = this.lanes.get(address) ?? new Lane(address, this.options.peers)
      this.lanes.set(address, lane)
      return lane.send({ isSharded, channel, message })
    })
    const here = this.deliver(toLatin1(channel), message, isSharded)
    return (await Promise.all(sent)).reduce((sum, count) => sum + count, here)
  }

  /** What the other nodes' calls ask for: messages, three arguments each. */
  received({ args }: Call): CallResult {
    const counts: Reply & { kind: 'list' } = {
      kind: 'list',
      items: Array.from({ length: Math.floor(args.length / 3) }, (_, i) => {
        const [kind, channel, message] = args.slice(3 * i, 3 * i + 3) as [Bytes, Bytes, Bytes]
        const count = this.deliver(toLatin1(channel), message, toLatin1(kind) === 'sharded')
        return { value: fromLatin1(String(count)) }
      }),
    }
    return { reply: counts, revision: 0, lagMs: 0 }
  }

  private deliver(channel: string, message: Bytes, isSharded: boolean): number {
    const listeners = isSharded
      ? this.namedBy('sharded', channel)
      : this.listenersTo(channel, this.globs.keys())
    for (const [subscriber, pattern] of listeners) subscriber(channel, message, pattern)
    return listeners.length
  }

  /** A notification, to the subscribers of this node alone. */
  notify(channel: string, message: string): void {
    const listeners = this.listenersTo(channel, this.ofKeys.pattern)
    // Most changes concern nobody.
    if (listeners.length === 0) return
    const bytes = fromLatin1(message)
    for (const [subscriber, pattern] of listeners) subscriber(channel, bytes, pattern)
  }

  private listenersTo(channel: string, patterns: Iterable<string>): Listener[] {
    const found = this.namedBy('channel', channel)
    for (const pattern of patterns)
      if (this.globs.get(pattern)!.matches(channel))
        for (const subscriber of this.subscribers.pattern.get(pattern)!) found.push([subscriber, pattern])
    return found
  }

  private namedBy(kind: 'channel' | 'sharded', channel: string): Listener[] {
    return Array.from(this.subscribers[kind].get(channel) ?? [], subscriber => [subscriber, null])
  }
}

interface Waiting extends Message {
  readonly settle: (count: number) => void
}

/** With what each costs by itself, so that a call of many short ones stays within the arguments that a call may have. */
const bytesOf = ({ channel, message }: Message) => 64 + channel.length + message.length

/** Messages to one node, in their order: while a call is under way the next ones gather for another. */
class Lane {
  private readonly address: string
  private readonly peers: Peers
  private waiting: Waiting[] = []
  private waitingBytes = 0
  private isSending = false

  constructor(address: string, peers: Peers) {
    this.address = address
    this.peers = peers
  }

  /** How many got it there; 0 where the node does not answer. */
  send(message: Message): Promise<number> {
    if (this.waitingBytes > waitingBytesMax) return Promise.resolve(0)
    return new Promise(settle => {
      this.waiting.push({ ...message, settle })
      this.waitingBytes += bytesOf(message)
      if (!this.isSending) void this.run()
    })
  }

  private async run(): Promise<void> {
    this.isSending = true
    // Those of one turn go together.
    await Promise.resolve()
    while (this.waiting.length > 0) {
      const batch = this.take()
      const args = batch.flatMap(({ isSharded, channel, message }) => [
        fromLatin1(isSharded ? 'sharded' : 'channel'),
        channel,
        message,
      ])
      const call = { ...plainCall(deliverCommand, args, deliverMsMax), forward: false, hops: 1 }
      const counts = await this.peers.execute(this.address, call).then(
        ({ reply }) =>
          reply.kind === 'list' ? reply.items.map(({ value }) => Number(toLatin1(value!))) : [],
        () => [],
      )
      for (const [i, { settle }] of batch.entries()) settle(counts[i] ?? 0)
    }
    this.isSending = false
  }

  private take(): Waiting[] {
    let bytes = 0
    let count = 0
    while (count < this.waiting.length && (count === 0 || bytes < batchBytesMax))
      bytes += bytesOf(this.waiting[count++]!)
    this.waitingBytes -= bytes
    return this.waiting.splice(0, count)
  }
}
