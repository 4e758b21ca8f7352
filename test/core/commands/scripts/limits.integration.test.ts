import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { sha1Hex } from '../../../../src/base/lib/digest.ts'
import { unloadEngine } from '../../../../src/core/commands/scripts/engine.ts'
import { Shard } from '../shard.ts'
import { scriptCases } from './cases.ts'
import { ScriptedNode } from './harness.ts'

describe('a script that exceeds a limit', () => {
  const cases: readonly (readonly [title: string, code: string, message: RegExp])[] = [
    ['an endless loop around pcall', 'while true do pcall(function() while true do end end) end', /steps/],
    ['a slow pattern', "return ('a'):rep(40):find(('a*'):rep(40) .. 'b')", /steps/],
    ['endless commands', "while true do redis.call('get', 'k') end", /steps/],
    [
      'a slow command',
      "redis.call('set', 'a', ('a'):rep(2000)) while true do redis.call('lcs', 'a', 'a') end",
      /steps/,
    ],
    ['a growing string', "local s = 'x' while true do s = s .. s end", /memory/],
    ['a deep pattern', "return ('a'):rep(1e4):find(('a?'):rep(1e4))", /nested/],
    [
      'large messages',
      "local s = ('x'):rep(2^20) for i = 1, 9 do redis.call('publish', 'c', s) end",
      /too large/,
    ],
  ]
  for (const [title, code, message] of cases)
    it(`changes nothing and cannot catch it: ${title}`, async () => {
      const node = new ScriptedNode()
      const reply = await node.eval(`redis.call('set', 'k', 1) pcall(function() ${code} end) return 1`)
      assert.match(String(reply), /^-ERR script stopped, and nothing was changed/)
      assert.match(String(reply), message)
      assert.deepEqual([await node.eval("return redis.call('exists', 'k')"), node.published], [0, []])
    })
})

describe('the results of scripts', () => {
  it('do not depend on earlier scripts', async () => {
    const node = new ScriptedNode()
    const probe = "return {tostring({}), collectgarbage('count'), cjson.encode(1/3), ('x'):upper()}"
    const first = await node.eval(probe)
    await node.eval(
      "cjson.encode_number_precision(2) getmetatable('').__index.upper = nil return #('x'):rep(2^20)",
    )
    assert.deepEqual(await node.eval(probe), first)
  })

  const revealing = `local t, order = {}, {}
    for i = 1, 20 do t[{}] = i end
    for key, i in pairs(t) do order[#order + 1] = tostring(key) .. i end
    return redis.call('rpush', 'seen', table.concat(order), math.random(), collectgarbage('count'), tostring(0/0), cmsgpack.pack(0/0))`

  it('are the same when a new interpreter replays the log', async () => {
    const node = new ScriptedNode()
    for (const words of [...scriptCases, ['EVAL', revealing, '0'], ['EVAL', revealing, '0']])
      await node.call(words)
    const replica = new Shard()
    const { entries } = node.shards[0]!
    for (const [i, entry] of entries.entries()) {
      if (i === 0 || i === entries.length - 1) unloadEngine()
      replica.apply(entry)
    }
    assert.deepEqual(replica.dump(), node.shards[0]!.dump())
  })

  it('are fixed at feature level 4: a change here makes replicas of two releases diverge', async () => {
    const node = new ScriptedNode()
    await node.eval(revealing)
    assert.equal(
      sha1Hex(fromUtf8(JSON.stringify(await node.call(['LRANGE', 'seen', '0', '-1'])))),
      '2c7e875954a24e9906b1e499ba274df61e1390f2',
    )
  })
})
