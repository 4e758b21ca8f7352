import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { trialScriptLimits } from '../../../../src/cluster/node/scripts/trial-run.ts'
import { trialLimits } from '../../../../src/cluster/node/transactions/trial/limits.ts'
import { threadCursors } from '../../../../src/core/commands/shared/numeric-cursors.ts'
import { scriptCases } from '../../../core/commands/scripts/cases.ts'
import { ScriptedNode } from '../../../core/commands/scripts/harness.ts'
import { scale } from '../../../support/scale.ts'
import { CoordinatingNode } from './coordinating-node.ts'

const shardCount = 4
const shardOf = (key: string) => shardOfSlot(slotOf(fromLatin1(key)), shardCount)
const named = (prefix: string, length: number) => Array.from({ length }, (_, i) => prefix + i)
/** One key in each shard. */
const spread = [0, 1, 2, 3].map(shard => named('s', 40).find(key => shardOf(key) === shard)!)
const placements = {
  no: () => false,
  some: (shard: number) => shard % 2 === 0,
  all: () => true,
}

function nodeWith(
  isLocal: (shard: number) => boolean,
  keys: readonly string[] = [],
  value = (_: number) => '1',
) {
  const node = new CoordinatingNode(shardCount, isLocal)
  for (const [i, key] of keys.entries()) node.shards[shardOf(key)]!.call('SET', key, value(i))
  return node
}

const sizeOf = ({ shards }: ScriptedNode) =>
  shards.reduce((sum, each) => sum + Number(each.call('DBSIZE')), 0)

function limit<Limits extends object>(t: TestContext, limits: Limits, values: Partial<Limits>): void {
  const before = { ...limits }
  Object.assign(limits, values)
  t.after(() => Object.assign(limits, before))
}

describe('the round trips of a script on a node without its shards', () => {
  const keys = named('page:', scale(150, 1_000))
  const roundsToSum = async (summed: readonly string[]) => {
    const node = nodeWith(placements.no, summed)
    const sum = "local n = 0 for _, k in ipairs(KEYS) do n = n + redis.call('get', k) end return n"
    assert.equal(await node.eval(sum, summed), summed.length)
    return node.readRounds
  }

  it('are two for reading keys that one pass may guess, and one for validating them', async () => {
    assert.equal(await roundsToSum(keys), 3)
  })

  it('stay few for more keys than that', async () => {
    assert.equal(await roundsToSum(named('page:', scale(3_000, 9_000))), 6)
  })

  it('are as many if it stops at the first unexpected value of a declared key', async () => {
    const node = nodeWith(placements.no, keys, i => keys[i]!)
    const check = "for _, k in ipairs(KEYS) do assert(redis.call('get', k) == k) end return 1"
    assert.equal(await node.eval(check, keys), 1)
    assert.equal(node.readRounds, 3)
  })

  it('are two for deleting the keys of a tag', async () => {
    const node = nodeWith(placements.no, keys.slice(0, 1_000))
    await node.call(['SADD', 'tag', ...keys.slice(0, 1_000)])
    const purge = "for _, k in ipairs(redis.call('smembers', KEYS[1])) do redis.call('del', k) end"
    await node.eval(purge, ['tag'])
    assert.deepEqual([sizeOf(node), node.readRounds], [1, 2])
  })

  it('are one for each link of a chain', async () => {
    const node = nodeWith(placements.no, named('link', 8), i => `link${i + 1}`)
    const follow = "local at, n = 'link0', 0 while at do at, n = redis.call('get', at), n + 1 end return n"
    assert.equal(await node.eval(follow, spread), 9)
    assert.deepEqual([node.readRounds, node.readOperations], [9 + 1, 9 + 9])
  })

  it('end when its replicas have caught up', async () => {
    const node: CoordinatingNode = nodeWith(
      () => node.readRounds > 0,
      named('link', 8),
      i => `link${i + 1}`,
    )
    await node.eval("local at = 'link0' while at do at = redis.call('get', at) end", spread)
    assert.equal(node.readRounds, 1 + 1)
  })

  it('carry few needless commands for a loop that no guess ends', async () => {
    const node = nodeWith(placements.no)
    await node.call(['RPUSH', 'list', 'a', 'b', 'c'])
    const drain = "local n = 0 while redis.call('lpop', 'list') do n = n + 1 end return n"
    assert.equal(await node.eval(drain, spread), 3)
    assert.equal(node.readRounds, 2)
    assert.ok(node.readOperations < 100)
  })

  it('are shared by the scripts of a batch', async () => {
    const node = nodeWith(placements.no)
    const add = "local id = redis.call('incr', KEYS[1]) redis.call('set', 'job:' .. id, 1) return id"
    const ids = await Promise.all(named('', 20).map(() => node.eval(add, spread)))
    assert.equal(new Set(ids).size, 20)
    assert.ok(node.readRounds <= 4, `${node.readRounds} rounds`)
  })
})

