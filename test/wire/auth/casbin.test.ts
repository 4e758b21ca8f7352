import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { loadRules } from '../../../src/wire/auth/casbin.ts'
import { readPolicy } from '../../../src/wire/auth/rules/policy.ts'
import { type Action, objectOf } from '../../../src/wire/auth/rules/rights.ts'

const allowAndDeny = 'some(where (p.eft == allow)) && !some(where (p.eft == deny))'

function modelOf(objectMatch: string, effect = allowAndDeny, fields = 'sub, obj, act, eft'): string {
  return `[request_definition]
r = sub, obj, act
[policy_definition]
p = ${fields}
[role_definition]
g = _, _
[policy_effect]
e = ${effect}
[matchers]
m = g(r.sub, p.sub) && ${objectMatch} && r.act == p.act`
}

/** Asserts bob's decisions, given as `ACTION OBJECT`. */
async function check(model: string | null, policy: string[], wanted: Record<string, boolean>) {
  const rules = await loadRules(model, policy.join('\n'))
  assert.ok(rules.ok, JSON.stringify(rules))
  const rights = rules.value.rightsOf('bob')!
  const decide = (request: string) => {
    const [action, object] = request.split(' ') as [Action, string]
    return [request, rights.may(action, toLatin1(fromUtf8(object)))]
  }
  assert.deepEqual(Object.fromEntries(Object.keys(wanted).map(decide)), wanted)
  return rights
}

describe('a custom Casbin model', () => {
  for (const match of ['r.obj == p.obj', 'p.obj==r.obj', 'keyMatch(r.obj, p.obj)', 'globMatch(r.obj,p.obj)'])
    it(`denies one stream beside a grant on * with ${match}`, async () => {
      await check(modelOf(match), ['p, bob, *, consume, allow', 'p, bob, stream:payroll, consume, deny'], {
        'consume stream:orders': true,
        'consume stream:payroll': false,
        'consume stream:*': false,
        'produce stream:orders': false,
      })
    })

  it('denies a stream when everything else is allowed by default', async () => {
    const model = modelOf('r.obj == p.obj', '!some(where (p.eft == deny))')
    await check(model, ['p, bob, stream:payroll, consume, deny', 'p, bob, *, produce, deny'], {
      'consume stream:orders': true,
      'consume stream:payroll': false,
      'produce stream:orders': false,
    })
  })

  it('honors names that the matcher itself excludes', async () => {
    const model = modelOf('keyMatch(r.obj, p.obj) && r.obj != "stream:payroll"')
    await check(model, ['p, bob, *, consume, allow'], {
      'consume stream:orders': true,
      'consume stream:payroll': false,
      'consume stream:*': false,
    })
  })

  for (const kind of ['key', 'geo', 'channel'] as const)
    it(`matches non-ASCII ${kind} names`, async () => {
      const policy = [
        `p, bob, ${kind}:*, read, allow`,
        `p, bob, ${kind}:löhne:*, read, deny`,
        `p, bob, ${kind}:給与, write, allow`,
      ]
      const rights = await check(modelOf('keyMatch(r.obj, p.obj)'), policy, {
        [`read ${kind}:löhne:1`]: false,
        [`read ${kind}:lohne:1`]: true,
        [`write ${kind}:給与`]: true,
      })
      const binary = Buffer.concat([Buffer.from('löhne:'), Buffer.of(0xff, 0xc3)])
      assert.equal(rights.may('read', objectOf(kind, binary)), false)
      assert.equal(rights.mayOnKey('read', binary), false)
    })

  it('denies a request for all objects of a kind if one of them is denied', async () => {
    const policy = [
      ...['read', 'write'].map(action => `p, bob, .*, ${action}, allow`),
      'p, staff, ^key:wages:[0-9]+$, read, deny',
      'p, eve, ^key:a, write, deny',
      'g, bob, staff',
    ]
    await check(modelOf('regexMatch(r.obj, p.obj)'), policy, {
      'read key:*': false,
      'read key:a': true,
      'read geo:*': true,
      'write key:*': true,
    })
  })

  it('does not grant all keys for a pattern that merely matches an asterisk', async () => {
    await check(modelOf('regexMatch(r.obj, p.obj)'), ['p, bob, ^key:[^:]+$, write, allow'], {
      'write key:plain': true,
      'write key:*': false,
    })
  })

  it('keeps rule priorities, and finds the subject behind the priority field', async () => {
    const model = modelOf('keyMatch(r.obj, p.obj)', 'priority(p.eft) || deny', 'priority, sub, obj, act, eft')
    const policy = ['p, 2, bob, *, read, deny', 'p, 1, bob, key:*, read, allow']
    await check(model, policy, { 'read key:*': true, 'read geo:a': false })
    const rules = await loadRules(model, policy.join('\n'))
    assert.deepEqual(rules.ok && [...rules.value.names], ['bob'])
  })

  it('leaves comparisons with computed operands alone', async () => {
    await check(modelOf('r.obj == p.obj + ":x"'), ['p, bob, key:a, read, allow'], {
      'read key:a:x': true,
      'read key:a': false,
    })
  })

  it('is rejected when Casbin would ignore a rule or fail on every request', async () => {
    const model = modelOf('r.obj == p.obj')
    for (const [text, policy, reason] of [
      [model, 'p, bob, key:a, read, Deny', /line 1: invalid effect "Deny"/],
      [model.replace('[role_definition]\ng = _, _\n', ''), 'g, bob, staff', /line 1: .*role_definition/],
      [model.replace('r = sub,', 'r = sub, dom,'), 'p, bob, key:a, read, deny', /three fields/],
      [modelOf('r.obj == (p.obj'), 'p, bob, key:a, read, deny', /cannot use the model/],
    ] as const) {
      const rules = await loadRules(text, policy)
      assert.match(rules.ok ? 'accepted' : rules.problems.join(), reason)
    }
  })
})

