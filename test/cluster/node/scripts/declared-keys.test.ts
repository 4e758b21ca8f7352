import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { usesOnlyDeclaredKeys } from '../../../../src/cluster/node/scripts/declared-keys.ts'
import { commands } from '../../../../src/core/commands/table.ts'

const isProven = (source: string) => usesOnlyDeclaredKeys(fromUtf8(source), commands)

const proven = [
  "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 60) end return n",
  'if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end',
  "local key = KEYS[1]\nlocal now = redis.call('TIME')\nredis.call('ZREMRANGEBYSCORE', key, 0, now[1])\nreturn redis.call('ZCARD', key)",
  "for i = 1, #KEYS do redis.pcall('pexpire', KEYS[i], redis.call('pttl', KEYS[1])) end",
  "redis.call('hdel', KEYS[1], ARGV[1]); redis.call('publish', KEYS[2], 'free: ' .. KEYS[1])",
  "-- redis.call('get', 'other')\n--[==[ _G ]] ]==] return redis.error_reply([[redis.call]] .. 'KEYS \\' redis')",
]

/** Each uses the key `other`, at least if ARGV says so. */
const unproven = [
  "return redis.call('get', 'other')",
  "return redis.call('get', ARGV[1])",
  "return redis.call('get', KEYS[1] .. ':other')",
  "return redis.call('get', KEYS[9] or 'other')",
  "return redis.call('del', KEYS[1], 'other')",
  "return redis.call('rename', KEYS[1], 'other')",
  "return redis.call('sort', KEYS[1], 'by', 'other')",
  "return redis.call('georadius', KEYS[1], 0, 0, 1, 'm', 'store', 'other')",
  "return redis.call('dbsize')",
  "return redis.call('keys', KEYS[1])",
  'return redis.call(ARGV[1], KEYS[1], ARGV[2])',
  "return redis.call('time' and 'get', 'other')",
  "KEYS[1] = 'other' return redis.call('get', KEYS[1])",
  "KEYS[1], ARGV[1] = 'other', 1 return redis.call('get', KEYS[1])",
  "table.insert(KEYS, 1, 'other') return redis.call('get', KEYS[1])",
  "local KEYS = {'other'} return redis.call('get', KEYS[1])",
  "local key = KEYS[1] key = 'other' return redis.call('get', key)",
  "local key = KEYS[1] .. ':other' return redis.call('get', key)",
  "local key = KEYS[1] and 'other' return redis.call('get', key)",
  "local key = KEYS[1] return (function(key) return redis.call('get', key) end)('other')",
  "local key = KEYS[1] for _, key in ipairs(ARGV) do redis.call('get', key) end",
  "local call = redis.call return call('get', 'other')",
  "return redis['call']('get', 'other')",
  "return pcall(redis.call, 'get', 'other')",
  "return _G['red' .. 'is'].call('get', 'other')",
  "return getfenv()['redis'].call('get', 'other')",
  'return loadstring(ARGV[1])()',
  "local s = '--' return redis.call('get', 'other')",
  "local s = '\\\\' return redis.call('get', 'other') --'",
  "--[[ a ]] return redis.call('get', 'other')",
  "-- a\r return redis.call('get', 'other')",
  "--[ a\n return redis.call('get', 'other') -- ]]",
]

describe('the proof that a script uses only its declared keys', () => {
  it('holds for locks and rate limiters', () => {
    assert.deepEqual(
      proven.filter(each => !isProven(each)),
      [],
    )
  })

  it('fails for every script that can use another key', () => {
    assert.deepEqual(unproven.filter(isProven), [])
  })

  it('fails if such a script is mixed with proven ones', () => {
    for (const good of proven)
      for (const bad of unproven)
        for (const [first, second] of [
          [good, bad],
          [bad, good],
        ])
          assert.ok(!isProven(`do ${first}\nend do ${second}\nend`), `${first}\n${second}`)
  })

  it('never throws on damaged input', () => {
    const random = new Prng(1)
    const text = [...proven, ...unproven].join(' ')
    const piece = () => text.slice(random.below(text.length)).slice(0, random.below(30))
    for (let i = 0; i < 2_000; i++)
      assert.doesNotThrow(() => isProven(Array.from({ length: 6 }, piece).join('')))
    for (const unit of ['[[', '"\\', '--[=', 'local a = KEYS[1] ', '[=='])
      assert.doesNotThrow(() => isProven(unit.repeat(8_000 / unit.length)))
  })
})
