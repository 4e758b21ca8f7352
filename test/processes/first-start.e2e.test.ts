/** What a node with --bootstrap and an empty directory does if a cluster has existed before. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, it } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Cluster, fastFlags } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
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
    'creates none while it does not admit the others',
    test(async cluster => {
      const first = cluster.node(1)
      const [secret, policy] = [join(cluster.directory, 'secret'), join(cluster.directory, 'policy')]
      writeFileSync(policy, 'p, anonymous, *, read\n')
      writeFileSync(secret, 'a secret that the other nodes do not have')
      await loseDirectory(first)
      const { flags, output } = first
      first.flags = [
        ...flags,
        '--peer-secret-file',
        secret,
        '--acl-policy-file',
        policy,
        '--bootstrap-wait',
        '3s',
      ]
      await logged(first.start(), /does not admit lists it as a member/, output.length)
      await setTimeout(4_000)
      assert.doesNotMatch(first.output.slice(output.length), /bootstrapped a cluster/)
      first.flags = flags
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

describe('a first node without seeds that has left', () => {
  it('rejoins its cluster after a restart', () =>
    Cluster.with(
      { nodes: 2, shardCount: 1, flags: [...fastFlags, '--after-leave', 'stay'] },
      async cluster => {
        const [first, second] = cluster.nodes as [NodeProcess, NodeProcess]
        const leave = ['leave', first.id, '--allow-under-replicated', '--node', second.address]
        await promisify(execFile)(process.execPath, [programPath(), ...leave])
        await logged(first, /has left the cluster and is not ready/)
        await first.stop()
        const { length } = first.output
        await logged(first.start(), /rejoining as a new node[\s\S]*"ready"/, length)
        assert.equal((await cluster.status(first)).clusterId, (await cluster.status(second)).clusterId)
      },
    ))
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
