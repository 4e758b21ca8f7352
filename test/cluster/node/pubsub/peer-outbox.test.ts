import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { sleep } from '../../../../src/base/lib/clock.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import type { Call, CallResult, Peers } from '../../../../src/cluster/node/ports.ts'
import { Channels } from '../../../../src/cluster/node/pubsub/channels.ts'
import { peersOf } from '../../../support/call-target.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

const never = new Promise<CallResult>(() => {})

/** A publisher's node, and another one with a subscriber. That node's turns take a second while it has more to deliver. */
function setUp() {
  const clock = new ManualClock()
  const slowClock = Object.assign(new ManualClock(), {
    now: () => clock.now() + remote.workedMs,
    idleMs: () => 0,
    immediately: (run: () => void) => void clock.after(1_000, run),
  })
  const node = new Channels({ clock: slowClock, others: () => [], peers: null as never, log: silentLogger })
  const remote = { workedMs: 0, received: 0, isDown: false, serve: node.received.bind(node) }
  node.subscribe('channel', 'c', ({ length }) => {
    remote.received += length
    remote.workedMs += 20
  })
  const execute = (_: string, call: Call, graceMs: number) => {
    const afterMs = call.timeoutMs + graceMs
    const timeout = sleep(clock, afterMs).then(() => {
      throw new RoundhouseError('DEADLINE', { afterMs, what: 'a call' })
    })
    return Promise.race([remote.serve(call), timeout])
  }
  const local = new Channels({
    clock,
    others: () => (remote.isDown ? [] : ['b']),
    peers: peersOf(execute) as Peers,
    log: silentLogger,
    backlogBytesMax: 1_500_000,
    overloadBytes: 20_000_000,
  })
  const replies: (number | string)[] = []
  const message = new Uint8Array(1 << 20)
  const publish = (count: number, bytes = message.length) => {
    for (let i = 0; i < count; i++)
      local.publish(fromLatin1('c'), message.subarray(0, bytes), false).then(
        receivers => replies.push(receivers),
        ({ code }) => replies.push(code),
      )
  }
  return { clock, remote, publish, replies }
}

describe('the messages for another node', () => {
  it('wait for as long as it is delivering', async () => {
    const { clock, remote, publish, replies } = setUp()
    publish(2_000, 1)
    await clock.pass(3_000)
    assert.deepEqual(replies, [])
    await clock.pass(60_000)
    assert.deepEqual([replies.length, new Set(replies), remote.received], [2_000, new Set([1]), 2_000])
  })

  it('all arrive although they exceed the backlog of a failing node, and are rejected beyond the memory of all connections', async () => {
    const { clock, remote, publish, replies } = setUp()
    publish(21)
    await clock.pass(60_000)
    assert.deepEqual([replies, remote.received], [['OVERLOADED', ...Array(20).fill(1)], 20])
  })

  it('are discarded down to the limit if it does not respond, and altogether once it is down', async () => {
    const { clock, remote, publish, replies } = setUp()
    remote.serve = () => never
    publish(5)
    await clock.pass(1_200)
    assert.deepEqual(replies, [0, 0, 0, 0])
    publish(1)
    remote.isDown = true
    await clock.pass(1_200)
    assert.deepEqual(replies, [0, 0, 0, 0, 0, 0])
  })

  for (const [release, reply] of [
    ['this', { kind: 'count', count: 0 }],
    ['an earlier', { kind: 'list', items: [] }],
  ] as const)
    it(`do not wait for a batch that a node of ${release} release has not received`, async () => {
      const { clock, remote, publish, replies } = setUp()
      remote.serve = ({ args }) =>
        args.length > 0 ? never : Promise.resolve({ reply, revision: 0, lagMs: 0 })
      publish(1)
      await clock.pass(1_000)
      assert.deepEqual(replies, [0])
    })
})
