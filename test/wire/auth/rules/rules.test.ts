import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromLatin1, fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { matcherOf } from '../../../../src/base/lib/wildcard.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { loadRules } from '../../../../src/wire/auth/casbin.ts'
import { firstKeyActions, needsOf } from '../../../../src/wire/auth/rules/needs.ts'
import { readPolicy } from '../../../../src/wire/auth/rules/policy.ts'
import { objectOf, rightsFrom } from '../../../../src/wire/auth/rules/rights.ts'
import { readUsers } from '../../../../src/wire/auth/rules/users.ts'

describe('a pattern', () => {
  it('matches the whole name, and nothing but * is special', () => {
    const table: readonly (readonly [string, string, boolean])[] = [
      ['key:*:mail', 'key:u1:mail', true],
      ['key:*:mail', 'key:u1:password', false],
      ['key:*', 'key:a/b', true],
      ['key:{u}?', 'key:{u}?', true],
      ['key:{u}?', 'key:u1', false],
      ['a*a', 'a', false],
      ['a*b*b', 'ab', false],
      ['a*b*b', 'abb', true],
      ['key:a*', 'key:*', false],
    ]
    for (const [pattern, name, isMatch] of table)
      assert.equal(matcherOf(pattern)(name), isMatch, `${pattern} ${name}`)
  })
})

describe('rights', () => {
  it('give the same decision for a key as for its name', () => {
    const objects = [
      '*',
      'key:*',
      'key:or*',
      'key:*er',
      'key:o*r*',
      'key:order',
      'key:größe*',
      'stream:*',
      'key:**',
    ]
    const keys = ['', 'o', 'order', 'or', 'größe 5', 'grö', '*', 'other'].map(fromUtf8)
    let allowed = 0
    for (const object of objects) {
      const rights = rightsFrom([{ action: 'read', object }])
      for (const key of keys) {
        const isAllowed = rights.may('read', objectOf('key', key))
        assert.equal(rights.mayOnKey('read', key), isAllowed, `${object} ${toUtf8(key)}`)
        assert.equal(rights.mayOnKey('write', key), false)
        if (isAllowed) allowed++
      }
    }
    assert.equal(allowed, 8 + 8 + 2 + 2 + 3 + 1 + 1 + 8)
  })
})

