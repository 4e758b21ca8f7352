/** A rolling upgrade from the previous release, which is built from the Git history, while clients check every response and the nodes archive it. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, it } from 'node:test'
import { levelMin, supportedLevel } from '../../src/base/feature-levels.ts'
import { connect } from '../../src/client/entry.ts'
import { archived, contentOf, run } from '../backup/archive/cli.ts'
import { Cluster } from '../support/cluster-harness.ts'
import { removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { buildCommit, hasCommit } from '../support/other-commit.ts'
import { double, levelOf, previousCommit, reachesLevel, underFullLoad } from './under-load.ts'

const backups = temporaryDirectory()
const flags = ['--backup-dir', backups, '--backup-continuous']
after(() => removeDirectory(backups))

it(
  'a cluster of the previous release is upgraded and doubled under load',
  { skip: !hasCommit(previousCommit) },
  () =>
    Cluster.with({ nodes: 3, shardCount: 8, flags, program: buildCommit(previousCommit) }, async cluster => {
      const {
        ranges: [before],
      } = await archived(backups)
      await underFullLoad(cluster, async writesMore => {
        for (const [index, node] of cluster.nodes.entries()) {
          assert.equal(await levelOf(cluster), levelMin)
          // One node is killed, so that the new release replays the journal of the old one.
          await (index === 1 ? node.kill() : node.stop())
          await writesMore()
          node.program = programPath()
          node.start()
          await cluster.settled()
          await writesMore()
        }
        await reachesLevel(cluster, supportedLevel)
        await double(cluster)
      })
      const { ranges, damaged } = await archived(backups)
      assert.deepEqual([ranges.map(({ from }) => from), damaged], [[before!.from], []])
      const [restored, live] = [
        await contentOf(null, '--from', backups, '--at', 'latest'),
        await contentOf(null, '--node', cluster.anyNode()),
      ]
      assert.ok(live.length > 500)
      assert.deepEqual(restored, live)
    }),
)

it('this CLI restores over the streams of the previous release', { skip: !hasCommit(previousCommit) }, t =>
  Cluster.with({ nodes: 1, shardCount: 2, program: buildCommit(previousCommit) }, async cluster => {
    const directory = temporaryDirectory()
    t.after(() => removeDirectory(directory))
    const [backup, node] = [join(directory, 'backup'), ['--node', cluster.anyNode()]]
    const client = await connect({ addresses: [cluster.anyNode()] })
    t.after(() => client.close())
    await client.streams.create('orders', { partitions: 1 })
    await client.produce('orders', 'old')
    await run(null, 'backup', backup, ...node)
    await client.produce('orders', 'new')
    await run(null, 'restore', backup, '--overwrite', ...node)
    assert.deepEqual(await contentOf(null, ...node), await contentOf(null, '--from', backup))
  }),
)
