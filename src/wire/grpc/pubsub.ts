/** roundhouse.v1.PubSub: channels, and the waiting half of a blocking pop. */

import { waitMsMax } from '../../base/api/pubsub/blocking-pops.ts'
import { keepAliveMs } from '../../base/api/pubsub/keep-alive.ts'
import { invalid } from '../../base/errors.ts'
import {
  type PublishRequest,
  PublishResponse,
  PubSubService,
  type SubscribeRequest,
  SubscribeResponse,
  type WaitForElementRequest,
  WaitForElementRequest_Type,
  WaitForElementResponse,
} from '../../base/gen/roundhouse/v1/pubsub.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { encodeMessage } from '../../base/net/grpc/proto-io.ts'
import { waitForElement } from '../../cluster/node/pubsub/commands.ts'
import { waitForEntry } from '../../cluster/node/redis-streams/wait-for-entry.ts'
import type { MessageFormat } from '../shared/shared-messages.ts'
import { publishedMessageOf, Subscription } from '../shared/subscription.ts'
import type { Handlers } from './call.ts'
import { rawMethods } from './method.ts'
import { PacedWriter } from './paced-writer.ts'
import type { Serving } from './serving.ts'
import { traceOf } from './trace.ts'

export const pubsubMethods = rawMethods(PubSubService)

/** Each key of a wait costs a watch and a read. */
const waitKeysMax = 1_000
/** How many messages of one request are in flight at a time. The limit lets the messages of other publishers come between them. */
const publishedMax = 1_024
const emptyMessage = Buffer.alloc(0)

export function pubsubHandlers(serving: Serving): Handlers<typeof pubsubMethods> {
  const { clock, messageTimeoutMs } = serving.options

  const publish = serving.unary<PublishRequest>(async ({ channel, messages }, { channels }, _, call) => {
    const trace = traceOf(call)
    const receivers: number[] = []
    for (let from = 0; from < messages.length; from += publishedMax) {
      if (from > 0) await turnBudgetOf(clock).pause('publishing messages')
      const part = messages.slice(from, from + publishedMax)
      receivers.push(...(await Promise.all(part.map(each => channels.publish(channel, each, false, trace)))))
    }
    return encodeMessage(PublishResponse, { receivers })
  })

  const subscribe = serving.streaming<SubscribeRequest>(async ({ channels, patterns }, call, signal) => {
    const { principal, memory } = call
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
      await writer.write(bytes, isShared ? 'shared' : 'own')
    }
  })

  const wait = serving.streaming<WaitForElementRequest>(async (request, call, signal) => {
    const { type, keys, waitMs, afterIds, group, count, database } = request
    if (keys.length === 0 || keys.length > waitKeysMax || waitMs > waitMsMax) {
      const accepted = `1 to ${waitKeysMax} keys and a wait_ms of at most ${waitMsMax}`
      throw invalid('wait for an element', accepted)
    }
    let cancelKeepAlive = () => {}
    // The next keep-alive is scheduled only after this one has left, so a client that does not read costs nothing.
    const keepAlive = () =>
      call.write(emptyMessage, () => {
        if (!signal.aborted) cancelKeepAlive = clock.after(keepAliveMs, keepAlive)
      })
    signal.addEventListener('abort', () => cancelKeepAlive(), { once: true })
    keepAlive()
    const { service } = call.principal
    const options = { keys, database, waitMs, timeoutMs: messageTimeoutMs, signal, origin: traceOf(call) }
    const key = await (type === WaitForElementRequest_Type.STREAM
      ? waitForEntry(service, { ...options, afterIds, group, count })
      : waitForElement(service, {
          ...options,
          type: type === WaitForElementRequest_Type.SORTED_SET ? 'zset' : 'list',
        }))
    const result: WaitForElementResponse['result'] =
      key === null ? { $case: 'timedOut', value: true } : { $case: 'readyKey', value: key as Buffer }
    call.write(encodeMessage(WaitForElementResponse, { result }))
  })

  return { publish, subscribe, waitForElement: wait }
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
