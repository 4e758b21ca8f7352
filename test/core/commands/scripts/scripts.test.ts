import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { sha1Hex } from '../../../../src/base/lib/digest.ts'
import { storeLimits } from '../../../../src/core/commands/scripts/store.ts'
import { type Need, type Rights, rightsFrom } from '../../../../src/wire/auth/rules/rights.ts'
import { scriptAccess } from '../../../../src/wire/auth/script-access.ts'
import { sessionId } from '../shard.ts'
import { ScriptedNode } from './harness.ts'

const shaOf = (script: string) => sha1Hex(fromLatin1(script))
const increment = "return redis.call('incr', KEYS[1])"
/** One key in each of four shards. */
const keys = [0, 1, 2, 3].map(
  shard => [...'abcdefghijkl'].find(key => shardOfSlot(slotOf(fromLatin1(key)), 4) === shard)!,
)
const [a, b] = keys as [string, string]
const noScript = '-NOSCRIPT No matching script. Please use EVAL.'

const withSession = (node: ScriptedNode, sequence = 1) => {
  node.options = { session: { id: sessionId(node.shards[0]!.nowMs), sequence, ackedBelow: 0 } }
  return node
}

describe('a script', () => {
  it('is one entry, which carries only the SHA-1 of a stored script', async () => {
    const node = new ScriptedNode(4)
    const script = `${increment} --${'padding'.repeat(1_000)}`
    assert.equal(await node.eval(script, [a]), 1)
    const before = node.entryCount
    assert.equal(await node.call(['EVALSHA', shaOf(script), '1', a]), 2)
    assert.equal(node.entryCount, before + 1)
    assert.ok(node.shards[0]!.entries.at(-1)!.length < 100)
  })

  it('keeps its writes before an error, but not those of the failed command', async () => {
    const node = new ScriptedNode()
    const script =
      "redis.call('set', 'n', 1) redis.call('rpush', 'l', 'x') redis.call('lmove', 'l', 'n', 'left', 'left')"
    assert.match(String(await node.eval(script)), /^-WRONGTYPE/)
    assert.deepEqual([await node.call(['GET', 'n']), await node.call(['LLEN', 'l'])], ['1', 1])
  })

  it('uses the time of its entry for TIME and expiries', async () => {
    const node = new ScriptedNode()
    node.shards[0]!.nowMs = 1_700_000_000_123
    const script =
      "redis.call('set', 'k', 1, 'px', 500) return {redis.call('time'), redis.call('pexpiretime', 'k')}"
    assert.deepEqual(await node.eval(script), [['1700000000', '123000'], 1_700_000_000_623])
  })

  it('reads without an entry in its read-only form', async () => {
    const node = new ScriptedNode(4)
    const call = ['EVAL_RO', "return redis.call('exists', KEYS[1])", '1', a]
    await node.call(call)
    const before = node.entryCount
    assert.equal(await node.call(call), 0)
    assert.equal(await node.call(['EVALSHA_RO', shaOf(call[1]!), '1', a]), 0)
    assert.equal(node.entryCount, before)
  })

  it('scans with cursors that are numbers', async () => {
    const script = `for i = 1, 500 do redis.call('sadd', 's', 'm' .. i) end
      local cursor, count, pages = '0', 0, 0
      repeat
        local page = redis.call('sscan', 's', cursor, 'count', 100)
        cursor, count, pages = page[1], count + #page[2], pages + 1
      until tonumber(cursor) + 0 == 0
      return {count, pages > 1}`
    assert.deepEqual(await new ScriptedNode().eval(script), [500, 1])
  })

  it('is applied and publishes once if a client retries it at another node', async () => {
    const node = withSession(new ScriptedNode(4))
    const other = withSession(new ScriptedNode(node.shards))
    const script = "redis.call('publish', 'c', 'm') return {redis.call('incr', KEYS[1]), ('x'):rep(10000)}"
    assert.deepEqual(await other.eval(script, [a]), await node.eval(script, [a]))
    assert.deepEqual([other.published, node.published, await node.call(['GET', a])], [['c m'], [], '1'])
  })

  it('returns its first result to a retry after SCRIPT FLUSH', async () => {
    const node = new ScriptedNode(4)
    await node.call(['SCRIPT', 'LOAD', increment])
    assert.equal(await withSession(node).call(['EVALSHA', shaOf(increment), '1', a]), 1)
    await node.call(['SCRIPT', 'FLUSH'])
    assert.equal(await node.call(['EVALSHA', shaOf(increment), '1', a]), 1)
  })

  it('gets the error of a SORT pattern with its remedy, but the frozen text in an entry of level 4', async () => {
    const node = new ScriptedNode()
    const sort = () => node.eval("return redis.pcall('sort', KEYS[1], 'by', 'w*').err", ['ids'])
    assert.equal(
      await sort(),
      'ERR BY pattern of SORT must have the hash tag of the sorted key before its *, except in databases 1 to 15',
    )
    node.level = 4
    assert.equal(await sort(), 'ERR BY option of SORT denied in cluster mode')
  })

  it('has internal commands that clients cannot call', async () => {
    const node = new ScriptedNode()
    assert.match(String(await node.call(['SCRIPT.CLEAR'])), /unknown command/)
    assert.match(
      String(await node.transaction('ATOMIC', ['SCRIPT.PUT', 'k', 'return 1', 'loaded'])),
      /unknown command/,
    )
  })
})

