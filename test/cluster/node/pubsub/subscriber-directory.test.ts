import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { parsePeerRequest } from '../../../../src/cluster/node/peer-methods.ts'
import { SubscriberDirectory } from '../../../../src/cluster/node/pubsub/subscriber-directory.ts'
import { receiversOf } from '../../../../src/core/commands/scripts/receivers.ts'

function pair() {
  const state = { nowMs: 0, isCut: false, calls: 0 }
  const clock = { now: () => state.nowMs, wall: () => state.nowMs, after: () => () => {} }
  const random = new Prng(1)
  const start = (self: 'a' | 'b', other: 'a' | 'b'): SubscriberDirectory => {
    const request = async (address: string, _: string, body: string) => {
      state.calls++
      if (state.isCut) throw new RoundhouseError('UNREACHABLE', { address, why: 'it is down' })
      assert.ok(Buffer.byteLength(body) <= 1024 * 1024)
      return JSON.stringify({
        isKnown: nodes[other].receive(self, parsePeerRequest('CHANNEL.ANNOUNCE', body)),
      })
    }
    return new SubscriberDirectory({
      clock,
      random,
      peers: { request },
      others: () => [other],
    })
  }
  const nodes = { a: start('a', 'b'), b: start('b', 'a') }
  const tick = async (seconds = 1) => {
    state.nowMs += 1_000 * seconds
    nodes.a.tick()
    nodes.b.tick()
    await turn()
  }
  const atB = (channel: string, isSharded = false) => receiversOf(nodes.b.counts, channel, isSharded)
  return { nodes, state, start, tick, atB }
}

describe('the subscriber directory', () => {
  it('counts the subscribers of all nodes by name and by pattern, and shard channels apart', async () => {
    const { nodes, atB } = pair()
    nodes.a.set('channel', 'news today', 2)
    nodes.a.set('pattern', 'n*', 1)
    nodes.a.set('sharded', 'news today', 7)
    nodes.b.set('channel', 'news today', 1)
    await nodes.a.announced()
    assert.deepEqual([atB('news today'), atB('news today', true), atB('now'), atB('other')], [4, 7, 1, 0])
    nodes.a.set('pattern', 'n*', 0)
    await nodes.a.announced()
    assert.deepEqual([atB('news today'), atB('now')], [3, 0])
  })

  it('splits many names into calls within the size limit', async () => {
    const { nodes } = pair()
    for (let i = 0; i < 3_000; i++) nodes.a.set('channel', `${i}${'\x01'.repeat(100)}`, 1)
    await nodes.a.announced()
    assert.equal(nodes.b.counts.channel.size, 3_000)
  })

  it('recovers from a lost announcement, a restarted receiver and a silent sender', async () => {
    const { nodes, state, start, tick, atB } = pair()
    nodes.a.set('channel', 'old', 1)
    await nodes.a.announced()
    state.isCut = true
    nodes.a.set('channel', 'old', 0)
    nodes.a.set('channel', 'new', 1)
    await nodes.a.announced()
    state.isCut = false
    await tick()
    assert.deepEqual([atB('old'), atB('new')], [0, 1])
    nodes.b = start('b', 'a')
    await tick()
    assert.equal(atB('new'), 1)
    state.isCut = true
    await tick(6)
    assert.equal(atB('new'), 0)
  })

  it('sends nothing without subscribers', async () => {
    const idle = pair()
    await idle.tick()
    assert.equal(idle.state.calls, 0)
  })
})
