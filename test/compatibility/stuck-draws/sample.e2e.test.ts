/** Release 0.9.0 could write entries that it could not apply. write-sample.ts describes the sample. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, it } from 'node:test'
import { promisify } from 'node:util'
import { connect } from '../../../src/client/entry.ts'
import { extractArchive } from '../../support/archive.ts'
import { Cluster, eventually, fastFlags } from '../../support/cluster-harness.ts'
import { freePort, NodeProcess, removeDirectory, temporaryDirectory } from '../../support/cluster-node.ts'
import { programPath } from '../../support/cluster-program.ts'
import { poppedOf } from './sets.ts'

const directory = temporaryDirectory()
before(() => extractArchive(join(import.meta.dirname, 'sample.tgz'), directory))
after(() => removeDirectory(directory))

async function assertPopped({ address }: NodeProcess, name: 'data' | 'archive'): Promise<void> {
  const client = await eventually('the node serves', 60_000, () =>
    connect({ addresses: [address], timeout: 30_000 }),
  )
  const popped = await poppedOf(client).finally(() => client.destroy())
  assert.deepEqual(popped, JSON.parse(readFileSync(join(directory, 'popped.json'), 'utf8'))[name])
}

it('a shard that is stuck in release 0.9.0 continues, and pops what that release would have', async () => {
  const node = new NodeProcess('node1', await freePort(), join(directory, 'data'), [
    '--bootstrap',
    '--clock-jump-max=0',
    '--shard-count',
    '4',
    ...fastFlags,
  ])
  await assertPopped(node.start(), 'data').finally(() => node.kill())
})

it('an archive that release 0.9.0 cannot roll forward is restored with the same members', () =>
  Cluster.with({ nodes: 1, shardCount: 4 }, async cluster => {
    const node = cluster.node(1)
    const args = ['restore', join(directory, 'continuous'), '--at', 'latest', '--node', node.address]
    await promisify(execFile)(process.execPath, [programPath(), ...args])
    await assertPopped(node, 'archive')
  }))
