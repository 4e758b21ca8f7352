/** Scheduled backups of real processes. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import { readKeys } from '../../../src/backup/objects/keys.ts'
import { Cluster, eventually, fastFlags } from '../../support/cluster-harness.ts'
import { temporaryDirectory } from '../../support/cluster-node.ts'

it('only a node with the key of the cluster writes its backups, until all nodes have rotated it', async () => {
  const [directory, keyFile] = [temporaryDirectory(), join(temporaryDirectory(), 'backup.key')]
  const [oldKey, newKey] = [randomBytes(32).toString('hex'), randomBytes(32).toString('hex')]
  writeFileSync(keyFile, oldKey)
  const env = { BACKUP_KEY_FILE: keyFile }
  const flags = [...fastFlags, '--backup-dir', directory, '--backup-continuous']
  await Cluster.with({ nodes: 2, shardCount: 1, flags, env }, async cluster => {
    const [leader, other] = [cluster.node(1), cluster.node(2)]
    const startsOfFiles = () =>
      readdirSync(directory, { recursive: true, encoding: 'utf8' })
        .filter(name => /\.(entries|json|blocks)$/.test(name))
        .map(name => readFileSync(join(directory, name)).toString('hex', 8, 16))
    const named = async () =>
      (await cluster.status(other)).nodes.flatMap(node => (node.backupMismatch ? [node.nodeId] : []))
    const isArchiving = async () => {
      const count = startsOfFiles().length
      await eventually('the archive grows', 60_000, () => startsOfFiles().length > count + 1)
    }
    const oldId = readKeys(keyFile).current!.id
    await eventually(
      'the archive has a backup',
      60_000,
      async () => (await cluster.status(other)).archives[0]?.state === 'covered',
    )

    await leader.stop()
    leader.env = {}
    leader.start()
    await eventually('status names the node', 60_000, async () => (await named()).join() === leader.id)
    await isArchiving()
    assert.deepEqual(new Set(startsOfFiles()), new Set([oldId]))

    writeFileSync(keyFile, `${newKey}\n${oldKey}`)
    await Promise.all([leader.stop(), other.stop()])
    leader.env = env
    for (const node of [leader, other]) node.start()
    const newId = readKeys(keyFile).current!.id
    await eventually('the new key is in use', 60_000, () => startsOfFiles().includes(newId))
    assert.deepEqual(await named(), [])
  })
})

it('a node stops on SIGTERM while a system call on its backup storage hangs', {
  skip: process.platform !== 'linux',
}, async () => {
  const directory = temporaryDirectory()
  const manifest = join(directory, '2026-01-01T00-00-00Z', 'manifest.json')
  mkdirSync(join(manifest, '..'))
  // Opening a FIFO blocks until it has a writer.
  execFileSync('mkfifo', [manifest])
  const flags = [...fastFlags, '--backup-dir', directory, '--backup-continuous', '--start-empty']
  await Cluster.with({ nodes: 1, shardCount: 1, flags }, async cluster => {
    const node = cluster.node(1)
    // The run starts its backup, which reads all manifests, before the archive has its third file.
    const files = () =>
      readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter(name => name.endsWith('.entries'))
    await eventually('the archive is running', 60_000, () => files().length >= 3)
    const stopping = node.stop()
    await eventually('the node has exited', 20_000, () => !node.isRunning)
    assert.deepEqual(await stopping, { code: 0, signal: null })
  })
})
