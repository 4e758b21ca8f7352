/** Runs the S3 examples of docs/operations/backup.md against rclone's own S3 server. */
import assert from 'node:assert/strict'
import { execFile, spawn, spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import { promisify } from 'node:util'
import { connect } from '../../src/client/entry.ts'
import { startCluster } from '../../src/testing.ts'
import { eventually } from '../lib/cluster-harness.ts'
import { freePort, removeDirectory, temporaryDirectory } from '../lib/cluster-node.ts'
import { programPath } from '../lib/cluster-program.ts'

const skip = spawnSync('rclone', ['version']).status !== 0 && 'rclone is not installed'
const section = readFileSync('docs/operations/backup.md', 'utf8').split('## Backing up to S3')[1]!
const [backUp, restore] = Array.from(section.matchAll(/^```bash\n([\s\S]*?)^```$/gm), ([, text]) =>
  text!.replaceAll('npx roundhouse', '"$NODE" "$MAIN"'),
) as [string, string]

it('a backup goes to S3 and back through pipes, and a failed one does not replace it', { skip }, async t => {
  const directory = temporaryDirectory()
  const bucket = join(directory, 'store', 'acme-backups')
  mkdirSync(bucket, { recursive: true })
  const address = `127.0.0.1:${await freePort()}`
  const env = {
    PATH: process.env.PATH,
    HOME: directory,
    NODE: process.execPath,
    MAIN: programPath(),
    RCLONE_CONFIG_S3_TYPE: 's3',
    RCLONE_CONFIG_S3_PROVIDER: 'Rclone',
    RCLONE_CONFIG_S3_ACCESS_KEY_ID: 'user',
    RCLONE_CONFIG_S3_SECRET_ACCESS_KEY: 'secret',
    RCLONE_CONFIG_S3_ENDPOINT: `http://${address}`,
  }
  const flags = ['--addr', address, '--auth-key', 'user,secret']
  const server = spawn('rclone', ['serve', 's3', join(directory, 'store'), ...flags], {
    env,
    stdio: 'ignore',
  })
  t.after(() => {
    server.kill('SIGKILL')
    return removeDirectory(directory)
  })
  const open = async () => {
    const cluster = await startCluster({ nodes: 1, shardCount: 4 })
    const client = await connect(cluster.addresses[0]!)
    t.after(() => client.close().then(() => cluster.stop()))
    const options = { env: { ...env, ROUNDHOUSE_NODE: cluster.addresses[0]! }, timeout: 120_000 }
    return { client, run: (script: string) => promisify(execFile)('bash', ['-ec', script], options) }
  }
  const [from, to] = [await open(), await open()]
  await eventually('the S3 server listens', 30_000, () =>
    fetch(`http://${address}`).then(
      () => true,
      () => false,
    ),
  )

  // This is too large for rclone to buffer, so it uses a multipart upload, as for a real backup.
  const value = randomBytes(500_000).toString('base64')
  await from.client.set('large', value)
  await from.client.hset('user', { name: 'Ada' })
  await from.run(backUp)
  assert.deepEqual(readdirSync(bucket), ['monday.tar'])

  await assert.rejects(from.run(backUp.replace('backup -', 'backup - --since missing')))
  await to.run(restore)
  assert.equal(await to.client.get('large'), value)
  assert.equal(await to.client.hget('user', 'name'), 'Ada')
})
