/** Large calls across shards handle little data between two pauses, and do not time out while they make progress. */

import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { sleep } from '../../../src/base/lib/clock.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { notSent } from '../../../src/cluster/node/routing/call-outcome.ts'
import { locate } from '../../../src/cluster/node/routing/located-call.ts'
import { trialLimits } from '../../../src/cluster/node/transactions/trial/limits.ts'
import { LocalShard } from '../../../src/cluster/node/transactions/trial/local-shard.ts'
import type { Cost } from '../../../src/cluster/node/transactions/trial/ports.ts'
import { Replica } from '../../../src/cluster/shard/replica/replica.ts'
import { scriptStepsMax } from '../../../src/core/commands/scripts/engine.ts'
import { elementsOf } from '../../../src/core/commands/shared/replies.ts'
import { commit, prepare, readPiece } from '../../../src/core/commands/transactions/commands.ts'
import { PieceRunner } from '../../../src/core/commands/transactions/piece.ts'
import { textOf } from '../client.ts'
import { together } from './scene.ts'
import { keys, start } from './two-shards.ts'

const [a, b] = keys as [string, string]
const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)

describe('a command that combines keys of several shards', () => {
  /** `{a}set` has the members 0 to 3999, and `{b}set` 1000 to 5999. */
  async function startWithSets(t: TestContext) {
    const { first, finished, call } = await start(1)
    const run = async (line: string) => {
      const [command, ...args] = line.split(' ')
      return (await finished(call(first, command!, ...args))).reply
    }
    await run(`SADD ${a}set ${range(0, 4_000).join(' ')}`)
    await run(`SADD ${b}set ${range(1_000, 6_000).join(' ')}`)
    const requests = t.mock.method(LocalShard.prototype, 'run').mock
    const threads = t.mock.method(Replica.prototype, 'readStaleInThread').mock
    return { first, finished, call, run, requests, threads }
  }

  it('reads a large intersection in short pages, and computes it in a thread', async t => {
    const { run, requests, threads } = await startWithSets(t)
    const sets = `${a}set ${b}set`
    for (const line of [`SINTER ${sets}`, `ZINTER 2 ${sets}`])
      assert.equal(elementsOf(await run(line)), 3_000)
    for (const line of [
      `SINTERCARD 2 ${sets}`,
      `ZINTERCARD 2 ${sets}`,
      `SINTERSTORE ${a}stored ${sets}`,
      `ZINTERSTORE ${b}stored 2 ${sets} WEIGHTS 2 3`,
    ])
      assert.equal(textOf(await run(line)), '3000', line)
    assert.equal(textOf(await run(`ZCOUNT ${b}stored 5 5`)), '3000')
    assert.equal(threads.callCount(), 6)
    const pages = requests.calls.map(({ result }) => elementsOf(result!.reply))
    assert.equal(Math.max(...pages), trialLimits.localPageRows)
  })

  it('reads of a large set only the members of a small one, and needs no thread', async t => {
    const { run, requests, threads } = await startWithSets(t)
    await run(`SADD ${a}small 1 1001 1002`)
    assert.equal(elementsOf(await run(`SINTER ${b}set ${a}small`)), 2)
    assert.equal(
      requests.calls.reduce((sum, { result }) => sum + elementsOf(result!.reply), 0),
      6,
    )
    assert.equal(threads.callCount(), 0)
  })

  it('moves LCS to a thread only if its table is large', async t => {
    const { run, threads } = await startWithSets(t)
    for (const [length, threadCount] of [
      [100, 0],
      [2_000, 1],
    ] as const) {
      await run(`MSET ${a} ${'x'.repeat(length)} ${b} ${'xy'.repeat(length / 2)}`)
      assert.equal(textOf(await run(`LCS ${a} ${b} LEN`)), String(length / 2))
      assert.equal(threads.callCount(), threadCount)
    }
  })

  it('ends a script as soon as it has used up the budget', async t => {
    const { first, finished, requests } = await startWithSets(t)
    const spend = () => void cost.steps++
    const cost: Cost = {
      steps: scriptStepsMax,
      writtenBytes: 0,
      rows: { read: spend, write: spend, scan: spend },
    }
    const sets = keys.map(key => fromUtf8(`${key}set`))
    const result = first.router.transactions.interact({
      call: plainCall('EVAL', [], 5_000),
      keys: sets,
      primaryShard: 1,
      procedure: trial => trial.call('SINTER', sets, cost),
    })
    await assert.rejects(finished(result), { code: 'SCRIPT_LIMIT' })
    assert.equal(requests.callCount(), sets.length)
  })

  it('does not store its result again whenever another client writes to the shard', async t => {
    const { first, call, run } = await startWithSets(t)
    const { steps } = first.router.transactions
    t.mock.method(steps, 'pause', async () => void (await call(first, 'INCR', `${a}count`)))
    const tried = t.mock.method(PieceRunner.prototype, 'run').mock
    assert.equal(textOf(await run(`SUNIONSTORE ${a}stored ${a}set ${b}set`)), '6000')
    const writes = tried.calls.map(({ arguments: [, each] }) => each).filter(each => each.command === 'SADD')
    assert.equal(
      writes.reduce((sum, { args }) => sum + args.length - 1, 0),
      6_000,
    )
  })
})

describe('a call whose pieces are sent one at a time', () => {
  const many = range(0, 1_024).flatMap(i => [a + i, b + i])

  /** Every piece takes this long, or fails if its time is up before. */
  function delayPieces({ router: { shards, transactions } }: Node, ms: number): void {
    const send = shards.start.bind(shards)
    shards.start = (part, done) => {
      const { call } = part
      if (![readPiece, prepare, commit].includes(part.command) || call.hops > 0) return send(part, done)
      void sleep(transactions.steps.options.clock, Math.min(ms, call.timeoutMs)).then(() =>
        ms < call.timeoutMs
          ? send(locate(part, { ...call, timeoutMs: call.timeoutMs - ms }, transactions.steps.options), done)
          : done(notSent(new RoundhouseError('NOT_READY', { why: 'the piece timed out' }))),
      )
    }
  }

  it('has the whole timeout for each piece', async () => {
    const { first, finished, call } = await start(3)
    delayPieces(first, 4_000)
    await finished(call(first, 'MSET', ...many.flatMap(key => [key, '1'])))
    await finished(
      call(
        first,
        ...together(
          'KEY.EXEC',
          many.map(key => ['INCR', key]),
        ),
      ),
    )
    const { reply } = await finished(call(first, 'MGET', ...many))
    assert.deepEqual(
      reply.kind === 'list' && reply.items.map(({ value }) => toUtf8(value!)),
      many.map(() => '2'),
    )
    assert.equal(textOf((await finished(call(first, 'DEL', ...many))).reply), '2048')
    assert.equal(first.stats().transactions_retried, 0)
  })

  for (const [name, pieceMs, timeoutMs] of [
    ['a piece takes longer than that', 6_000, 5_000],
    ['its caller has chosen a short timeout', 800, 1_000],
  ] as const)
    it(`times out if ${name}`, async () => {
      const { first, finished } = await start(3)
      delayPieces(first, pieceMs)
      for (const command of ['MGET', 'DEL']) {
        const result = execute(first, plainCall(command, many.map(fromUtf8), timeoutMs))
        await assert.rejects(finished(result), { code: 'NOT_READY' })
      }
    })
})
