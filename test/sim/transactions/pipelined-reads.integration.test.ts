/** The reads of one connection in several shards, which overlap without a transaction. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { TotalOrder } from '../../../src/cluster/node/total-order/total-order.ts'
import { prefixes } from '../../../src/core/keyspace/rows/rows.ts'
import { textOf } from '../client.ts'
import { keys, start } from './two-shards.ts'

function getAll(node: Node, names: readonly string[]): Promise<(string | null)[]> {
  const order = new CallOrder()
  const totalOrder = new TotalOrder({ takeSequence: () => null, isBackedUp: () => false })
  const get = (name: string) =>
    execute(node, { ...plainCall('GET', [fromUtf8(name)], 5_000), order, totalOrder })
  return Promise.all(names.map(async name => textOf((await get(name)).reply)))
}

describe('overlapping reads', () => {
  it('succeed if the replica that checks them is damaged, and quarantine it', async t => {
    const { cluster, finished, call } = await start(3)
    const node = cluster.machines.map(each => each.node!).find(({ host }) => !host.group(0)!.isLeader)!
    const replica = node.host.group(0)!
    const { state } = replica
    const { shards } = node.router
    const [get, startCall] = [state.get.bind(state), shards.start.bind(shards)]
    t.mock.method(node.host, 'readsAtFollower', () => false)
    t.mock.method(state, 'get', (...args: Parameters<typeof get>) => {
      if (args[0] !== prefixes.header + keys[0]) return get(...args)
      throw new RoundhouseError('CORRUPT', { where: 'a block', what: 'checksum mismatch' })
    })
    let proceed = () => {}
    t.mock.method(shards, 'start').mock.mockImplementationOnce((...args) => {
      proceed = () => startCall(...args)
    })
    const reading = getAll(node, keys)
    await cluster.world.run(cluster.world.nowMs + 100)
    // Only a read of a later revision needs the check.
    await finished(call(node, 'SET', `${keys[0]}:other`, 'x'))
    await cluster.world.run(cluster.world.nowMs + 500)
    proceed()
    assert.deepEqual(await finished(reading), ['old', 'old'])
    assert.match(replica.halted ?? '', /checksum mismatch/)
  })

  it('of large values continue in smaller groups, without a transaction that a shard would reject', async t => {
    const { first, finished, call } = await start(1)
    const values = ['a', 'b'].map(each => each.repeat(200_000))
    for (const [i, key] of keys.entries()) await finished(call(first, 'SET', key, values[i]!))
    const started = t.mock.method(first.router.shards, 'start')
    const names = Array.from({ length: 40 }, (_, i) => keys[i % 2]!)
    const replies = await finished(getAll(first, names))
    assert.ok(replies.every((reply, i) => reply === values[i % 2]))
    const commands = started.mock.calls.map(each => each.arguments[0].command.name)
    assert.deepEqual([...new Set(commands)], ['GET'])
    assert.ok(commands.length <= 2.5 * names.length, `${commands.length} reads`)
  })
})
