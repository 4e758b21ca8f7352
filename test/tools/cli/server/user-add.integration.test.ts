import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { it } from 'node:test'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { userFileSubcommands } from '../../../../src/tools/cli/server/user-add.ts'
import { readUsers } from '../../../../src/wire/auth/rules/users.ts'
import { fakeShell } from '../fake-cluster.ts'

it('a rotation keeps at most two passwords, and each of its steps can be repeated', async t => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-users-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const USERS_FILE = join(directory, 'users')
  const user = (words: string, password = '') =>
    runCli(
      ['user', ...words.split(' ')],
      fakeShell({ USERS_FILE }, false, Readable.from([password])),
      userFileSubcommands,
    )
  const lines = () => readFileSync(USERS_FILE, 'utf8').trimEnd().split('\n')
  assert.deepEqual([await user('add app --keep-old', 'a'), await user('discard-old app')], [2, 2])
  assert.deepEqual([await user('add app', 'a'), await user('add app --keep-old', 'b')], [0, 0])
  const both = lines()
  assert.equal(both.length, 2)
  assert.deepEqual([await user('add app --keep-old', 'b'), await user('add app --keep-old', 'c')], [0, 2])
  assert.deepEqual(lines(), both)
  assert.deepEqual([await user('discard-old app'), await user('discard-old app')], [0, 0])
  assert.deepEqual(lines(), both.slice(1))
  const third = `app:scrypt:15:8:1:${'A'.repeat(22)}:${'A'.repeat(43)}`
  assert.deepEqual(readUsers([...both, third].join('\n')), {
    ok: false,
    problems: ['line 3: app already has 2 passwords on earlier lines'],
  })
})
