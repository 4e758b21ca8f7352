/** `client.subscribe`: an async iterable of published messages that resubscribes on another node after a failure. */
import { PubSubClient, type SubscribeResponse } from '../../base/gen/roundhouse/v1/pubsub.ts'
import type { Decode } from '../commands/reply.ts'
import type { Engine } from '../core/engine.ts'
import type { Deadline } from '../core/pending-call.ts'
import { Follow } from './follow.ts'

export interface ChannelMessage<Data> {
  readonly channel: Data
  readonly message: Data
  /** The pattern that matched, or null for a subscription by name. */
  readonly pattern: Data | null
}

export interface SubscriptionOptions<Data> extends Deadline {
  readonly engine: Engine
  readonly channels: Buffer[]
  readonly patterns: Buffer[]
  readonly onReconnect: (() => void) | undefined
  readonly decode: Decode<Data>
}

export class Subscription<Data> implements AsyncIterable<ChannelMessage<Data>> {
  private readonly options: SubscriptionOptions<Data>
  private readonly follow: Follow<SubscribeResponse>
  private readonly responses: AsyncGenerator<SubscribeResponse, void, void>
  private readonly confirmed: Promise<unknown>
  private isInterrupted = false
  private isIterated = false
  private isClosed = false

  /** Use `Client.subscribe`. It starts subscribing at once. */
  constructor(options: SubscriptionOptions<Data>) {
    const { engine, channels, patterns, timeoutMs, signal } = options
    this.options = options
    this.follow = new Follow({
      engine,
      name: 'SUBSCRIBE',
      key: null,
      timeoutMs,
      signal,
      retryUntilMs: Number.POSITIVE_INFINITY,
      open: link => link.open(PubSubClient, each => each.subscribe, { channels, patterns }),
      onInterrupt: () => {
        this.isInterrupted = true
      },
    })
    this.responses = this.follow.responses()
    // The first response is the confirmation and has no messages.
    this.confirmed = this.responses.next().then(() => {
      this.isInterrupted = false
    })
    // `ready` and the iterator report the error.
    this.confirmed.catch(() => {})
  }

  /** Resolves when a node has confirmed the subscription. Rejects if none does within the client's timeout. */
  async ready(): Promise<void> {
    await this.confirmed
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<ChannelMessage<Data>, void, void> {
    if (this.isIterated) throw new TypeError('a subscription can be iterated only once')
    this.isIterated = true
    const { decode, onReconnect, signal } = this.options
    try {
      await this.confirmed
      for await (const { messages } of this.responses) {
        if (this.isInterrupted) onReconnect?.()
        this.isInterrupted = false
        for (const { channel, message, pattern } of messages) {
          if (this.isClosed || signal?.aborted) break
          yield {
            channel: decode(channel),
            message: decode(message),
            pattern: pattern === undefined ? null : decode(pattern),
          }
        }
      }
    } finally {
      this.close()
    }
  }

  /** Unsubscribes and ends the iteration without an error. */
  close(): void {
    this.isClosed = true
    this.follow.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }
}
