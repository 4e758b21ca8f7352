import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { parsePeerRequest } from '../../../../src/cluster/node/peer-methods.ts'
import type { Call, Peers } from '../../../../src/cluster/node/ports.ts'
import { Channels } from '../../../../src/cluster/node/pubsub/channels.ts'
import type { Subscriber } from '../../../../src/cluster/node/pubsub/ports.ts'
import { peersOf } from '../../../support/call-target.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

/** Nodes a, b, … keyed by address. The nodes in `down` do not respond. */
function cluster(...names: string[]) {
  const nodes = new Map<string, Channels>()
  const down = new Set<string>()
  const clock = Object.assign(new ManualClock(), { immediately: queueMicrotask })
  const calls: string[] = []
  const execute = async (address: string, call: Call) => {
    calls.push(`${address} ${call.args.length / 3}`)
    if (down.has(address)) throw new RoundhouseError('UNREACHABLE', { address, why: 'it is down' })
    return nodes.get(address)!.received(call)
  }
  const old = new Set<string>()
  const request: Peers['request'] = async (address, method, body) => {
    if (down.has(address)) throw new RoundhouseError('UNREACHABLE', { address, why: 'it is down' })
    if (old.has(address)) throw new RoundhouseError('UNKNOWN_COMMAND', { command: method })
    return JSON.stringify(await nodes.get(address)!.countLocally(parsePeerRequest('CHANNEL.COUNT', body)))
  }
  const warnings: unknown[] = []
  const log = { ...silentLogger, warn: (_: string, facts?: unknown) => void warnings.push(facts) }
  for (const name of names) {
    const others = () => names.filter(each => each !== name)
    nodes.set(name, new Channels({ clock, others, peers: { ...peersOf(execute), request } as Peers, log }))
  }
  const publish = (name: string, channel: string, message: string, isSharded = false) =>
    nodes.get(name)!.publish(fromLatin1(channel), fromLatin1(message), isSharded)
  return { node: (name: string) => nodes.get(name)!, publish, down, old, calls, warnings }
}

describe('channels', () => {
  it('deliver a message to subscribers on all nodes, by name and by pattern', async () => {
    const { node, publish } = cluster('a', 'b')
    const received: string[] = []
    const receive =
      (caller: string): Subscriber =>
      deliveries => {
        for (const { channel, message, pattern } of deliveries)
          received.push(`${caller} ${channel} ${toLatin1(message)} ${pattern}`)
      }
    node('a').subscribe('channel', 'news', receive('1'))
    node('b').subscribe('channel', 'news', receive('2'))
    node('b').subscribe('pattern', 'n*', receive('3'))
    node('b').subscribe('sharded', 'news', receive('4'))
    assert.equal(await publish('a', 'news', 'hello'), 3)
    assert.deepEqual(received, ['1 news hello null', '2 news hello null', '3 news hello n*'])
    assert.equal(await publish('a', 'news', 'x', true), 1)
    assert.equal(await publish('a', 'other', 'x'), 0)
  })

  it('split a burst of short messages into calls that stay within the argument limit', async () => {
    const { publish, calls } = cluster('a', 'b')
    await Promise.all(Array.from({ length: 34_000 }, () => publish('a', 'c', '')))
    assert.ok(
      calls.every(call => 3 * Number(call.split(' ')[1]) <= 100_000),
      calls.join(),
    )
  })

  it('preserve message order and batch waiting messages', async () => {
    const { node, publish, calls } = cluster('a', 'b')
    const received: string[] = []
    node('b').subscribe('channel', 'c', all => received.push(...all.map(({ message }) => toLatin1(message))))
    const numbers = Array.from({ length: 50 }, (_, i) => `${i}`)
    await Promise.all(numbers.map(each => publish('a', 'c', each)))
    assert.deepEqual(received, numbers)
    assert.deepEqual(calls, ['b 50'])
  })

  it('tolerate a node that does not respond', async () => {
    const { node, publish, down } = cluster('a', 'b', 'c')
    node('c').subscribe('channel', 'news', () => {})
    down.add('b')
    assert.equal(await publish('a', 'news', 'hello'), 1)
  })

  it('count the subscribers of all nodes, or of one', async () => {
    const { node } = cluster('a', 'b')
    for (const name of ['a', 'b', 'b']) node(name).subscribe('channel', 'news\xff', () => {})
    node('b').subscribe('channel', 'sport', () => {})
    node('b').subscribe('sharded', 'sport', () => {})
    const count = async (...args: Parameters<Channels['count']>) =>
      Object.fromEntries(await node('a').count(...args))
    assert.deepEqual(await count({ kind: 'channel' }, 'cluster'), { 'news\xff': 3, sport: 1 })
    assert.deepEqual(await count({ kind: 'channel' }, 'node'), { 'news\xff': 1 })
    assert.deepEqual(await count({ kind: 'channel', pattern: 's*' }, 'cluster'), { sport: 1 })
    assert.deepEqual(await count({ kind: 'sharded', names: ['sport', 'sport', 'x'] }, 'cluster'), {
      sport: 1,
    })
  })

  it('leave an unreachable node and one that rejects the call out of a count, and log each once', async () => {
    const { node, down, old, warnings } = cluster('a', 'b', 'c', 'd')
    for (const name of ['b', 'c', 'd']) node(name).subscribe('channel', 'news', () => {})
    down.add('b')
    old.add('c')
    for (let i = 0; i < 2; i++)
      assert.deepEqual([...(await node('a').count({ kind: 'channel' }, 'cluster'))], [['news', 1]])
    assert.deepEqual(warnings, [
      { address: 'b', code: 'UNREACHABLE' },
      { address: 'c', code: 'UNKNOWN_COMMAND' },
    ])
  })

  it('forget a subscriber that has disconnected', async () => {
    const { node, publish } = cluster('a')
    const receive = () => {}
    node('a').subscribe('pattern', '*', receive)
    assert.deepEqual(await node('a').countLocally({ kind: 'pattern' }), [['*', 1]])
    node('a').unsubscribe('pattern', '*', receive)
    assert.deepEqual(await node('a').countLocally({ kind: 'pattern' }), [])
    assert.equal(await publish('a', 'news', 'hello'), 0)
  })
})
