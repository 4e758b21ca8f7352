import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { backupSubcommand } from '../../src/cli/backup/backup.ts'
import { restoreSubcommand } from '../../src/cli/backup/restore.ts'
import { runCli } from '../../src/cli/core/cli.ts'
import { connect } from '../../src/client/entry.ts'
import { ShardCopies } from '../../src/node/backup/shard-copies.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { startCluster } from '../../src/testing.ts'
import { fakeShell } from '../cli/fake-cluster.ts'
import { linesIn } from './backup-lines.ts'

const subcommands = [
  backupSubcommand(async directory => new LmdbStateStore({ directory, isTemporary: true })),
  restoreSubcommand,
]

it('backs up the old or the new records of a stream that a restore replaces meanwhile', async t => {
  const baseDir = await mkdtemp(join(tmpdir(), 'roundhouse-backup-'))
  const cluster = await startCluster({ nodes: 1, shardCount: 1 })
  const client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  t.after(async () => {
    await client.close()
    await cluster.stop()
    await rm(baseDir, { recursive: true, force: true })
  })
  const run = async (...args: string[]) => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }, false, null)
    assert.equal(await runCli(args, shell, subcommands), 0, shell.stderr.text())
  }
  const recordsIn = async (directory: string) =>
    (await linesIn(directory)).filter(line => JSON.parse(line).offset !== undefined).length
  const [first, second] = [join(baseDir, 'first'), join(baseDir, 'second')]
  await client.streams.create('orders', { partitions: 1 })
  await client.atomic([{ stream: 'orders', records: [1, 2, 3] }])
  await run('backup', first)
  assert.equal(await recordsIn(first), 3)

  const { create } = ShardCopies.prototype
  let isRestored = false
  t.mock.method(
    ShardCopies.prototype,
    'create',
    async function (this: ShardCopies, ...args: Parameters<typeof create>) {
      const copy = await create.apply(this, args)
      if (!isRestored) {
        isRestored = true
        await run('restore', first, '--stream', 'orders', '--overwrite')
      }
      return copy
    },
  )
  await run('backup', second)
  await run('backup', 'verify', second)
  assert.ok(isRestored)
  assert.equal(await recordsIn(second), 3)
})
