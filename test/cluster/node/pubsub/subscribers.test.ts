import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { turnLimits } from '../../../../src/base/lib/turn-budget.ts'
import type { Delivery, Message, Subscriber } from '../../../../src/cluster/node/pubsub/ports.ts'
import { Subscribers } from '../../../../src/cluster/node/pubsub/subscribers.ts'
import { WorkClock } from '../../../support/work-clock.ts'

const range = (count: number) => Array.from({ length: count }, (_, i) => i)
const messageOf = (channel: string, text: string): Message => ({
  kind: 'channel',
  channel: fromLatin1(channel),
  message: fromLatin1(text),
})

/** A write costs 20 µs, a message in it 0.2 µs, and a KiB 0.5 µs. */
function setUp() {
  const clock = new WorkClock()
  const subscribers = new Subscribers({ clock, log: silentLogger })
  const counts = { writes: 0 }
  const reader =
    (into: Delivery[] = []): Subscriber =>
    deliveries => {
      counts.writes++
      into.push(...deliveries)
      clock.work(deliveries.reduce((ms, { message }) => ms + 0.0002 + message.length / 2e6, 0.02))
    }
  /** Asserts that the delivery takes several turns, and that none of them is long. */
  const deliver = async (messages: readonly Message[]) => {
    const delivered = subscribers.deliver(messages)
    const turns = await clock.runTurns()
    const firstMs = clock.now() - turns.reduce((sum, ms) => sum + ms, 0)
    assert.ok(turns.length > 1)
    assert.ok(Math.max(firstMs, ...turns) < 1.3 * turnLimits.ms, `${firstMs} ${turns}`)
    return delivered
  }
  return { subscribers, counts, reader, deliver }
}

describe('the delivery to the subscribers of a node', () => {
  it('gives many subscribers the messages of all channels in order, with few writes', async () => {
    const { subscribers, counts, reader, deliver } = setUp()
    const inboxes = range(500).map((): Delivery[] => [])
    for (const subscriber of inboxes.map(reader))
      for (const channel of ['0', '1']) subscribers.add('channel', channel, subscriber)
    const texts = range(600).map(String)
    const receivers = await deliver(texts.map((text, i) => messageOf(`${i % 2}`, text)))
    assert.deepEqual(new Set(receivers), new Set([500]))
    assert.deepEqual(
      inboxes[0]!.map(({ message }) => toLatin1(message)),
      texts,
    )
    // One object, and so one encoding, serves all subscribers.
    assert.ok(
      inboxes.every(inbox => inbox.length === 600 && inbox.every((each, i) => each === inboxes[0]![i])),
    )
    assert.equal(counts.writes, 3 * 500)
  })

  it('divides the subscribers of one message', async () => {
    const { subscribers, reader, deliver } = setUp()
    for (const _ of range(10_000)) subscribers.add('channel', 'c', reader())
    assert.deepEqual(await deliver([messageOf('c', 'm')]), [10_000])
  })

  it('divides the patterns of one subscriber, and holds few encodings of a large message', async () => {
    const { subscribers, counts, reader, deliver } = setUp()
    const subscriber = reader()
    for (const i of range(300)) subscribers.add('pattern', `[c${i}]`, subscriber)
    assert.deepEqual(await deliver([messageOf('c', 'm'.repeat(1 << 20))]), [300])
    assert.equal(counts.writes, 300)
  })

  it('pauses within the match of a pattern that backtracks', async () => {
    const clock = Object.assign(new WorkClock(), { now: () => 6 * reads++ })
    let reads = 0
    const subscribers = new Subscribers({ clock, log: silentLogger })
    for (const end of 'bc') subscribers.add('pattern', `*${'a'.repeat(200)}${end}`, () => {})
    const delivered = subscribers.deliver([messageOf(`${'a'.repeat(2_000)}b`, 'm')])
    assert.ok((await clock.runTurns()).length > 20)
    assert.deepEqual(await delivered, [1])
  })

  it('counts and serves only the subscriptions that last from the arrival of a message to its delivery', async () => {
    const { subscribers, reader, deliver } = setUp()
    const missed: Delivery[] = []
    const [leaving, returning, late] = [reader(missed), reader(missed), reader(missed)]
    subscribers.add('channel', 'c', () => {
      subscribers.remove('channel', 'c', leaving)
      subscribers.remove('channel', 'c', returning)
      subscribers.add('channel', 'c', returning)
      subscribers.add('channel', 'c', late)
    })
    for (const each of [...range(1_000).map(() => reader()), leaving, returning])
      subscribers.add('channel', 'c', each)
    const receivers = await deliver(range(300).map(() => messageOf('c', 'm')))
    assert.deepEqual([new Set(receivers), missed], [new Set([1_001]), []])
  })
})