describe('a policy file', () => {
  it('may repeat a line', async () => {
    const policy = ['p, staff, key:a, read', 'g, bob, staff', 'p,staff,key:a,read', 'g, bob, staff']
    await check(null, policy, { 'read key:a': true, 'read key:b': false })
  })

  it('may contain quoted commas and unbalanced parentheses', async () => {
    await check(null, ['p, bob, "key:a,b", read', 'p, bob, key:(, read'], {
      'read key:a,b': true,
      'read key:(': true,
    })
  })

  it('is read as spreadsheets save it', () => {
    const value = { rules: [['staff', 'key:a', 'read']], members: [['bob', 'staff']], forbidden: [] }
    for (const text of [
      'p,staff,key:a,read\r\n,,,\r\ng,bob,staff,\r\n',
      'sep=;\np;staff;key:a;read\ng;bob;staff;',
      'P\tstaff\tkey:a\tread\nG\tbob\tstaff\t',
      '\ufeff"# rules, by team","",""\n"p","staff","key:a","read"\n"g","bob","staff",""',
    ])
      assert.deepEqual(readPolicy(text, null), { ok: true, value }, text)
  })

  it('is rejected for an unclosed quote, an empty field or another encoding', () => {
    const text = `p, a, "key:a, read\np, , key:a, read\n${Buffer.from('p, a, key:ö, read', 'latin1')}`
    const read = readPolicy(text, null)
    assert.match(read.ok ? '' : read.problems.join(), /line 1: a quote.*line 2: field 2.*line 3: .*UTF-8/)
  })
})

describe('rules for databases', () => {
  it('grant nothing in another database through key:', async () => {
    await check(null, ['p, bob, key:*, read', 'p, bob, key@2:a*, read'], {
      'read key@1:a': false,
      'read key@2:ab': true,
      'read key@2:b': false,
      'read key@2:*': false,
    })
  })

  it('cover all databases with key@*, whose wildcard does not reach into the name', async () => {
    await check(null, ['p, bob, key@*:a, read'], {
      'read key:a': true,
      'read key@15:a': true,
      'read key@1:b:a': false,
    })
  })

  it('reject a database that does not exist', () => {
    for (const object of ['key@0:a', 'key@16:a', 'key@01:a', 'key@1:', 'key@1*'])
      assert.equal(readPolicy(`p, bob, ${object}, read`, null).ok, false, object)
  })

  it('keep the exclusions of a custom model in every database, unless a grant names the database', async () => {
    const model = modelOf('keyMatch(r.obj, p.obj)')
    await check(model, ['p, bob, *, read, allow', 'p, bob, key:secret*, read, deny'], {
      'read key@1:open': true,
      'read key@1:secret': false,
      'read key@1:*': false,
    })
    await check(model, ['p, bob, key@1:*, read, allow', 'p, bob, key@2:x, read, deny'], {
      'read key@1:secret': true,
      'read key@1:*': true,
      'read key:secret': false,
    })
  })
})