describe('what a script does after a wrong guess', () => {
  it('has no effect, and needs no available shard', async () => {
    const node = nodeWith(shard => shard === 1, [spread[0]!])
    node.unavailable = 2
    const script = `if not redis.call('get', KEYS[1]) then
        redis.call('set', KEYS[2], 5) redis.call('set', KEYS[3], 5) redis.call('publish', 'c', 'm') error('missing')
      end
      return redis.call('incr', KEYS[2])`
    assert.equal(await node.eval(script, spread), 1)
    assert.deepEqual([sizeOf(node), node.published, node.conflicts], [2, [], 0])
  })
})

describe('a script across shards', () => {
  it('replies as in one shard, even if it pauses after every command', async t => {
    limit(t, trialScriptLimits, { incrementSteps: -1e9 })
    const [one, across] = [new ScriptedNode(), nodeWith(placements.some)]
    const own = [
      "math.randomseed(3) local a = math.random(1e6) redis.call('get', 'x') return {a, math.random(1e6)}",
      "return {pcall(function() return redis.call('incr', 'p') end)}",
      "return coroutine.wrap(function() return redis.call('incr', 'q') end)()",
      "for n in function() return redis.call('incr', 'r') end do if n > 2 then return n end end",
      "redis.call('get', 'x')\nlocal t = nil\nreturn t.x",
      'coroutine.yield(1)',
    ]
    const fixed = scriptCases.filter(words => words[0] === 'EVAL' && words[2] === '2').map(words => words[1]!)
    // These depend on the variant of the interpreter, or on commands that need one shard.
    const differs = /REDIS_VERSION|dbsize|flush|randomkey/i
    for (const script of [...own, ...fixed.filter((each, i) => i % scale(4, 1) === 0 && !differs.test(each))])
      assert.deepEqual(
        await across.eval(script, spread.slice(0, 2), 'x', '7'),
        await one.eval(script, spread.slice(0, 2), 'x', '7'),
        script,
      )
    assert.ok(across.pauses > 0)
  })

  for (const [name, isLocal] of Object.entries(placements))
    it(`commits random commands at its first attempt with ${name} replicas and tiny limits`, async t => {
      const random = new Prng(7)
      limit(t, trialLimits, { fetchedOperationsMax: 3, replayedWritesMax: 1, pageKeys: 2, checkedKeysMax: 2 })
      limit(t, trialScriptLimits, { incrementSteps: -1e9 })
      const [one, across] = [new ScriptedNode(), nodeWith(isLocal)]
      across.onWait = () => across.shards[random.below(shardCount)]!.call('DEL', 'unrelated')
      const forms =
        'incr K,get K,del K K,rpush K a,lpop K,sadd K b,rename K K,mget K K,rpoplpush K K,keys k*'.split(',')
      // Each key depends on the replies so far.
      const script = `local seen, shift = {}, 0
        for i, line in ipairs(ARGV) do
          local words = {}
          for word in line:gmatch('%S+') do words[#words + 1] = tonumber(word) and 'k' .. (word + shift) % 7 or word end
          seen[i] = redis.pcall(unpack(words))
          if words[1] == 'keys' then table.sort(seen[i]) end
          if type(seen[i]) == 'number' then shift = shift + seen[i] end
        end
        return seen`
      for (let run = 0; run < scale(6, 300); run++) {
        const lines = named('', 10).map(() =>
          forms[random.below(forms.length)]!.replace(/K/g, () => `${random.below(7)}`),
        )
        assert.deepEqual(
          await across.eval(script, spread, ...lines),
          await one.eval(script, spread, ...lines),
        )
      }
      assert.equal(across.conflicts, 0)
    })

  it('draws other elements each time, and commits those that it saw', async () => {
    const node = nodeWith(placements.no)
    await node.call(['SADD', 'set', ...named('m', 50)])
    const script = `local t = {} for i = 1, 8 do t[i] = redis.call('srandmember', 'set') end
      redis.call('set', redis.call('spop', 'set'), 1) return t`
    assert.ok(new Set((await node.eval(script, spread)) as string[]).size > 4)
    assert.equal(node.conflicts, 0)
  })

  it('may exceed its timeout and the steps of one turn if it can pause, but not the limit on written bytes', async () => {
    const node = nodeWith(placements.all)
    node.onWait = () => {
      node.nowMs += 400
    }
    const long = "for i = 1, 11 do for j = 1, 5e6 do end redis.call('incr', KEYS[1]) end return 1"
    assert.equal(await node.eval(long, spread), 1)
    assert.ok(node.pauses >= 11)
    const large = "for i = 1, 9 do redis.call('setrange', 'big' .. i, 4e6, 'x') end"
    assert.match(String(await node.eval(large, spread)), /nothing was changed/)
  })
})

