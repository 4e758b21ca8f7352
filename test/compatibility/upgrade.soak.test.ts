/** A rolling upgrade from release 0.12.0, which is built from the Git history, while clients check every response and the nodes archive it. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { after, it } from 'node:test'
import { promisify } from 'node:util'
import { supportedLevel } from '../../src/base/feature-levels.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { archived, contentOf } from '../backup/archive/cli.ts'
import { RecordLoad } from '../chaos/records.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { Load } from '../support/cluster-load.ts'
import { removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { buildCommit, hasCommit } from '../support/other-commit.ts'

const previous = { commit: '9f1e28ab', level: 12 }
const writesPerStep = 200
const backups = temporaryDirectory()
const flags = ['--backup-dir', backups, '--backup-continuous']
after(() => removeDirectory(backups))

it('a cluster of release 0.12.0 is upgraded under load', { skip: !hasCommit(previous.commit) }, () =>
  Cluster.with({ nodes: 3, shardCount: 8, flags, program: buildCommit(previous.commit) }, async cluster => {
    const pick = cluster.anyNode
    const shape = { keys: 500, writers: 4, readers: 4, counters: 4, incrementers: 2, thinkMs: 10 }
    const keys = new Load(cluster.client, { ...shape, prefix: 'upgrade', pick })
    const records = new RecordLoad({ random: new Prng(1), pick })
    const level = async () => (await cluster.status(cluster.node(1))).featureLevel
    const {
      ranges: [before],
    } = await archived(backups)
    await keys.fill()
    await records.start()
    keys.start()
    try {
      for (const [index, node] of cluster.nodes.entries()) {
        await keys.writesMore(writesPerStep)
        assert.equal(await level(), previous.level)
        // One node is killed, so that the new release replays the journal of the old one.
        await (index === 1 ? node.kill() : node.stop())
        await keys.writesMore(writesPerStep)
        node.program = programPath()
        node.start()
        await cluster.settled()
      }
      await eventually('the level rises', 30_000, async () => (await level()) === supportedLevel)
      await keys.writesMore(writesPerStep)
    } finally {
      await Promise.all([keys.stop(), records.stop()])
    }
    const addresses = cluster.nodes.map(node => node.address)
    await keys.verify(addresses)
    await records.readEverything(cluster.nodes).finally(() => records.close())
    assert.deepEqual([...keys.violations, ...records.violations], [])
    assert.ok(records.counts.produced > 0)
    await promisify(execFile)(process.execPath, [programPath(), 'verify', '--node', pick()])
    const { ranges, damaged } = await archived(backups)
    assert.deepEqual([ranges.map(({ from }) => from), damaged], [[before!.from], []])
    const [restored, live] = [
      await contentOf(null, '--from', backups, '--at', 'latest'),
      await contentOf(null, '--node', pick()),
    ]
    assert.ok(live.length > 500)
    assert.deepEqual(restored, live)
  }),
)
