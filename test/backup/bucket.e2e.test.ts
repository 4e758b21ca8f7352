/** Real nodes that back up to a bucket with a key, and are then lost with their disks. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { promisify } from 'node:util'
import { connect } from '../../src/client/entry.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { temporaryDirectory } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { assertTimely } from '../support/elapsed.ts'
import { S3Proxy } from '../support/s3-proxy.ts'
import { bucket, missingS3, S3Server, s3Env } from '../support/s3-server.ts'

const lostMsMax = 5_000
const writers = ['a', 'b', 'c', 'd']

describe('continuous backup to a bucket with a key', { skip: missingS3('minio') }, () => {
  const server = S3Server.shared('minio')

  it('loses at most 5 s of writes with all nodes, if each request takes 100 ms', async t => {
    const proxy = await new S3Proxy().start(server.endpoint)
    t.after(() => proxy.stop())
    proxy.delayMs = 100
    const keyFile = join(temporaryDirectory(), 'backup.key')
    writeFileSync(keyFile, randomBytes(32).toString('hex'))
    const env = { ...s3Env(proxy.endpoint), BACKUP_KEY_FILE: keyFile }
    const location = `s3://${bucket}/prod`
    const flags = ['--backup-dir', location, '--backup-continuous']
    /** For each writer, the time at which each of its increments was acknowledged. */
    const acknowledged = writers.map((): number[] => [])
    let killedMs = 0

    await Cluster.with({ shardCount: 4, flags, env, startMsMax: 120_000 }, async cluster => {
      const client = await connect({ addresses: cluster.nodes.map(node => node.address), timeout: 30_000 })
      const writing = Promise.allSettled(
        writers.map(async (key, i) => {
          for (;;) {
            await client.run('INCR', key)
            acknowledged[i]!.push(Date.now())
            await new Promise(resolve => setTimeout(resolve, 20))
          }
        }),
      )
      try {
        await eventually('the archive has a backup', 90_000, async () => {
          return (await cluster.status(cluster.node(1))).archives[0]?.state === 'covered'
        })
        const untilMs = Date.now() + 1.5 * lostMsMax
        await eventually('the writes continue', 60_000, () =>
          acknowledged.every(each => each.at(-1)! > untilMs),
        )
        killedMs = Date.now()
        await Promise.all(cluster.nodes.map(node => node.kill()))
      } finally {
        await client.destroy()
        await writing
      }
    })

    await Cluster.with({ nodes: 1, shardCount: 4 }, async cluster => {
      const { address } = cluster.node(1)
      const restore = [programPath(), 'restore', location, '--at', 'latest', '--node', address]
      await promisify(execFile)(process.execPath, restore, { env })
      const client = await connect({ addresses: [address] })
      const counts = await Promise.all(writers.map(async key => Number(await client.get(key))))
      await client.close()
      assert.ok(counts.every((count, i) => count <= acknowledged[i]!.length + 1))
      const lostMs = Math.max(...counts.map((count, i) => killedMs - (acknowledged[i]![count] ?? killedMs)))
      t.diagnostic(`the writes of the last ${lostMs} ms were lost`)
      assertTimely(lostMs <= lostMsMax, `the writes of the last ${lostMs} ms were lost`)
    })
  })
})
