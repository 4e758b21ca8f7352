/** A node that cannot keep doing its work is not healthy. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { Cluster, fastFlags } from '../support/cluster-harness.ts'
import { findingsAt, logged, reported } from './observe.ts'

describe('a node', { skip: process.platform !== 'linux' }, () => {
  const test = Cluster.shared({ nodes: 1, shardCount: 2, flags: [...fastFlags, '--journal-budget', '64MiB'] })

  it(
    'rejects writes at its file size limit, names the cause, and resumes when the limit is raised',
    test(async (cluster, t) => {
      const node = cluster.node(1)
      const limit = (bytes: string) => execFileSync('prlimit', [`--pid=${node.pid}`, `--fsize=${bytes}:`])
      const client = await connect(node.address)
      t.after(() => client.close())
      const value = randomBytes(2 ** 18).toString('hex')
      limit(`${32 * 2 ** 20}`)
      await assert.rejects(
        async () => {
          for (let key = 0; key < 1_000; key++) await client.set(`key:${key}`, value)
        },
        { code: 'DISK_FULL' },
      )
      await reported(node, /node1 has reached a quota or a file size limit: .*data.mdb.*limited to 32/)
      assert.match(await findingsAt(node), /writes_rejected/)
      await logged(node, /a quota or a file size limit \(ulimit -f\) is reached/)
      assert.equal(await client.get('key:0'), value)
      limit('unlimited')
      await reported(node, /^healthy/)
      await client.set('after', 'yes')
    }),
  )

  it(
    'reports that its files were deleted',
    test(async cluster => {
      const node = cluster.node(1)
      rmSync(join(node.dataDir, 'node.json'))
      await reported(node, /^degraded.*node1 has lost the files in/s)
    }),
  )
})
