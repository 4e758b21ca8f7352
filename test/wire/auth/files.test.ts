import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it, type TestContext } from 'node:test'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { systemRandom } from '../../../src/base/lib/prng.ts'
import { openAccess } from '../../../src/wire/auth/files.ts'
import { proofOf } from '../../../src/wire/auth/peer-proof.ts'
import { readPeerSecrets } from '../../../src/wire/auth/rules/peer-secrets.ts'

const usersOf = (...names: string[]) =>
  names.map(name => `${name}:scrypt:15:8:1:${'A'.repeat(22)}:${'A'.repeat(43)}\n`).join('')
const readers = (...names: string[]) => names.map(name => `p, ${name}, key:*, read\n`).join('')

const [oldSecret, newSecret] = ['the old secret of the nodes', 'the new secret of the nodes']

async function open(t: TestContext, users: string | Buffer, policy: string | Buffer, unset = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-access-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const [usersFile, aclPolicyFile] = [join(directory, 'users'), join(directory, 'policy')]
  writeFileSync(usersFile, users)
  writeFileSync(aclPolicyFile, policy)
  const peerSecretFile = join(directory, 'secret')
  writeFileSync(peerSecretFile, oldSecret)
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
    paths: { usersFile, aclPolicyFile, aclModelFile: '', peerSecretFile, auditStream: '', ...unset },
    haveCertificates: true,
    nodeId: 'n1',
    clock: { now: () => nowMs, wall: () => nowMs, after },
    random: systemRandom,
    log: { ...silentLogger, error: (_, fields) => errors.push(fields?.why) },
  })
  t.after(() => access.close())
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
    access,
    async reloadSecrets(text: string) {
      writeFileSync(peerSecretFile, text)
      await advance(1_000)
      await advance(1_000)
    },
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

it('a user who is removed from an invalid file loses access, and one whose line is damaged keeps it', async t => {
  const all = ['ada', 'bob', 'eve']
  for (const [users, allowed] of [
    [`${usersOf('ada', 'eve')}newcomer:their password`, ['ada', 'eve']],
    [`${usersOf('ada')}# ${usersOf('bob')}${usersOf('eve').replace(':', ' ')}`, ['ada', 'eve']],
    [usersOf('ada', 'bob').replace('\n', ''), ['ada', 'bob']],
    [`${usersOf('ada')}${usersOf('bob').replace('A\n', 'B\n')}broken`, ['ada']],
    ['the wrong file', all],
  ] as const) {
    const node = await open(t, usersOf(...all), readers(...all))
    await node.reload(users, readers(...all))
    assert.deepEqual([node.allowed(), node.access.failedReloads()], [allowed, ['users and rules']], users)
  }
})

it('a rule that is removed from an invalid policy ends, and one whose line is damaged stays', async t => {
  const users = usersOf('ada', 'bob', 'eve')
  const [team, member] = [readers('team'), 'g, bob, team\n']
  for (const [policy, allowed] of [
    [`${team}${member}p, newcomer, key:*, raed`, ['bob']],
    [`${team}p, ada, key:*, raed`, ['ada']],
    [`${readers('ada', 'eve')}${member}p team key:* read`, ['ada', 'bob']],
    ['the wrong file', ['ada', 'bob']],
  ] as const) {
    const node = await open(t, users, readers('ada') + team + member)
    await node.reload(users, policy)
    assert.deepEqual(node.allowed(), allowed, policy)
  }
})

