import assert from 'node:assert/strict'
import { cpSync, rmSync } from 'node:fs'
import { it } from 'node:test'
import { connect } from '../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { Cluster } from '../../support/cluster-harness.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { linesIn } from '../backup-lines.ts'

const subcommands = [
  backupSubcommand(async directory => new LmdbStateStore({ directory, isTemporary: true })),
]

it('an incremental backup copies a shard that has reached the same entry again from an old volume', () =>
  Cluster.with({ nodes: 1, shardCount: 1 }, async cluster => {
    const node = cluster.nodes[0]!
    const pathOf = (name: string) => `${node.dataDir}.${name}`
    const keysAfterWriting = async (key: string, ...flags: string[]) => {
      await node.stop()
      rmSync(node.dataDir, { recursive: true })
      cpSync(pathOf('volume'), node.dataDir, { recursive: true })
      node.start()
      await cluster.settled()
      const client = await connect(node.address)
      await client.set(key, '1').finally(() => client.close())
      const shell = fakeShell({ ROUNDHOUSE_NODE: node.address })
      const args = ['backup', pathOf(key), '--full-speed', ...flags]
      assert.equal(await runCli(args, shell, subcommands), 0, shell.stderr.text())
      return (await linesIn(pathOf(key))).flatMap(line => JSON.parse(line).key ?? [])
    }
    await node.stop()
    cpSync(node.dataDir, pathOf('volume'), { recursive: true })
    assert.deepEqual(await keysAfterWriting('lost'), ['lost'])
    assert.deepEqual(await keysAfterWriting('new', '--since', pathOf('lost'), '--barrier'), ['new'])
  }))