describe('the shard of a script', () => {
  it('is that of the first key that it uses, if it declares none', async () => {
    const node = new ScriptedNode(4)
    for (const [i, key] of keys.entries()) {
      withSession(node, i + 1)
      for (const _retry of [1, 2])
        assert.equal(await node.eval("return redis.call('incr', ARGV[1])", [], key), 1)
      assert.equal(node.shards[i]!.call('GET', key), '1')
    }
  })

  it('holds every key in a database other than 0', async () => {
    const node = new ScriptedNode(4)
    node.options = { database: 3 }
    const script =
      "for _, key in ipairs(ARGV) do redis.call('set', key, 1) end return redis.call('keys', '*')"
    assert.deepEqual(await node.eval(script, [], ...keys), keys.toSorted())
    node.options = {}
    assert.equal(await node.call(['GET', a]), null)
  })

  it('keeps FLUSHALL from reaching the other databases of the shard', async () => {
    const node = new ScriptedNode()
    const callIn = (database: number, words: string[], rules?: Need[]) => {
      const access = rules && scriptAccess(rightsFrom(rules), database, () => {})
      node.options = { database, ...(access && { access }) }
      return node.call(words)
    }
    for (const database of [0, 3]) await callIn(database, ['SET', a, 'v'])
    const flush = (name: string) => ['EVAL', `return redis.call('${name}')`, '0']
    const onlyDatabase0: Need[] = [{ action: 'write', object: 'key:*' }]
    assert.match(String(await callIn(3, flush('flushall'))), /^-ERR .*use FLUSHDB/)
    assert.match(String(await callIn(0, flush('flushall'), onlyDatabase0)), /^-ERR .*use FLUSHDB/)
    assert.deepEqual([await callIn(0, ['GET', a]), await callIn(3, ['GET', a])], ['v', 'v'])
    await callIn(3, flush('flushdb'))
    assert.deepEqual([await callIn(0, ['GET', a]), await callIn(3, ['GET', a])], ['v', null])
  })

  it('validates commands for the database of the script', async () => {
    const node = new ScriptedNode(4)
    node.options = { database: 3 }
    const run = (...words: string[]) => node.eval('return redis.call(unpack(ARGV))', [], ...words)
    await run('RPUSH', 'list', 'x', 'y')
    await run('MSET', 'weight_x', '2', 'weight_y', '1')
    assert.match(String(await run('COPY', 'list', 'copy', 'DB', '0')), /another database/)
    assert.equal(await run('COPY', 'list', 'copy', 'DB', '3'), 1)
    assert.deepEqual(await run('SORT', 'list', 'BY', 'weight_*'), ['y', 'x'])
  })

  it('leaves its shard unchanged if the script uses a key of another shard, even in pcall', async () => {
    const node = withSession(new ScriptedNode(4))
    const script =
      "redis.call('set', KEYS[1], 1) redis.call('publish', 'c', 'm') pcall(redis.pcall, 'get', ARGV[1])"
    assert.match(String(await node.eval(script, [a], b)), /^-ACROSS/)
    assert.deepEqual([await node.call(['GET', a]), node.published], [null, []])
    assert.equal(await node.eval(increment, [a]), 1, 'the session has not stored the attempt')
  })
})

describe('stored scripts', () => {
  it('run at every node and in every shard until any node flushes them', async () => {
    for (const load of [
      ['SCRIPT', 'LOAD', increment],
      ['EVAL', increment, '1', `{${a}}`],
    ]) {
      const node = new ScriptedNode(4)
      const other = new ScriptedNode(node.shards)
      const runAll = () => Promise.all(keys.map(key => other.call(['EVALSHA', shaOf(increment), '1', key])))
      await node.call(load)
      assert.deepEqual(await runAll(), [1, 1, 1, 1])
      await node.call(['SCRIPT', 'FLUSH'])
      assert.deepEqual(await runAll(), new Array(4).fill(noScript))
      await node.call(load)
      assert.deepEqual(await runAll(), [2, 2, 2, 2])
    }
  })

  it('return the first result to a retry after a flush, also if the script declares no keys', async () => {
    const script = "return redis.call('incr', ARGV[1])"
    for (const key of keys)
      for (const transaction of [null, 'ATOMIC', 'KEY.EXEC'] as const) {
        const node = new ScriptedNode(4)
        const other = new ScriptedNode(node.shards)
        const line = ['EVALSHA', shaOf(script), '0', key]
        const send = async (sequence: number) => {
          withSession(node, sequence)
          return String(await (transaction === null ? node.call(line) : node.transaction(transaction, line)))
        }
        await other.call(['SCRIPT', 'LOAD', script])
        assert.equal(await send(1), '1')
        await other.call(['SCRIPT', 'FLUSH'])
        assert.deepEqual([await send(1), await send(2)], ['1', noScript])
        await other.call(['SCRIPT', 'LOAD', script])
        assert.deepEqual([await send(1), await send(2), await other.call(['GET', key])], ['1', noScript, '1'])
      }
  })

  it('are available to an EVALSHA that is sent right after their EVAL', async () => {
    const node = new ScriptedNode(4)
    const calls = [node.eval(increment, [a]), node.call(['EVALSHA', shaOf(increment), '1', b])]
    assert.deepEqual(await Promise.all(calls), [1, 1])
  })

  it('are bounded, and generated ones do not evict loaded ones', async () => {
    const node = new ScriptedNode()
    const script = (i: number) => `return ${i} --`.padEnd(storeLimits.bodyBytesMax / 2)
    const count = storeLimits.bytesMax / script(0).length
    await node.eval(script(0))
    await node.call(['SCRIPT', 'LOAD', script(0)])
    for (let i = 1; i <= count + 1; i++) await node.eval(script(i))
    assert.deepEqual(
      await node.call(['SCRIPT', 'EXISTS', ...[0, 1, 2].map(i => shaOf(script(i)))]),
      [1, 0, 1],
    )
    assert.match(String(await node.eval(script(0).repeat(3))), /script too large/)
  })
})