it('a second invalid edit does not bring back what the first has revoked', async t => {
  const node = await open(t, usersOf('ada', 'bob', 'eve'), readers('ada', 'bob', 'eve'))
  await node.reload(`${usersOf('ada', 'bob')}broken`, `${readers('ada', 'eve')}broken`)
  await node.reload(`${usersOf('ada', 'bob')}eve`, `${readers('ada', 'eve')}p, bob`)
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

it('peer secrets are reloaded, and an invalid file leaves them in force', async t => {
  const { access, reloadSecrets, errors } = await open(t, usersOf('ada'), readers('ada'))
  const digest = access.digest()
  const accepted = () => [oldSecret, newSecret].filter(each => access.control!.peerSecretOf(proofOf(each)))
  const old = access.control!.peerSecretOf(proofOf(oldSecret))!
  await reloadSecrets(`${newSecret}\r\n${oldSecret}\r\n`)
  assert.deepEqual([accepted(), access.peerProofs()[0]], [[oldSecret, newSecret], proofOf(newSecret)])
  await reloadSecrets('')
  assert.deepEqual([accepted(), old.isRemoved], [[oldSecret, newSecret], false])
  assert.match(String(errors), /peer_secret_file: .* has fewer than 16 characters/)
  await reloadSecrets(newSecret)
  assert.deepEqual([accepted(), old.isRemoved, access.digest()], [[newSecret], true, digest])
})

it('a peer secret applies without users or rules, and nodes that have rules do not accept such a node', async t => {
  const bare = await open(t, '', '', { usersFile: '', aclPolicyFile: '' })
  const ruled = await open(t, usersOf('ada'), readers('ada'))
  const accepts = (node: typeof bare, peer: typeof bare) =>
    node.access.control!.peerSecretOf(peer.access.peerProofs()[0]!) !== undefined
  assert.deepEqual([accepts(bare, bare), accepts(bare, ruled), accepts(ruled, bare)], [true, true, false])
  await bare.reloadSecrets(newSecret)
  assert.deepEqual([accepts(bare, bare), accepts(bare, ruled), bare.access.digest()], [true, false, ''])
})

it('a secret that spans lines stays valid as a whole, and lines that anyone can guess are no secrets', () => {
  const wrapped = `${'A'.repeat(76)}\nBBBBBBBBBB==`
  assert.deepEqual(readPeerSecrets(`${wrapped}\n`), { secrets: ['A'.repeat(76), wrapped], shortLines: [2] })
  const commented = `# the secret of the production cluster\n${oldSecret}`
  assert.deepEqual(readPeerSecrets(commented).secrets, [oldSecret, commented])
  const pem = `-----BEGIN PRIVATE KEY-----\n${'A'.repeat(64)}\n-----END PRIVATE KEY-----`
  assert.deepEqual(readPeerSecrets(pem).secrets, [pem])
})

it('a forbid line applies through roles, and takes nothing else from an admin certificate', async t => {
  const lines = 'g, ada, team\ng, team, apps\nforbid, apps, flush\nforbid, root, delete-stream\n'
  const node = await open(t, usersOf('ada', 'bob'), readers('ada', 'bob') + lines)
  const rightsOf = (user: string) =>
    node.access.control!.guardOf({ by: 'certificate', user, isAdmin: user === 'root', key: user }).rights()
  const forbidden = () => ['ada', 'bob', 'root'].map(user => rightsOf(user).forbidden)
  assert.deepEqual(forbidden(), [['flush'], undefined, ['delete-stream']])
  assert.ok(rightsOf('root').may('admin', 'cluster'))
  await node.reload(usersOf('ada'), `${readers('ada')}forbid, ada, flushall`)
  assert.match(String(node.errors), /line 2: invalid operation "flushall": expected one of flush, /)
  await node.reload('broken', `${readers('ada', 'bob')}forbid, *, truncate-stream`)
  assert.deepEqual(forbidden(), [
    ['flush', 'truncate-stream'],
    ['truncate-stream'],
    ['delete-stream', 'truncate-stream'],
  ])
})

it('files may be UTF-16, and comments may be in any encoding', async t => {
  const users = Buffer.from(`\ufeff${usersOf('ada')}`, 'utf16le')
  const node = await open(t, users, Buffer.from(`# für Ada\n${readers('ada')}`, 'latin1'))
  assert.deepEqual(node.allowed(), ['ada'])
})

it('reports each kind of file whose reload has failed until it is valid again', async t => {
  const node = await open(t, usersOf('ada'), readers('ada'))
  assert.deepEqual(node.access.failedReloads(), [])
  await node.reload('not a user\n', readers('ada'))
  await node.reloadSecrets('short')
  assert.deepEqual(node.access.failedReloads(), ['peer secrets', 'users and rules'])
  await node.reload(usersOf('ada'), readers('ada'))
  assert.deepEqual(node.access.failedReloads(), ['peer secrets'])
})

it('trusted networks stop the start unless the policy has a rule for anonymous', async t => {
  const trusted = { trustedNetworks: ['10.0.0.0/24'] }
  await assert.rejects(open(t, usersOf('ada'), readers('ada'), trusted), /trusted_networks has no effect/)
  await open(t, usersOf('ada'), readers('ada', 'anonymous'), trusted)
})
