/** What a slow or stuck transaction may delay, and what it may not. */

import assert from 'node:assert/strict'
import { afterEach, describe, it } from 'node:test'
import { sessionId } from '../../../src/base/api/sessions.ts'
import { outcomeUnknown } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { sleep } from '../../../src/base/lib/clock.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { failureOf } from '../../../src/cluster/node/routing/call-outcome.ts'
import { locate } from '../../../src/cluster/node/routing/located-call.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { commit, decide, prepare } from '../../../src/core/commands/transactions/commands.ts'
import { decodePrepare } from '../../../src/core/commands/transactions/messages.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { textOf } from '../client.ts'
import { callOf } from '../scripted-calls.ts'
import { openConnection } from './pipeline-rules.ts'
import type { Words } from './scene.ts'
import { keys, start } from './two-shards.ts'

const [locked, other] = keys as [string, string]
const free = locked.replace('key', 'free')
const { abandonedMs } = transactionLimits
afterEach(() => Object.assign(transactionLimits, { abandonedMs }))

/** Makes the primary piece of each of the node's transactions take this much longer, as on an overloaded machine. */
function delayCommits({ router }: Node, ms: number): void {
  const { shards, transactions } = router
  const start = shards.start.bind(shards)
  shards.start = (part, done) => {
    const { call } = part
    const isPrimary =
      part.command === commit || (part.command === prepare && decodePrepare(part.args).shards!.length > 0)
    if (!isPrimary || call.hops > 0) return start(part, done)
    const late = { ...call, timeoutMs: Math.max(1, call.timeoutMs - ms) }
    void sleep(transactions.steps.options.clock, ms).then(() =>
      start(locate(part, late, transactions.steps.options), done),
    )
  }
}

describe('a slow transaction', () => {
  it('is not aborted while its coordinator is at work, whichever node leads its shards', async () => {
    const { cluster, finished, call, read } = await start(3)
    for (const { node, nodeId } of cluster.machines) {
      delayCommits(node!, 1.75 * abandonedMs)
      await finished(call(node!, 'MSET', locked, nodeId, other, nodeId))
      assert.deepEqual(await read(node!), [nodeId, nodeId])
      assert.equal(node!.stats().transactions_retried, 0)
    }
  })

  it('is aborted once its coordinator is cut off', async () => {
    const { cluster, first, mset, read } = await start(3)
    const { world, network, machines } = cluster
    delayCommits(first, 60_000)
    void mset('new').catch(() => undefined)
    await world.run(world.nowMs + 1.5 * abandonedMs)
    network.isolate(machines[0]!.address)
    await world.run(world.nowMs + abandonedMs)
    assert.deepEqual(await read(machines[1]!.node!), ['old', 'old'])
  })

  for (const index of [0, 1, 2])
    it(`keeps its locks for no longer than an election takes if node ${index + 1} freezes as its coordinator`, async () => {
      const { cluster, call, read } = await start(3)
      const { world, machines } = cluster
      const frozen = machines[index]!
      const { node } = machines[(index + 1) % 3]!
      transactionLimits.abandonedMs = Number.MAX_SAFE_INTEGER
      frozen.node!.router.transactions.coordinator.onStage = stage => {
        if (stage !== 'committed') return
        frozen.clock.isPaused = true
        return new Promise(() => {})
      }
      void call(frozen.node!, 'MSET', locked, 'new', other, 'new')
      await world.run(world.nowMs + 1_000, () => frozen.clock.isPaused)
      const frozenMs = world.nowMs
      const hasLeader = (shard: number) =>
        machines.some(each => each !== frozen && each.node!.host.group(shard)!.isLeader)
      await world.run(frozenMs + 5_000, () => hasLeader(0) && hasLeader(1))
      const dueMs = Math.max(world.nowMs, frozenMs + 1_000)
      assert.deepEqual(await read(node!), ['new', 'new'])
      assert.ok(world.nowMs < dueMs + 300, `${world.nowMs - dueMs} ms late`)
    })

  for (const words of [
    ['MSET', locked, 'new', other, 'new'],
    ['COPY', locked, other, 'REPLACE'],
  ])
    it(`fails only the impatient member of a batch of ${words[0]}, at its own deadline`, async () => {
      const { cluster, first, finished } = await start(3)
      const { world } = cluster
      delayCommits(first, 600)
      const id = sessionId(first.status().timeMs)
      const startedMs = world.nowMs
      const endedMs: number[] = []
      // The first transaction runs alone, and the others form a batch behind it.
      const outcomes = [5_000, 800, 5_000].map((timeoutMs, i) => {
        const session = { id, sequence: i + 1, ackedBelow: 1 }
        return execute(first, {
          ...plainCall(words[0]!, words.slice(1).map(fromUtf8), timeoutMs),
          session,
          isSessionOwn: true,
        })
          .then(
            () => 'done',
            error => error.code,
          )
          .finally(() => (endedMs[i] = world.nowMs - startedMs))
      })
      assert.deepEqual(await finished(Promise.all(outcomes)), ['done', 'OUTCOME_UNKNOWN', 'done'])
      assert.ok(endedMs[1]! < 1_000, `after ${endedMs[1]} ms`)
    })
})

