/**
 * A fixed set of channels and patterns whose messages are pulled in batches, for gRPC and HTTP. Publishers never wait for a
 * subscriber: one that falls too far behind is ended with SLOW_SUBSCRIBER, so it never misses a message without an error.
 */
import type { PublishedMessage } from '../../base/api/json/message.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { isKeyspaceChannel } from '../../cluster/node/pubsub/channels.ts'
import type { Subscriber } from '../../cluster/node/pubsub/ports.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { CallMemory } from './connections.ts'
import { encodeOnce } from './shared-messages.ts'

export const subscriptionLimits = {
  /** Twice the largest request, so that a single burst does not end a subscriber that keeps up. */
  unreadBytesMax: 32 * 1024 * 1024,
  namesMax: 10_000,
  /** A batch ends with the message that reaches this size. */
  batchBytes: 128 * 1024,
  /** A message of this size is encoded once for all subscribers, and is a batch of its own. */
  aloneBytes: 64 * 1024,
} as const

export interface SubscriptionOptions {
  readonly service: Pick<Service, 'channels' | 'keyNotifications'>
  readonly clock: Clock
  readonly memory: Pick<CallMemory, 'add' | 'holdShared' | 'releaseShared' | 'noteSlowSubscriber'>
  /** How the protocol sends a batch of one message. */
  readonly format: { readonly name: string; encode(message: PublishedMessage): Buffer }
  readonly channels: readonly Bytes[]
  readonly patterns: readonly Bytes[]
  /** Ends the subscription. */
  readonly signal: AbortSignal
}

/** The approximate memory of a queued message, or of a subscribed name, beyond its bytes. */
const overheadBytes = 256
const bytesOf = ({ channel, message, pattern }: PublishedMessage) =>
  overheadBytes + channel.length + message.length + (pattern?.length ?? 0)

export class Subscription {
  private readonly options: SubscriptionOptions
  private readonly names: readonly (readonly [kind: 'channel' | 'pattern', name: string])[]
  private readonly unread = new Fifo<PublishedMessage | Buffer>()
  private unreadBytes = 0
  private isClosed = false
  private error: Error | null = null
  private wake: () => void = () => {}

  private constructor(options: SubscriptionOptions) {
    this.options = options
    this.names = [
      ...options.channels.map(name => ['channel', toLatin1(name)] as const),
      ...options.patterns.map(name => ['pattern', toLatin1(name)] as const),
    ]
  }

  /** Throws INVALID_ARGUMENT and DENIED. The caller must abort the signal in the end, also after an error. */
  static async open(options: SubscriptionOptions): Promise<Subscription> {
    const { service, channels, patterns, memory, signal } = options
    const count = channels.length + patterns.length
    if (count === 0 || count > subscriptionLimits.namesMax) {
      const accepted = `1 to ${subscriptionLimits.namesMax} channels and patterns`
      throw invalid('subscription', accepted)
    }
    memory.add(count * overheadBytes)
    const subscription = new Subscription(options)
    if (signal.aborted) subscription.close()
    signal.addEventListener('abort', () => subscription.close(), { once: true })
    const subscribe = () => subscription.subscribe()
    if (subscription.names.some(([, name]) => isKeyspaceChannel(name)))
      await service.keyNotifications.join(subscribe)
    else subscribe()
    return subscription
  }

  /**
   * The next messages, or none after `waitMs` or an abort, or one large message that is encoded and shared. Throws
   * SLOW_SUBSCRIBER, and DENIED if a right was revoked.
   */
  async next(waitMs: number): Promise<PublishedMessage[] | Buffer> {
    if (this.unread.length === 0 && !this.isClosed) await this.wait(waitMs)
    if (this.error !== null) throw this.error
    const batch: PublishedMessage[] = []
    let bytes = 0
    while (this.unread.length > 0 && bytes < subscriptionLimits.batchBytes) {
      const first = this.unread.first!
      if (Buffer.isBuffer(first) && batch.length > 0) break
      this.shift()
      if (Buffer.isBuffer(first)) return first
      batch.push(first)
      bytes += bytesOf(first)
    }
    return batch
  }

  private subscribe(): void {
    if (this.isClosed) return
    for (const [kind, name] of this.names)
      this.options.service.channels.subscribe(kind, name, this.receive, this.fail)
  }

  private readonly fail = (error: Error) => {
    this.error = error
    this.close()
  }

  private readonly receive: Subscriber = (channel, bytes, pattern) => {
    if (this.isClosed) return
    const { format, memory } = this.options
    const isAlone = bytes.length >= subscriptionLimits.aloneBytes
    // A short message may be a view of a large network buffer, which the queue would keep alive without counting it.
    const message = !isAlone && bytes.length * 2 < bytes.buffer.byteLength ? new Uint8Array(bytes) : bytes
    const queued = {
      channel: fromLatin1(channel),
      message,
      pattern: pattern === null ? null : fromLatin1(pattern),
    }
    const max = subscriptionLimits.unreadBytesMax
    if (this.unreadBytes + bytesOf(queued) > max) {
      memory.noteSlowSubscriber(max)
      this.fail(new RoundhouseError('SLOW_SUBSCRIBER', { max }))
      return
    }
    if (isAlone) {
      const encoded = encodeOnce(bytes, [format.name, channel, pattern], () => format.encode(queued))
      this.unread.push(encoded)
      this.unreadBytes += encoded.length
      memory.holdShared(encoded)
    } else {
      this.unread.push(queued)
      this.account(bytesOf(queued))
    }
    this.wake()
  }

  private close(): void {
    this.isClosed = true
    for (const [kind, name] of this.names) this.options.service.channels.unsubscribe(kind, name, this.receive)
    while (this.unread.length > 0) this.shift()
    this.wake()
  }

  private shift(): void {
    const first = this.unread.shift()!
    if (Buffer.isBuffer(first)) {
      this.unreadBytes -= first.length
      this.options.memory.releaseShared(first)
    } else this.account(-bytesOf(first))
  }

  private account(bytes: number): void {
    this.unreadBytes += bytes
    this.options.memory.add(bytes)
  }

  private wait(ms: number): Promise<void> {
    return new Promise(resolve => {
      const cancel = this.options.clock.after(ms, () => this.wake())
      this.wake = () => {
        this.wake = () => {}
        cancel()
        resolve()
      }
    })
  }
}
