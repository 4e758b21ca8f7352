import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it, type TestContext } from 'node:test'
import { openAccess } from '../../src/auth/files.ts'
import { silentLogger } from '../../src/lib/logger.ts'
import { systemRandom } from '../../src/lib/prng.ts'

const usersOf = (...names: string[]) =>
  names.map(name => `${name}:scrypt:15:8:1:${'A'.repeat(22)}:${'A'.repeat(43)}\n`).join('')
const readers = (...names: string[]) => names.map(name => `p, ${name}, key:*, read\n`).join('')

async function open(t: TestContext, users: string | Buffer, policy: string | Buffer) {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-access-'))
  const [usersFile, aclPolicyFile] = [join(directory, 'users'), join(directory, 'policy')]
  writeFileSync(usersFile, users)
  writeFileSync(aclPolicyFile, policy)
  let nowMs = 0
  let poll = () => {}
  let onPolled = () => {}
  const after = (_: number, run: () => void) => {
    poll = run
    onPolled()
    return () => {}
  }
  const errors: unknown[] = []
  const access = await openAccess({
    paths: { usersFile, aclPolicyFile, aclModelFile: '', peerSecretFile: '', auditStream: '' },
    haveCertificates: true,
    nodeId: 'n1',
    clock: { now: () => nowMs, wall: () => nowMs, after },
    random: systemRandom,
    log: { ...silentLogger, error: (_, fields) => errors.push(fields?.why) },
  })
  t.after(() => {
    access.close()
    rmSync(directory, { recursive: true })
  })
  const advance = (ms: number) =>
    new Promise<void>(resolve => {
      nowMs += ms
      onPolled = resolve
      poll()
    })
  const mayRead = (user: string) => {
    try {
      const guard = access.control!.guardOf({ by: 'password', user, isAdmin: false, key: user })
      return guard.rights().may('read', 'key:a')
    } catch {
      return false
    }
  }
  return {
    errors,
    advance,
    allowed: () => ['ada', 'bob', 'eve'].filter(mayRead),
    async reload(users: string, policy: string) {
      writeFileSync(usersFile, users)
      writeFileSync(aclPolicyFile, policy)
      await advance(1_000)
      await advance(1_000)
    },
  }
}

it('a reload with duplicate lines revokes rights', async t => {
  const node = await open(t, usersOf('ada', 'bob'), readers('ada', 'bob'))
  await node.reload(usersOf('ada', 'bob', 'bob'), readers('ada', 'ada'))
  assert.deepEqual([node.allowed(), node.errors], [['ada'], []])
})

it('an invalid policy does not keep a removed user, admits no new one, and is logged until it is fixed', async t => {
  const node = await open(t, usersOf('ada', 'bob'), readers('ada', 'bob', 'eve'))
  await node.reload(usersOf('ada', 'eve'), 'p, ada, key:*, raed')
  assert.deepEqual(node.allowed(), ['ada'])
  await node.advance(60_000)
  assert.equal(node.errors.length, 2)
  assert.match(String(node.errors[1]), /policy: line 1: invalid action "raed"/)
  await node.reload(usersOf('ada', 'eve'), readers('ada', 'eve'))
  await node.advance(60_000)
  assert.deepEqual([node.allowed(), node.errors.length], [['ada', 'eve'], 2])
})

it('an invalid users file does not keep revoked rights, and grants no new ones', async t => {
  const node = await open(t, usersOf('ada', 'bob', 'eve'), readers('ada', 'bob'))
  await node.reload('ada:secret', readers('ada', 'eve'))
  assert.deepEqual(node.allowed(), ['ada'])
  await node.reload('ada:secret', 'broken too')
  assert.deepEqual(node.allowed(), ['ada'])
})

it('truncated files change nothing, and a file with only a comment revokes everything', async t => {
  const node = await open(t, usersOf('ada'), readers('ada'))
  await node.reload('', '')
  assert.deepEqual(node.allowed(), ['ada'])
  await node.reload(usersOf('ada'), `# ${readers('ada')}`)
  assert.deepEqual(node.allowed(), [])
  await node.reload(`# ${usersOf('ada')}`, readers('ada'))
  assert.deepEqual(node.allowed(), [])
})

it('files may be UTF-16, and comments may be in any encoding', async t => {
  const users = Buffer.from(`\ufeff${usersOf('ada')}`, 'utf16le')
  const node = await open(t, users, Buffer.from(`# für Ada\n${readers('ada')}`, 'latin1'))
  assert.deepEqual(node.allowed(), ['ada'])
})