describe('KEYS and SCAN in a script across shards', () => {
  it('omit a key that another client deletes after it was listed', async () => {
    const node = nodeWith(placements.all, spread)
    node.onWait = () => node.shards[1]!.call('DEL', spread[1]!)
    assert.deepEqual(await node.eval("return redis.call('keys', '*')"), spread.toSpliced(1, 1))
  })

  it('filter by type, and reject invalid arguments', async () => {
    const node = nodeWith(placements.some, spread)
    const typed = "redis.call('sadd', 'new', 1) return redis.call('scan', 0, 'type', 'set')"
    assert.deepEqual(await node.eval(typed, spread), ['0', ['new']])
    assert.match(String(await node.eval("return redis.call('scan', 'x')", spread)), /cursor/)
    assert.match(String(await node.eval("return redis.call('scan', 0, 'count')", spread)), /syntax/)
  })

  it('purge by pattern in few round trips, with the cursor as a number', async () => {
    const node = nodeWith(placements.no, [...named('post:', 200), ...named('page:', 50)])
    const purge = `local at = 0 repeat
        local page = redis.call('scan', at, 'match', '*st:*')
        for _, key in ipairs(page[2]) do redis.call('unlink', key) end
        at = tonumber(page[1])
      until at == 0`
    await node.eval(purge, spread)
    assert.equal(sizeOf(node), 50)
    assert.ok(node.readRounds <= 4, `${node.readRounds} rounds`)
  })
})

describe('a cursor that a script stores as a number', () => {
  const names = named('item:', 140)
  const scans = {
    SCAN: ["'scan', at, 'match', 'item:*'", "'del'"],
    SSCAN: ["'sscan', 'set', at", "'srem', 'set'"],
  }
  const nodes = { 'one shard': () => new ScriptedNode(), 'several shards': () => nodeWith(placements.some) }
  for (const [command, [scan, remove]] of Object.entries(scans))
    for (const [where, create] of Object.entries(nodes))
      it(`continues ${command} in ${where} where it is unknown, also after deletions`, async () => {
        const node = create()
        if (command === 'SSCAN') await node.call(['SADD', 'set', ...names])
        else for (const name of names) await node.call(['SET', name, '1'])
        const step = `local at = tonumber(redis.call('get', 'cursor') or 0)
          local page = redis.call(${scan}, 'count', 30)
          if ARGV[1] == 'remove' and #page[2] > 0 then redis.call(${remove}, unpack(page[2])) end
          redis.call('set', 'cursor', tostring(tonumber(page[1])))
          return page`
        for (const action of ['keep', 'remove']) {
          const seen: string[] = []
          for (let at = ''; at !== '0'; threadCursors.reset()) {
            const page = (await node.eval(step, spread, action)) as [string, string[]]
            assert.ok(Array.isArray(page) && seen.push(...page[1]) <= names.length, String(page))
            at = page[0]
          }
          assert.deepEqual(seen.sort(), names.toSorted())
        }
      })

  for (const [command, [scan, remove]] of Object.entries(scans))
    for (const [where, create] of Object.entries(nodes))
      it(`repeats nothing of ${command} in ${where} if another node has issued it and its name is gone`, async () => {
        const node = create()
        if (command === 'SSCAN') await node.call(['SADD', 'set', ...names])
        else for (const name of names) await node.call(['SET', name, '1'])
        const step = `local at = tonumber(ARGV[1])
          local calls = redis.call('incr', 'calls')
          local page = redis.call(${scan}, 'count', 30)
          if #page[2] > 0 then redis.call(${remove}, page[2][#page[2]]) end
          return {page[1], page[2], calls}`
        const seen: string[] = []
        for (let at = '0', calls = 1; calls === 1 || at !== '0'; calls++) {
          const page = (await node.eval(step, spread, at)) as [string, string[], number]
          assert.equal(page[2], calls)
          assert.ok(seen.push(...page[1]) <= names.length)
          at = page[0]
          node.peerPositions = new Map(threadCursors.recent().map(([id, text]) => [id, fromLatin1(text)]))
          threadCursors.reset()
        }
        assert.deepEqual(seen.sort(), names.toSorted())
      })
})
