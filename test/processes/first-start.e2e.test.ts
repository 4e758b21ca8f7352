/** What a node with --bootstrap and an empty directory does if a cluster has existed before. */
import assert from 'node:assert/strict'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, it } from 'node:test'
import { Cluster, fastFlags } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { findingsAt, logged } from './observe.ts'

async function loseDirectory(node: NodeProcess): Promise<void> {
  await node.kill()
  rmSync(node.dataDir, { recursive: true })
}

describe('a first node without seeds that has lost its directory', () => {
  const test = Cluster.shared({ nodes: 3, shardCount: 2 })

  it(
    'creates no second cluster',
    test(async cluster => {
      const first = cluster.node(1)
      await loseDirectory(first)
      first.flags = [...first.flags, '--bootstrap-wait', '1m']
      assert.equal((await first.start().ended).code, 1)
      assert.match(first.output, /STORE_MISMATCH/)
      first.flags = first.flags.slice(0, -2)
    }),
  )

  it(
    'stops serving the one that it created while the others were silent',
    test(async cluster => {
      const [first, ...others] = cluster.nodes as [NodeProcess, ...NodeProcess[]]
      for (const each of others) await each.kill()
      await loseDirectory(first)
      const { length } = first.output
      await logged(first.start(), /bootstrapped a cluster/, length)
      for (const each of others) each.start()
      assert.equal((await first.ended).code, 1)
      for (const each of others) await each.kill()
      assert.equal((await first.start().ended).code, 1)
      assert.equal(first.output.match(/"code":"FORMER_CLUSTER"/g)?.length, 2)
    }),
  )
})

describe('a new cluster beside the backups of another', () => {
  it('awaits a restore', () =>
    Cluster.with({ nodes: 0, shardCount: 2, flags: fastFlags }, async cluster => {
      const manifest = join(cluster.directory, 'backups', '2026-12-29T03-00-00Z', 'manifest.json')
      mkdirSync(dirname(manifest), { recursive: true })
      writeFileSync(manifest, 'under an unknown key')
      const node = await cluster.add()
      node.flags = [...node.flags, '--backup-dir', join(cluster.directory, 'backups')]
      await logged(node.start(), /"ready"/)
      assert.match(await findingsAt(node), /awaiting_restore/)
    }))
})
