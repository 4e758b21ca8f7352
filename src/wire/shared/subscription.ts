/**
 * A fixed set of channels and patterns whose messages are pulled in batches, for gRPC and HTTP. Publishers never wait for a
 * subscriber: one that falls too far behind is ended with SLOW_SUBSCRIBER, so it never misses a message without an error.
 */
import type { PublishedMessage } from '../../base/api/json/message.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { type Clock, Pause } from '../../base/lib/clock.ts'
import { turnOfReceiver, visitEach } from '../../base/lib/fan-out.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { type TurnBudget, turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { Delivery, Subscriber } from '../../cluster/node/pubsub/ports.ts'
import { isKeyspaceChannel } from '../../cluster/node/pubsub/subscribers.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { CallMemory } from './connections.ts'
import { encodeOnce, type MessageFormat } from './shared-messages.ts'

export const subscriptionLimits = {
  /** Twice the largest request, so that a single burst does not end a subscriber that keeps up. */
  unreadBytesMax: 32 * 1024 * 1024,
  namesMax: 10_000,
  /** A batch ends with the message that reaches this size. */
  batchBytes: 128 * 1024,
  /** A message of this size is a batch of its own, which is not copied. */
  aloneBytes: 64 * 1024,
  /** The batches of one increment while more than an eighth of `unreadBytesMax` is unread. */
  catchUpBatches: 16,
} as const

export interface SubscriptionOptions {
  readonly service: Pick<Service, 'channels' | 'keyNotifications'>
  readonly clock: Clock
  readonly memory: Pick<CallMemory, 'add' | 'holdShared' | 'releaseShared' | 'noteSlowSubscriber'>
  readonly format: MessageFormat
  readonly channels: readonly Bytes[]
  readonly patterns: readonly Bytes[]
  /** Ends the subscription. */
  readonly signal: AbortSignal
}

/** The approximate memory of a queued message, or of a subscribed name, beyond its bytes. */
const overheadBytes = 256

/** Encoded messages. */
export interface MessageBatch {
  /** Empty if there is no message. */
  readonly bytes: Buffer
  /** Whether other subscribers hold the same buffer. */
  readonly isShared: boolean
}

export function publishedMessageOf({ channel, message, pattern }: Delivery): PublishedMessage {
  return { channel: fromLatin1(channel), message, pattern: pattern === null ? null : fromLatin1(pattern) }
}

const isAlone = (encoded: Buffer) => encoded.length >= subscriptionLimits.aloneBytes

export class Subscription {
  private readonly options: SubscriptionOptions
  private readonly names: readonly (readonly [kind: 'channel' | 'pattern', name: string])[]
  private readonly budget: TurnBudget
  private readonly unread = new Fifo<Buffer>()
  private unreadBytes = 0
  private batches = 0
  private isClosed = false
  private error: Error | null = null
  private readonly pause = new Pause()

  private constructor(options: SubscriptionOptions) {
    this.options = options
    this.budget = turnBudgetOf(options.clock)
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
    else await subscribe()
    return subscription
  }

  /** The next messages, or none after `waitMs` or an abort. Throws SLOW_SUBSCRIBER, and DENIED if a right was revoked. */
  async next(waitMs: number): Promise<MessageBatch> {
    const { unread } = this
    if (unread.length === 0 && !this.isClosed) await this.pause.wait(waitMs, this.options.clock)
    // A turn can queue more than one batch, so with one batch per turn even a client that reads at once would reach the limit.
    const { unreadBytesMax, catchUpBatches } = subscriptionLimits
    if (this.unreadBytes <= unreadBytesMax / 8 || ++this.batches % catchUpBatches === 0)
      await turnOfReceiver(this.budget, 'sending published messages')
    if (this.error !== null) throw this.error
    if (unread.length > 0 && isAlone(unread.first!)) return { bytes: this.shift(), isShared: true }
    const batch: Buffer[] = []
    let bytes = 0
    while (unread.length > 0 && !isAlone(unread.first!) && bytes < subscriptionLimits.batchBytes) {
      bytes += overheadBytes + unread.first!.length
      batch.push(this.shift())
    }
    return { bytes: Buffer.concat(batch), isShared: false }
  }

  private subscribe(): void | Promise<void> {
    const work = visitEach(this.names, ([kind, name]) => {
      if (!this.isClosed) this.options.service.channels.subscribe(kind, name, this.receive, this.fail)
    })
    return this.budget.run('subscribing to channels', work)
  }

  private readonly fail = (error: Error) => {
    this.error = error
    this.close()
  }

  private readonly receive: Subscriber = deliveries => {
    const { format, memory } = this.options
    const max = subscriptionLimits.unreadBytesMax
    for (const delivery of deliveries) {
      if (this.isClosed) return
      const encoded = encodeOnce(delivery, format)
      if (this.unreadBytes + overheadBytes + delivery.message.length > max) {
        memory.noteSlowSubscriber(max)
        this.fail(new RoundhouseError('SLOW_SUBSCRIBER', { max }))
        return
      }
      this.unread.push(encoded)
      if (isAlone(encoded)) {
        this.unreadBytes += encoded.length
        memory.holdShared(encoded)
      } else this.account(overheadBytes + encoded.length)
    }
    this.pause.wake()
  }

  private close(): void {
    if (this.isClosed) return
    this.isClosed = true
    const { channels } = this.options.service
    const work = visitEach(this.names, ([kind, name]) => channels.unsubscribe(kind, name, this.receive))
    void this.budget.run('unsubscribing from channels', work)
    while (this.unread.length > 0) this.shift()
    this.pause.wake()
  }

  private shift(): Buffer {
    const first = this.unread.shift()!
    if (isAlone(first)) {
      this.unreadBytes -= first.length
      this.options.memory.releaseShared(first)
    } else this.account(-overheadBytes - first.length)
    return first
  }

  private account(bytes: number): void {
    this.unreadBytes += bytes
    this.options.memory.add(bytes)
  }
}
