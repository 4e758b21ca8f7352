import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { type CallReceiver, type OrderHost, plainCall } from '../../../src/cluster/node/ports.ts'
import { publishInOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { TotalOrder } from '../../../src/cluster/node/total-order/total-order.ts'
import { atomicReply } from '../../../src/core/commands/server/atomic.ts'
import { done } from '../../../src/core/commands/shared/replies.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { fixedSharding } from '../../support/fixed-sharding.ts'
import { ManualClock } from '../../support/manual-clock.ts'

describe('a total order that is abandoned', () => {
  it('publishes the messages behind the calls that have run, and none behind a dropped call', async () => {
    const running: CallReceiver[] = []
    const host = {
      commands,
      sharding: fixedSharding(8),
      submit: (_, receiver) => void running.push(receiver),
      count: () => {},
      hasTransactions: () => false,
      pause: { isOn: false, wait: () => () => {} },
    } satisfies Partial<OrderHost> as unknown as OrderHost
    const order = new TotalOrder({ takeSequence: () => null, isBackedUp: () => false })
    const effects: string[] = []
    const setAndPublish = (key: string) => {
      order.add(host, plainCall('SET', [key, '1'].map(fromUtf8), 1_000, null), {
        receive: outcome => effects.push(`${outcome instanceof Error ? 'dropped' : 'set'} ${key}`),
      })
      return publishInOrder({ order }, async () => effects.push(`published ${key}`))
    }
    const first = setAndPublish('a')
    await setImmediate()
    const second = setAndPublish('b')
    order.abandon()
    running[0]!.receive({ reply: done, revision: 1, lagMs: 0 })
    await Promise.allSettled([first, second])
    assert.deepEqual(effects, ['set a', 'published a', 'dropped b'])
  })
})

/** `started` has the command of each call that runs alone, and the size of each batch. */
function connect() {
  const clock = new ManualClock()
  const state = { hasTransactions: false, isContended: false, expectsCalls: false }
  const started: (string | number)[] = []
  const ends: ((error?: Error) => void)[] = []
  const host = {
    commands,
    clock,
    sharding: fixedSharding(8),
    commitMs: () => 10,
    isUnreachable: () => false,
    hasTransactions: () => state.hasTransactions,
    isContended: () => state.isContended,
    mayPublish: () => false,
    submit({ command, parsed }, receiver) {
      started.push(parsed?.statements.length ?? command)
      const reply = parsed === undefined ? done : atomicReply(parsed.statements.map(() => done))
      ends.push(error => receiver.receive(error ?? { reply, revision: 1, lagMs: 0 }))
    },
    count: () => {},
    pause: { isOn: false, wait: () => () => {} },
  } satisfies Partial<OrderHost> as unknown as OrderHost
  const order = new TotalOrder({
    takeSequence: () => null,
    isBackedUp: () => false,
    expectsCalls: () => state.expectsCalls,
  })
  const add = (name: string, ...args: string[]) =>
    order.add(host, plainCall(name, args.map(fromUtf8), 1_000), { receive() {} })
  const send = (name: string, ...args: string[]) => {
    add(name, ...args)
    return setImmediate()
  }
  const sendSets = (count: number) => {
    for (let i = 0; i < count; i++) add('SET', 'abc'[i % 3]!, '1')
    return setImmediate()
  }
  /** Ends the oldest call or batch after 10 ms. */
  const end = async (error?: Error) => {
    await clock.pass(10)
    ends.shift()!(error)
    await setImmediate()
  }
  return { order, state, started, add, send, sendSets, clock, end }
}

describe('the batches of a total order', () => {
  const mset = ['MSET', 'a', '1', 'b', '2'] as const

  it('include the calls that the connection has deferred to a later turn', async () => {
    const { order, state, started, sendSets } = connect()
    state.expectsCalls = true
    await sendSets(1)
    await sendSets(15)
    state.expectsCalls = false
    order.resume()
    await setImmediate()
    assert.deepEqual(started, [16])
  })

  it('include a lone write across shards only while the node has other transactions', async () => {
    const { state, started, send, end } = connect()
    await send(...mset)
    state.hasTransactions = true
    for (const [name, ...args] of [mset, ['MGET', 'a', 'b'], ['SET', 'a', '1']] as const) {
      await end()
      await send(name, ...args)
    }
    assert.deepEqual(started, ['MSET', 1, 'MGET', 'SET'])
  })

  it('leave out a lone write after its batch was rejected', async () => {
    const { state, started, send, end } = connect()
    state.hasTransactions = true
    await send(...mset)
    await end(new RoundhouseError('OOM', { database: 0 }))
    assert.deepEqual(started, [1, 'MSET'])
  })

  const [a, b] = [
    ['INCR', 'a'],
    ['INCR', 'b'],
  ] as const
  const script = ['EVAL', 'return 1', '2', 'a', 'b'] as const
  const localScript = ['EVAL', 'return 1', '1', 'a'] as const
  for (const [name, isContended, calls, expected] of [
    ['include scripts on a calm node', false, [a, b, script, a], [4]],
    ['end around scripts under contention', true, [a, b, script, script, a], [2, 2, 'INCR']],
    ['stay whole under contention if they would have many parts', true, [a, script, b, script, a], [5]],
  ] as const)
    it(name, async () => {
      const { state, started, add, end } = connect()
      state.isContended = isContended
      for (const [command, ...args] of calls) add(command, ...args)
      await setImmediate()
      for (const count of expected.keys()) {
        assert.deepEqual(started, expected.slice(0, count + 1))
        await end()
      }
    })

  it('are not needed for a script and commands in one shard, even under contention', async () => {
    const { state, started, add, send } = connect()
    state.isContended = true
    add(...localScript)
    await send(...a)
    assert.deepEqual(started, ['EVAL', 'INCR'])
  })

  async function takeTurns() {
    const connection = connect()
    await connection.sendSets(5)
    for (let i = 0; i < 4; i++) {
      await connection.sendSets(5)
      await connection.end()
    }
    assert.deepEqual(connection.started.splice(0), [5, 5, 5, 5])
    return connection
  }

  it('unite two groups of callers that take turns', async () => {
    const { started, sendSets } = await takeTurns()
    await sendSets(5)
    assert.deepEqual(started, [10])
  })

  it('wait for callers that do not return for half the time of a commit', async () => {
    const { started, clock } = await takeTurns()
    await clock.pass(5)
    assert.deepEqual(started, [5])
  })
})