describe('a pipeline that a leader commits while its coordinator is silent', () => {
  const counters = keys.map(key => `${key} counter`)
  const increments = counters.map(key => ['INCR', key] as const)
  const script = [
    'EVAL',
    "return redis.call('INCR', KEYS[1]) + redis.call('INCR', KEYS[2])",
    '2',
    ...counters,
  ] as const

  /** The coordinator's withdrawal comes too late. Shard 0 responds to its PREPARE even later, or never. */
  async function run(calls: readonly Words[], respond: 'late' | 'never') {
    const { cluster, first, finished, call } = await start(3)
    const { steps } = first.router.transactions
    const { clock } = steps.options
    const send = steps.call.bind(steps)
    const silence = sleep(clock, 1.25 * abandonedMs)
    steps.leases.renew = () => []
    steps.call = async (...step) => {
      const [shard, command] = step
      if (command === decide) await silence
      const outcome = await send(...step)
      if (command !== prepare || shard !== 0) return outcome
      steps.call = (...later) => silence.then(() => send(...later))
      await silence.then(() => sleep(clock, 200))
      return respond === 'late' ? outcome : failureOf(outcomeUnknown('the connection broke'))
    }
    // Two calls might run in turn instead of forming a batch.
    const results = [...calls, ['SET', free, 'new'] as const].map(
      openConnection(cluster, cluster.machines[0]!),
    )
    const texts = results.map(each =>
      each.then(
        ({ reply }) => textOf(reply),
        ({ code }) => code,
      ),
    )
    const replies = (await finished(Promise.all(texts))).slice(0, -1)
    assert.ok(cluster.machines.some(({ node }) => node!.stats().transactions_resolved! > 0))
    for (const key of counters) assert.equal(textOf((await finished(call(first, 'GET', key))).reply), '1')
    return replies
  }

  it('gets the replies that are still on their way', async () => {
    assert.deepEqual(await run(increments, 'late'), ['1', '1'])
  })

  it('gets the reply of a script from its trial', async () => {
    assert.deepEqual(await run([script], 'never'), ['2'])
  })
})

describe('a transaction that waits for a lock for longer than a lease', () => {
  const heldMs = 1.25 * abandonedMs

  /** Its coordinator neither leads the shard of the lock nor coordinates the holder. */
  async function startWaiting() {
    const scene = await start(3, true)
    const { world, machines } = scene.cluster
    delayCommits(scene.first, heldMs)
    const holder = scene.mset('new')
    await world.run(world.nowMs + 100)
    const machine = machines.slice(1).find(({ node }) => !node!.host.group(0)!.isLeader)!
    // Its lock lasts for several reviews.
    delayCommits(machine.node!, abandonedMs / 4)
    const waiter = scene.call(machine.node!, 'MSET', locked, 'later', other, 'later')
    waiter.catch(() => undefined)
    await world.run(world.nowMs + 100)
    return { ...scene, machine, holder, waiter }
  }

  it('gets no new lease with the lock if its coordinator has crashed', async () => {
    const { cluster, first, machine, holder, finished, read } = await startWaiting()
    const { world } = cluster
    machine.crash()
    await finished(holder)
    const releasedMs = world.nowMs
    assert.deepEqual(await read(first), ['new', 'new'])
    assert.ok(world.nowMs - releasedMs < abandonedMs / 4, `after ${world.nowMs - releasedMs} ms`)
  })

  it('is not aborted while its coordinator is at work', async () => {
    const { cluster, first, waiter, finished, read } = await startWaiting()
    await finished(waiter)
    assert.deepEqual(await read(first), ['later', 'later'])
    for (const { node } of cluster.machines) assert.equal(node!.stats().transactions_resolved, 0)
  })
})