describe('a script in a transaction', () => {
  const write = (end: string) => ['EVAL', `redis.call('incr', 'n') ${end}`, '0']

  it('succeeds or fails by itself in MULTI', async () => {
    const node = new ScriptedNode()
    const replies = await node.transaction(
      'KEY.EXEC',
      ['SET', 'n', '10'],
      write("return redis.error_reply('MY error')"),
      ['EVALSHA', shaOf('unknown'), '0'],
      ['GET', 'n'],
    )
    assert.match(JSON.stringify(replies), /^\["OK","-MY error","-NOSCRIPT[^"]*","11"\]$/)
  })

  it('rejects all of MULTI if it exceeds a limit, but not in an entry of feature level 4', async () => {
    for (const [level, stored] of [[4, '2'] as const, [5, null] as const]) {
      const node = new ScriptedNode()
      node.level = level
      const replies = await node.transaction(
        'KEY.EXEC',
        write(''),
        write("local s, all = ('x'):rep(2^20), {} for i = 1, 66 do all[i] = s end return all"),
        write(''),
      )
      assert.match(String(replies), /ERR script stopped/)
      assert.equal(await node.call(['GET', 'n']), stored)
    }
  })

  it('rejects all of ATOMIC if it fails', async () => {
    const node = new ScriptedNode()
    assert.match(
      String(await node.transaction('ATOMIC', ['SET', 'n', '1'], write("error('no')"))),
      /^-ERR user_script:1: no/,
    )
    assert.equal(await node.call(['GET', 'n']), null)
  })

  it('fetches a stored script once for all of its calls', async () => {
    const node = new ScriptedNode(4)
    await node.call(['SCRIPT', 'LOAD', increment])
    const call = ['EVALSHA', shaOf(increment), '1', b]
    assert.deepEqual(await node.transaction('KEY.EXEC', call, call, ['INCR', b]), [1, 2, 3])
  })
})

describe('the access rules in a script', () => {
  const rules: Need[] = [
    { action: 'read', object: 'key:app:*' },
    { action: 'write', object: 'key:app:w*' },
    { action: 'write', object: 'key@1:*' },
    { action: 'write', object: 'channel:news' },
  ]
  const builtIn = rightsFrom(rules)
  const fillers = Array.from({ length: 100 }, (_, i): Need => ({ action: 'read', object: `key:other${i}` }))
  const models: Record<string, Rights> = {
    'a few rules': builtIn,
    'many rules': rightsFrom([...fillers, ...rules]),
    'a custom model': { may: builtIn.may, mayOnKey: builtIn.mayOnKey },
  }
  const script = `local allowed = {}
    for i, line in ipairs(ARGV) do
      local words = {}
      for word in line:gmatch('%S+') do words[#words + 1] = word end
      allowed[i] = pcall(redis.call, unpack(words)) and 1 or 0
    end
    return allowed`

  for (const [name, rights] of Object.entries(models))
    it(`apply to every command with ${name}`, async () => {
      const node = new ScriptedNode()
      const denied: string[] = []
      node.options = {
        access: scriptAccess(rights, 0, (action, object) => denied.push(`${action} ${object}`)),
      }
      const allowed = ['incr app:w', 'get app:r', 'publish news hi', 'ping']
      const forbidden = [
        'set app:r 1',
        'get secret',
        'rename app:w app:r',
        'publish other hi',
        'keys *',
        'dbsize',
        'flushall',
      ]
      assert.deepEqual(await node.eval(script, ['app:w'], ...allowed, ...forbidden), [
        ...allowed.map(() => 1),
        ...forbidden.map(() => 0),
      ])
      assert.deepEqual([denied, node.published], [['write key:app:r'], ['news hi']])
      assert.deepEqual(await node.call(['MGET', 'app:w', 'app:r']), ['1', null])
    })
})
