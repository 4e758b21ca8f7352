/** The interpreter of feature level 5, whose limits come from a supervisor. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { Budget, compile, runScript, scriptStepsMax } from '../../../../src/core/commands/scripts/engine.ts'
import type { ScriptHost } from '../../../../src/core/commands/scripts/redis-library.ts'
import { Outlasted, SupervisedRows, shortRun } from '../../../../src/core/commands/scripts/supervision.ts'
import { parseCall } from '../../../../src/core/commands/table.ts'
import type { Supervisor } from '../../../../src/core/lua/budget.ts'
import { redisVersion } from '../../../../src/wire/resp/values.ts'
import { Shard } from '../shard.ts'

const host = { seed: () => 1 } as ScriptHost

function run(source: string, supervisor: Supervisor | null): unknown {
  const budget = new Budget(supervisor)
  const program = compile({ sha: '', digest: source, body: () => fromUtf8(source) }, budget)
  const reply = runScript(program, { keys: [], args: [] }, host, budget)
  return reply.kind === 'integer' ? reply.value : reply
}

class Counter implements Supervisor {
  steps = 0
  bytes = 0

  check(steps: number): void {
    this.steps += steps
  }

  reserve(bytes: number): void {
    this.bytes = bytes
  }
}

describe('a supervised script', () => {
  it('may take more steps and memory than a replayed one', () => {
    const counter = new Counter()
    const script = `local piece, all = ('x'):rep(1e3):rep(1e3), {} for i = 1, 70 do all[i] = piece .. i end return #all`
    assert.equal(run(script, counter), 70)
    assert.ok(counter.steps > scriptStepsMax && counter.bytes > 70e6)
    assert.throws(() => run(script, null), { code: 'SCRIPT_LIMIT' })
  })

  it('sees the Redis version that INFO reports, while a replayed one sees that of its release', () => {
    const [major, minor, patch] = redisVersion.split('.').map(Number) as [number, number, number]
    const script = `return redis.REDIS_VERSION == '${redisVersion}' and redis.REDIS_VERSION_NUM`
    assert.equal(run(script, new Counter()), (major << 16) | (minor << 8) | patch)
    assert.equal(run('return redis.REDIS_VERSION_NUM', null), 0x070204)
  })

  const endless = {
    'a loop': 'while true do end',
    'a loop under pcall': 'while true do pcall(function() while true do end end) end',
    'an error handler': 'xpcall(error, function() while true do end end)',
    'a coroutine': 'coroutine.wrap(function() while true do end end)()',
    'a pattern': "('a'):rep(60):find(('a*'):rep(30) .. 'b')",
    'a library of the host': 'while true do cjson.encode({1, 2, 3}) end',
    'a large allocation': "local s = ('x'):rep(1e3) for i = 1, 30 do s = s .. s end",
  }
  for (const [name, script] of Object.entries(endless))
    it(`is stopped in ${name}, and leaves nothing for the next one`, () => {
      const now = () => 0
      assert.throws(() => run(script, shortRun(now)), Outlasted)
      assert.equal(run("return #('x'):rep(1e5) + #cjson.encode({1})", shortRun(now)), 100_003)
    })

  it('takes as long for strings that differ in a few bytes as for others', () => {
    const stepsFor = (text: string) => {
      const counter = new Counter()
      const script = `local all, pad = {}, ('x'):rep(1000) for i = 1000, 2999 do all[${text}] = true end return 1`
      run(script, counter)
      return counter.steps
    }
    assert.ok(stepsFor('i .. pad') < 1.2 * stepsFor('pad .. i'))
  })
})

describe('a run on the main thread', () => {
  it('ends after 10 ms, or after 50 ms if it has done little, not counting its longest pause', () => {
    for (const [steps, times] of [
      [100_000, [0, 1, 101, 105, 110, 111]],
      [0, [0, 1, 101, 125, 150, 151]],
    ] as [number, number[]][]) {
      const supervisor = shortRun(() => times.shift()!)
      for (let i = 0; i < 4; i++) supervisor.check(steps)
      assert.throws(() => supervisor.check(steps), Outlasted)
    }
  })

  it('ends inside a command that visits many rows', () => {
    let nowMs = 0
    const rows = new SupervisedRows(shortRun(() => nowMs))
    assert.throws(() => {
      for (; nowMs < 12; nowMs += 0.001) rows.read(10)
    }, Outlasted)
  })

  for (const [add, draw] of [
    ['SADD k a b', 'SRANDMEMBER'],
    ['HSET k a 1', 'HRANDFIELD'],
    ['ZADD k 1 a', 'ZRANDMEMBER'],
  ] as const)
    it(`ends inside ${draw} with many repeats, which read no rows`, () => {
      const shard = new Shard()
      const [name, ...words] = add.split(' ')
      shard.call(name!, ...words)
      const read = (count: string) => {
        const { command, args } = parseCall(draw, ['k', count].map(fromUtf8))
        return shard.machine.read(command, args, { wallNowMs: null, supervisor: shortRun(() => 0) })
      }
      assert.equal(read('-1000').kind, 'reply')
      assert.throws(() => read('-1000000'), Outlasted)
    })
})
