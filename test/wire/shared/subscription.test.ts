import assert from 'node:assert/strict'
import { it } from 'node:test'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import type { Subscriber } from '../../../src/cluster/node/pubsub/ports.ts'
import { Subscription, type SubscriptionOptions } from '../../../src/wire/shared/subscription.ts'
import { settle } from '../../support/manual-clock.ts'
import { WorkClock } from '../../support/work-clock.ts'

it('keeps a subscriber that reads at once although every turn is spent and brings many batches', async () => {
  const clock = new WorkClock()
  const message = Buffer.alloc(16 * 1024)
  let deliver: Subscriber = () => {}
  const channels = {
    subscribe: (_kind: string, _name: string, subscriber: Subscriber) => {
      deliver = subscriber
    },
    unsubscribe: () => {},
  }
  const subscription = await Subscription.open({
    service: { channels } as unknown as SubscriptionOptions['service'],
    clock,
    memory: { add() {}, holdShared() {}, releaseShared() {}, noteSlowSubscriber() {} },
    format: { name: 'test', encode: () => message },
    channels: [fromLatin1('c')],
    patterns: [],
    signal: new AbortController().signal,
  })
  const [turns, perTurn] = [60, 64]
  let turn = 0
  const publish = () => {
    clock.work(10)
    deliver(Array.from({ length: perTurn }, () => ({ channel: 'c', message, pattern: null, encodings: {} })))
    if (++turn < turns) clock.immediately(publish)
  }
  const read = async () => {
    for (let bytes = 0; bytes < turns * perTurn * message.length; clock.work(10))
      bytes += (await subscription.next(1_000)).bytes.length
  }
  const all = assert.doesNotReject(read())
  await settle()
  clock.immediately(publish)
  await Promise.all([clock.runTurns(), all])
})
