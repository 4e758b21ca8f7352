/** roundhouse.v1.PubSub: channels, and the waiting half of a blocking pop. */

import { waitMsMax } from '../../base/api/pubsub/blocking-pops.ts'
import { keepAliveMs } from '../../base/api/pubsub/keep-alive.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import {
  PublishRequest,
  PublishResponse,
  PubSubService,
  SubscribeRequest,
  SubscribeResponse,
  WaitForElementRequest,
  WaitForElementRequest_Type,
  WaitForElementResponse,
} from '../../base/gen/roundhouse/v1/pubsub.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { encodeMessage } from '../../base/net/grpc/proto-io.ts'
import { isExpected, statusOf } from '../../base/net/grpc/status.ts'
import { waitForElement } from '../../cluster/node/pubsub/commands.ts'
import { waitForEntry } from '../../cluster/node/redis-streams/wait-for-entry.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { MessageFormat } from '../shared/shared-messages.ts'
import { publishedMessageOf, Subscription } from '../shared/subscription.ts'
import type { Call, Handlers } from './call.ts'
import { type Arrived, rawMethod, unaryOf } from './method.ts'
import { PacedWriter } from './paced-writer.ts'
import { traceOf } from './trace.ts'

export const pubsubMethods = {
  publish: rawMethod(PubSubService.publish, PublishRequest),
  subscribe: rawMethod(PubSubService.subscribe, SubscribeRequest),
  waitForElement: rawMethod(PubSubService.waitForElement, WaitForElementRequest),
}

/** Each key of a wait costs a watch and a read. */
const waitKeysMax = 1_000
/** The messages of one request that are in flight at a time, so that those of other publishers can come between. */
const publishedMax = 1_024
const emptyMessage = Buffer.alloc(0)

type Serve<Request> = (request: Request, call: Call<unknown>, signal: AbortSignal) => Promise<void>

export class PubSubHandlers {
  private readonly options: ProtocolOptions
  private readonly open = new Set<Call<unknown>>()

  constructor(options: ProtocolOptions) {
    this.options = options
  }

  /** Ends all streams with SHUTTING_DOWN. */
  endStreams(): void {
    for (const call of [...this.open]) call.fail(statusOf(new RoundhouseError('SHUTTING_DOWN', {})))
  }

  handlers(): Handlers<typeof pubsubMethods> {
    return {
      publish: unaryOf(this.options.onUnexpected)(
        async ({ channel, messages }: PublishRequest, { channels }, _principal, _session, call) => {
          const trace = traceOf(call)
          const receivers: number[] = []
          for (let from = 0; from < messages.length; from += publishedMax) {
            if (from > 0) await turnBudgetOf(this.options.clock).pause('publishing messages')
            const part = messages.slice(from, from + publishedMax)
            receivers.push(
              ...(await Promise.all(part.map(each => channels.publish(channel, each, false, trace)))),
            )
          }
          return encodeMessage(PublishResponse, { receivers })
        },
      ),
      subscribe: call => void this.stream(call, this.subscribe),
      waitForElement: call => void this.stream(call, this.waitForElement),
    }
  }

  /** Runs a streaming call. The signal aborts when the call ends for any reason. */
  private async stream<Request>(call: Call<Arrived<Request>>, serve: Serve<Request>): Promise<void> {
    const ended = new AbortController()
    call.once('cancelled', () => ended.abort())
    this.open.add(call)
    call.memory.markRunning()
    try {
      const { message, error } = call.request
      if (message === null) throw error
      await serve(message, call, ended.signal)
      call.end()
    } catch (error) {
      if (!isExpected(error)) this.options.onUnexpected(error)
      call.fail(statusOf(error))
    } finally {
      ended.abort()
      call.memory.ended()
      this.open.delete(call)
    }
  }

  private readonly subscribe: Serve<SubscribeRequest> = async ({ channels, patterns }, call, signal) => {
    const { principal, memory } = call
    const { clock } = this.options
    const subscription = await Subscription.open({
      service: principal.service,
      clock,
      memory,
      format,
      channels,
      patterns,
      signal,
    })
    const writer = new PacedWriter(call)
    await writer.write(emptyMessage)
    while (!signal.aborted) {
      const { bytes, isShared } = await subscription.next(keepAliveMs)
      await writer.write(bytes, isShared)
    }
  }

  private readonly waitForElement: Serve<WaitForElementRequest> = async (
    { type, keys, waitMs, afterIds, group, count, database },
    call,
    signal,
  ) => {
    if (keys.length === 0 || keys.length > waitKeysMax || waitMs > waitMsMax) {
      const accepted = `1 to ${waitKeysMax} keys and a wait_ms of at most ${waitMsMax}`
      throw invalid('wait for an element', accepted)
    }
    const { clock, messageTimeoutMs } = this.options
    let cancelKeepAlive = () => {}
    // The next keep-alive is scheduled only after this one has left, so a client that does not read costs nothing.
    const keepAlive = () =>
      call.write(emptyMessage, () => {
        if (!signal.aborted) cancelKeepAlive = clock.after(keepAliveMs, keepAlive)
      })
    signal.addEventListener('abort', () => cancelKeepAlive(), { once: true })
    keepAlive()
    const { service } = call.principal
    const wait = { keys, database, waitMs, timeoutMs: messageTimeoutMs, signal, origin: traceOf(call) }
    const key = await (type === WaitForElementRequest_Type.STREAM
      ? waitForEntry(service, { ...wait, afterIds, group, count })
      : waitForElement(service, {
          ...wait,
          type: type === WaitForElementRequest_Type.SORTED_SET ? 'zset' : 'list',
        }))
    const result: WaitForElementResponse['result'] =
      key === null ? { $case: 'timedOut', value: true } : { $case: 'readyKey', value: key as Buffer }
    call.write(encodeMessage(WaitForElementResponse, { result }))
  }
}

/** Protocol Buffers merge concatenated responses into one that has all their messages. */
const format: MessageFormat = {
  name: 'grpc',
  encode(delivery) {
    const { channel, message, pattern } = publishedMessageOf(delivery)
    const published = {
      channel: channel as Buffer,
      message: message as Buffer,
      pattern: (pattern ?? undefined) as Buffer | undefined,
    }
    return encodeMessage(SubscribeResponse, { messages: [published] })
  },
}