describe('a lock that is not released', () => {
  async function startStuck() {
    const scene = await start(3, true)
    transactionLimits.abandonedMs = Number.MAX_SAFE_INTEGER
    const { world, machines } = scene.cluster
    return {
      ...scene,
      leader: () => machines.map(({ node }) => node!.host.group(0)!).find(({ isLeader }) => isLeader)!,
      async durationOf(work: Promise<unknown>): Promise<number> {
        const startedMs = world.nowMs
        await scene.finished(work)
        return world.nowMs - startedMs
      },
    }
  }

  it('does not delay watches, scans and counts of other keys, and delays a watch of its own only briefly', async () => {
    const { cluster, strand, call, durationOf } = await startStuck()
    await strand('committed')
    for (const { node } of cluster.machines) {
      const watch = (key: string | null, prefix: string | null, database = 0) =>
        node!.watches.open({
          key: key === null ? null : fromUtf8(key),
          prefix: prefix === null ? null : fromUtf8(prefix),
          from: null,
          database,
        })
      const inDatabases = [1, 2].flatMap(database => [
        watch(locked, null, database),
        execute(node!, { ...plainCall('DBSIZE', [], 5_000), database }),
      ])
      const unrelated = [
        watch(free, null),
        watch(null, 'fr[*'),
        call(node!, 'KEYS', `${free}*`),
        call(node!, 'SCAN', '0', 'MATCH', `${free}*`),
      ]
      assert.ok((await durationOf(Promise.all([...unrelated, ...inDatabases]))) < 100)
      for (const [key, prefix] of [
        [locked, null],
        [null, locked],
        [null, ''],
      ] as const) {
        const ms = await durationOf(watch(key, prefix))
        assert.ok(ms > 900 && ms < 1_300, `${key ?? prefix}: ${ms} ms`)
      }
    }
  })

  it('is shown by the status of every node until it is released', async () => {
    const { cluster, strand } = await startStuck()
    const { world, machines } = cluster
    const shown = () => machines.map(({ node }) => node!.status().shards.map(shard => shard.locked))
    const resume = await strand('prepared')
    await world.run(world.nowMs + 2_000)
    assert.deepEqual(shown(), Array(3).fill([undefined, undefined]))
    await world.run(world.nowMs + 5_000)
    assert.deepEqual(shown(), Array(3).fill([{ keys: 1, primary: 1 }, undefined]))
    resume()
    await world.run(world.nowMs + 4_000)
    assert.deepEqual(shown(), Array(3).fill([undefined, undefined]))
  })

  it('still hides no acknowledged write from a scan', async () => {
    const { cluster, first, strand, call, finished } = await startStuck()
    const resume = await strand('committed', () => call(first, 'MSET', free, 'new', other, 'new'))
    const scans = Promise.all([call(first, 'KEYS', `${free}*`), call(first, 'SCAN', '0', 'MATCH', free)])
    await cluster.world.run(cluster.world.nowMs + 300)
    resume()
    for (const { reply } of await finished(scans))
      assert.equal(reply.kind === 'list' && reply.items.length, 1)
  })

  it('hides none from a list either, even on a follower that learns of the locks only during the call', async () => {
    const { cluster, first, strand, call, finished, leader } = await startStuck()
    const { world, network, machines } = cluster
    const leading = machines.find(({ node }) => node!.host.group(0) === leader())!
    const behind = machines.findLast(each => each !== leading && !each.node!.host.group(1)!.isLeader)!
    network.clog(leading.address, behind.address, 40)
    const resume = await strand('committed', () => call(first, 'MSET', free, 'new', other, 'new'))
    assert.equal(behind.node!.host.group(0)!.locks.size, 0)
    const lists = Promise.all(machines.map(({ node }) => call(node!, 'KEY.LIST', 'PREFIX', free)))
    await world.run(world.nowMs + 300)
    resume()
    for (const { reply } of await finished(lists))
      assert.equal(reply.kind === 'list' && reply.items.length, 1)
  })

  it('lets sweeps remove other keys and garbage, and then causes no further sweeps', async () => {
    const { cluster, first, strand, call, finished, leader } = await startStuck()
    const { world } = cluster
    const expiring = Array.from({ length: 100 }, (_, i) => `${locked}${i}`)
    const elements = Array.from({ length: 3_000 }, (_, i) => String(i))
    const [trimmed, deleted] = [`${locked}:list`, `${free}:list`]
    for (const list of [trimmed, deleted]) await finished(call(first, 'RPUSH', list, ...elements))
    await finished(Promise.all(expiring.map(key => execute(first, callOf('SET', key, 'x', 'PX', '2000')))))
    await finished(call(first, 'SET', free, 'x', 'PX', '2500'))
    const resume = await strand('prepared', async () => {
      await call(first, 'LTRIM', trimmed, '0', '0')
      return await call(first, 'DEL', ...expiring, trimmed, other)
    })
    await finished(call(first, 'DEL', deleted))
    await world.run(world.nowMs + 6_000)
    assert.equal(textOf(leader().peek(commands.get('DBSIZE')!, [])!), '102')
    assert.ok([...leader().state.range('', '\u00ff')].length < elements.length + 1_000)
    const { appliedIndex } = leader()
    await world.run(world.nowMs + 3_000)
    assert.equal(leader().appliedIndex, appliedIndex)

    resume()
    await world.run(world.nowMs + 5_000)
    assert.ok([...leader().state.range('', '\u00ff')].length < 50)
  })

  it('makes FLUSHALL wait without writing entries, also if the lock is shared', async () => {
    const { cluster, first, strand, call, finished, leader, read } = await startStuck()
    const { world } = cluster
    const resume = await strand('committed', () =>
      call(first, 'ATOMIC', locked, 'GET', '1', locked, 'INCR', '1', `${other}:count`),
    )
    await world.run(world.nowMs + 1_000)
    const { appliedIndex } = leader()
    const flushed = call(first, 'FLUSHALL')
    await world.run(world.nowMs + 1_000)
    assert.equal(leader().appliedIndex, appliedIndex)
    resume()
    await finished(flushed)
    assert.deepEqual(await read(first), [null, null])
  })
})
