import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { connect } from '../src/client/entry.ts'
import { startCluster } from '../src/testing.ts'
import { lineFor } from '../src/tools/cli/server/user-add.ts'

it('startCluster becomes ready with users, of whom none may read the status, and without TLS', async t => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-users-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const write = (name: string, text: string) => {
    writeFileSync(join(directory, name), text, { mode: 0o600 })
    return join(directory, name)
  }
  const settings = {
    users_file: write('users', lineFor('app', 'a long password')),
    acl_policy_file: write('policy.csv', 'p, app, key@*:*, write\n'),
    peer_secret_file: write('secret', 'a secret that only nodes know'),
  }
  const cluster = await startCluster({ nodes: 2, shardCount: 2, settings, timeout: 100_000 })
  t.after(() => cluster.stop())
  const client = await connect({ addresses: cluster.addresses, user: 'app', password: 'a long password' })
  t.after(() => client.destroy())
  assert.equal(await client.set('k', 'v'), true)
})
