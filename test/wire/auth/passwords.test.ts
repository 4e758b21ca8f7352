import assert from 'node:assert/strict'
import { scryptSync } from 'node:crypto'
import { it, type TestContext } from 'node:test'
import { Passwords, passwordLimits } from '../../../src/wire/auth/passwords.ts'
import type { PasswordHash } from '../../../src/wire/auth/rules/users.ts'

/** Far cheaper than a users file allows. */
function hashOf(password: string): PasswordHash {
  const hash = scryptSync(password, Buffer.from('salt', 'base64url'), 32, { N: 16 }).toString('base64url')
  return { costLog2: 4, blockSize: 8, parallelism: 1, salt: 'salt', hash }
}

function open(t: TestContext, names: readonly string[]): Passwords {
  const passwords = new Passwords(new Map(names.map(name => [name, [hashOf(`${name}-pw`)]])))
  // The worker does not keep the process alive.
  const timer = setInterval(() => {}, 1_000)
  t.after(() => {
    clearInterval(timer)
    passwords.close()
  })
  return passwords
}

it('identical logins share one computation', async t => {
  const passwords = open(t, ['app'])
  const logins = Array.from({ length: 200 }, () => passwords.check('app', 'app-pw', 'pool'))
  assert.equal(new Set(logins).size, 1)
  assert.equal(await logins[0], hashOf('app-pw').hash)
})

it('many users behind one address log in at once', async t => {
  const names = Array.from({ length: 50 }, (_, i) => `user${i}`)
  const passwords = open(t, names)
  const results = await Promise.all(names.map(name => passwords.check(name, `${name}-pw`, 'proxy')))
  assert.deepEqual(
    results,
    names.map(name => hashOf(`${name}-pw`).hash),
  )
})

it('wrong passwords for one user neither reject nor hold up others at the same address', async t => {
  const passwords = open(t, ['ada', 'bob'])
  const finished: unknown[] = []
  const login = (user: string, password: string, address = 'proxy') =>
    Promise.resolve(passwords.check(user, password, address)).then(
      isGood => finished.push(isGood ? user : 'wrong'),
      error => assert.equal(error.code, 'OVERLOADED'),
    )
  const guesses = Array.from({ length: 100 }, (_, i) => login('ada', `guess${i}`))
  await Promise.all([...guesses, login('bob', 'bob-pw'), login('ada', 'ada-pw', 'elsewhere')])
  assert.equal(finished.length, 1 + passwordLimits.waitingMax + 2)
  assert.deepEqual(finished.slice(0, 4), ['wrong', 'wrong', 'ada', 'bob'])
})

it('a reload invalidates changed passwords, even in flight, and keeps the others cached', async t => {
  const passwords = open(t, ['ada', 'bob', 'eve'])
  for (const name of ['ada', 'bob']) await passwords.check(name, `${name}-pw`, 'a')
  const inFlight = passwords.check('eve', 'eve-pw', 'a')
  passwords.change(
    new Map(
      Object.entries({ ada: [hashOf('ada-pw'), hashOf('new')], bob: [hashOf('new')], eve: [hashOf('new')] }),
    ),
  )
  assert.equal(passwords.check('ada', 'ada-pw', 'a'), hashOf('ada-pw').hash)
  assert.equal(await inFlight, null)
  for (const name of ['bob', 'eve']) assert.equal(await passwords.check(name, `${name}-pw`, 'a'), null)
})

it('either of two passwords logs in, and the result says which', async t => {
  const passwords = open(t, [])
  passwords.change(new Map([['ada', [hashOf('old'), hashOf('new')]]]))
  const results = await Promise.all(['old', 'new', 'other'].map(each => passwords.check('ada', each, 'a')))
  assert.deepEqual(results, [hashOf('old').hash, hashOf('new').hash, null])
})
