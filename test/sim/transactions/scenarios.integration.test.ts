/** Operations that meet a transaction whose coordinator has stopped at a chosen step. */
import assert from 'node:assert/strict'
import { afterEach, describe, it } from 'node:test'
import { sessionId } from '../../../src/base/api/sessions.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { textOf } from '../client.ts'
import { copyAll, valuesIn } from './backups.ts'
import { valuesOf } from './calls.ts'
import { keys, start } from './two-shards.ts'

const { abandonedMs } = transactionLimits
afterEach(() => Object.assign(transactionLimits, { abandonedMs }))

for (const [step, value, hasSessions] of [
  ['prepared', 'old', true],
  ['committed', 'new', true],
  ['committed', 'new', false],
] as const)
  describe(`a transaction ${hasSessions ? 'with' : 'without'} a session whose coordinator stops once it is ${step}`, () => {
    it('moves to new replicas in a snapshot, passes verify, and is resolved by them', async () => {
      const { cluster, first, finished, read, strand } = await start(1, hasSessions)
      const { world, machines } = cluster
      transactionLimits.abandonedMs = Number.MAX_SAFE_INTEGER
      await strand(step)
      await world.run(world.nowMs + 500)
      for (let i = 0; i < 2; i++) void cluster.add().start({ seeds: [machines[0]!.address] })
      assert.ok(await world.runPatiently(world.nowMs + 20_000, () => cluster.isSettled(3)))
      assert.ok(cluster.coverage.counts.has('snapshotInstalled'))
      assert.deepEqual(
        machines.map(({ node }) => node!.host.group(0)!.locks.size),
        [1, 1, 1],
      )
      for (const shard of [0, 1])
        assert.equal((await finished(first.administration.verify(shard))).verdict, 'equal')

      machines[0]!.crash()
      transactionLimits.abandonedMs = abandonedMs
      assert.deepEqual(await read(machines[1]!.node!), [value, value])
      assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
    })

    it('keeps its locks for little more than a lease after all nodes have crashed and found leaders again', async () => {
      const { cluster, read, strand } = await start(3, hasSessions)
      const { world, machines } = cluster
      await strand(step)
      await world.run(world.nowMs + 100)
      for (const machine of machines) machine.crash()
      for (const machine of machines) void machine.start()
      const leaders = () =>
        machines
          .flatMap(({ node }) => [0, 1].flatMap(shard => node?.host.group(shard) ?? []))
          .filter(({ isLeader }) => isLeader)
      const isLocked = () => leaders().some(({ locks }) => locks.size > 0)
      assert.ok(await world.run(world.nowMs + 20_000, () => leaders().length === 2 && isLocked()))
      await world.run(world.nowMs + 1.25 * abandonedMs)
      assert.deepEqual([leaders().length, isLocked()], [2, false])
      assert.deepEqual(await read(machines[1]!.node!), [value, value])
    })

    it('makes a backup start over, and is resolved before a barrier', async () => {
      const { cluster, finished, strand } = await start(3, hasSessions)
      const other = cluster.machines[1]!.node!
      await strand(step)
      assert.equal(await finished(copyAll(cluster, other, false)), null)
      const copies = await finished(copyAll(cluster, other, true))
      assert.deepEqual(valuesIn(copies!, keys), [value, value])
    })
  })

describe('a pipeline whose first read waits for a lock', () => {
  it('sees no older state in its later reads, at the leader and at a follower', async () => {
    const { cluster, finished, call, first, strand } = await start(3)
    const { world, machines } = cluster
    const [locked, other] = keys as [string, string]
    const free = `${locked}:free`
    await finished(call(first, 'SET', free, 'old'))
    const resume = await strand('committed')
    const pipelines = machines.flatMap(({ node }) =>
      [
        ['GET', locked],
        ['MGET', locked, other],
        ['SUNION', locked, other],
        ['LLEN', locked],
      ].map(waiting => {
        const order = new CallOrder()
        const send = ([command, ...args]: string[]) =>
          execute(node!, { ...plainCall(command!, args.map(fromUtf8), 5_000), order })
        return Promise.all([
          send(waiting).catch(error => assert.equal(error.code, 'WRONG_TYPE')),
          send(['GET', free]).then(({ reply }) => textOf(reply)),
          send(['MGET', free, other]).then(({ reply }) => valuesOf(reply)[0]),
          send(['GET', free]).then(({ reply }) => textOf(reply)),
        ]).then(([, ...later]) => later)
      }),
    )
    await world.run(world.nowMs + 300)
    await finished(call(first, 'SET', free, 'new'))
    resume()
    for (const later of await finished(Promise.all(pipelines))) assert.deepEqual(later, ['new', 'new', 'new'])
  })
})

describe('a write across shards that is sent again through another node', () => {
  it('is applied once, and every attempt gets its reply', async () => {
    const { cluster, finished, first, mset, read } = await start(3)
    const other = cluster.machines.map(({ node }) => node!).find(node => node !== first)!
    const [a, b] = keys as [string, string]
    const id = sessionId(first.status().timeMs)
    const writes = [
      ['MSET', a, 'first', b, 'first'],
      ['DEL', a, b],
      ['BITOP', 'NOT', a, b],
    ]
    for (const [i, [command, ...args]] of writes.entries()) {
      const session = { id, sequence: i + 1, ackedBelow: 1 }
      const send = async (node: Node) =>
        textOf(
          (await finished(execute(node, { ...plainCall(command!, args.map(fromUtf8), 5_000), session })))
            .reply,
        )
      const reply = await send(first)
      await finished(mset('old'))
      assert.equal(await send(other), reply)
      assert.deepEqual(await read(first), ['old', 'old'], command)
    }
  })
})

describe('a backup without a barrier', () => {
  it('starts over only if a transaction commits while it copies', async () => {
    const { cluster, first, finished, mset } = await start(3)
    assert.deepEqual(valuesIn((await finished(copyAll(cluster, first, false)))!, keys), ['old', 'old'])
    const afterCopy = async (shard: number) => {
      if (shard === 0) await mset('new')
    }
    assert.equal(await finished(copyAll(cluster, first, false, afterCopy)), null)
  })
})