describe('the rights that a command needs', () => {
  const table: Readonly<Record<string, string>> = {
    'GET k': 'read key:k',
    'SET k v': 'write key:k',
    'SET k get EX 1': 'write key:k',
    'ZADD k 1 incr': 'write key:k',
    'ZADD k NX INCR 1 m': 'read key:k, write key:k',
    'SET k v GET': 'read key:k, write key:k',
    'GETDEL k': 'read key:k, write key:k',
    'LPOP k': 'read key:k, write key:k',
    'INCR k': 'read key:k, write key:k',
    'MSET a 1 b 2': 'write key:a, write key:b',
    'COPY a b': 'read key:a, write key:b',
    'RENAME a b': 'read key:a, write key:a, write key:b',
    'SUNIONSTORE d a b': 'write key:d, read key:a, read key:b',
    'PFMERGE d a': 'read key:d, write key:d, read key:a',
    'SORT k STORE d': 'read key:k, write key:d',
    'GEO.SAVE fleet car 1 2': 'write geo:fleet',
    'GEO.MATCH fleet car x': 'read geo:fleet, write geo:fleet',
    'GEO.COUNT fleet': 'read geo:fleet',
    DBSIZE: 'read key:*',
    RANDOMKEY: 'read key:*',
    FLUSHALL: 'write key:*',
    'KEY.MATCH k * 0': 'read key:k',
    'KEY.WATCH k': 'read key:k',
    'KEY.GUARD k 1': 'read key:k',
    PING: '',
  }
  for (const [line, wanted] of Object.entries(table))
    it(`are ${wanted || 'none'} for ${line}`, () => {
      const [name, ...args] = line.split(' ')
      const found = needsOf(name!, args.map(fromLatin1))
      assert.ok(found?.kind === 'objects')
      const texts = found.needs.map(({ action, object }) => `${action} ${object}`)
      assert.deepEqual(texts.toSorted(), wanted.split(', ').filter(Boolean).toSorted())
    })

  it('are the same by table lookup as by full analysis for simple commands', () => {
    let count = 0
    for (const { name } of commands.values()) {
      const args = ['k', 'v'].map(fromLatin1)
      const actions = firstKeyActions(name, args)
      const found = actions === undefined ? null : needsOf(name, args)
      if (actions === undefined || found === null) continue
      count++
      assert.deepEqual(
        found,
        { kind: 'objects', needs: actions.map(action => ({ action, object: 'key:k' })) },
        name,
      )
    }
    assert.ok(count > 60)
  })

  it('cover every key of a read of stream keys, and nothing that only looks like one', () => {
    const needs = (line: string) => {
      const [name, ...args] = line.split(' ')
      const found = needsOf(name!, args.map(fromLatin1))
      assert.ok(found?.kind === 'objects')
      return found.needs.map(({ action, object }) => `${action} ${object}`)
    }
    assert.deepEqual(needs('XREAD COUNT 1 STREAMS a b 0 0'), ['read key:a', 'read key:b'])
    assert.deepEqual(needs('XREADGROUP GROUP STREAMS STREAMS STREAMS a >'), ['read key:a', 'write key:a'])
    assert.deepEqual(needs('XADD a * f v'), ['write key:a'])
    assert.deepEqual(needs('XINFO GROUPS a'), ['read key:a'])
    assert.deepEqual(needs('KEY.TAIL a g'), ['read key:a'])
  })

  it('are defined for every command that clients may call', () => {
    for (const { name, isInternal, arity, operations, keys } of commands.values()) {
      if (isInternal === true || operations !== undefined || keys === 'stored') continue
      const args = Array.from({ length: Math.max(arity.min, 1) }, () => fromLatin1('1'))
      if (keys === 'streams')
        args.splice(0, args.length, ...'NOACK NOACK NOACK STREAMS k 0'.split(' ').map(fromLatin1))
      const found = needsOf(name, args)
      assert.ok(found !== null, name)
      // It returns only a counter, which every importer needs whatever keys it may write.
      if (name === 'DATABASE.EVICTIONS') continue
      if (keys !== 'none' && found.kind === 'objects') assert.ok(found.needs.length > 0, name)
    }
  })
})

describe('the files', () => {
  it('are rejected with the invalid line', () => {
    for (const [text, reason] of [
      ['', /no rules/],
      ['p, a, key:x, raed', /line 1: invalid action/],
      ['p, a, kye:x, read', /line 1: invalid object/],
      ['q, a, key:x, read', /line 1: expected `p,`/],
      ['p, a, key:x, read\np, b, key:x', /line 2: expected `p, USER/],
    ] as const) {
      const read = readPolicy(text, null)
      assert.ok(!read.ok)
      assert.match(read.problems.join(), reason)
    }
    const users = readUsers('alice:secret')
    assert.ok(!users.ok && !users.problems.join().includes('secret'))
  })

  it('from Proglog keep their meaning, with or without its model', async () => {
    const model = `[request_definition]
r = sub, obj, act
[policy_definition]
p = sub, obj, act
[policy_effect]
e = some(where (p.eft == allow))
[matchers]
m = r.sub == p.sub && r.obj == p.obj && r.act == p.act
`
    for (const own of [model, null]) {
      const loaded = await loadRules(own, 'p, root, *, produce\np, root, *, consume')
      assert.ok(loaded.ok, JSON.stringify(loaded))
      assert.deepEqual([...loaded.value.names], ['root'])
      const root = loaded.value.rightsOf('root')
      assert.equal(root?.may('produce', 'stream:orders'), true)
      assert.equal(root?.may('write', 'key:a'), false)
      assert.equal(loaded.value.rightsOf('nobody')?.may('produce', 'stream:orders') ?? false, false)
    }
  })
})
