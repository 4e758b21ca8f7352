import assert from 'node:assert/strict'
import { cpSync, rmSync } from 'node:fs'
import { it } from 'node:test'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { Cluster, eventually } from '../../../support/cluster-harness.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { Importer } from '../follow/importer.ts'
import { deadlineMs, start } from './pair.ts'

it('an import notices that its source went back to an old volume, also once it has passed the position again', t =>
  Cluster.with({ nodes: 1, shardCount: 1 }, async from => {
    const node = from.nodes[0]!
    const to = await startCluster({ nodes: 1, shardCount: 1 })
    const [source, target, ledger] = await Promise.all([
      connect(node.address),
      connect(to.addresses),
      connect({ addresses: to.addresses, database: 15 }),
    ])
    t.after(() => Promise.all([source, target, ledger].map(each => each.close())).then(() => to.stop()))
    const url = `roundhouse://${node.address}`
    const run = (...flags: string[]) =>
      start(t, { ROUNDHOUSE_NODE: to.addresses[0]! }, 'import', url, ...flags).ended
    const copy = async (directory: string, into: string) => {
      await node.stop()
      rmSync(into, { recursive: true, force: true })
      cpSync(directory, into, { recursive: true })
      node.start()
      await from.settled()
    }
    const write = async (key: string, times: number) => {
      for (let i = 0; i < times; i++) await source.set(key, `${i}`)
    }
    await write('kept', 1)
    await copy(node.dataDir, `${node.dataDir}.old`)
    await write('lost', 40)
    const importer = new Importer([process.execPath, programPath()], to.addresses[0]!, url, '--follow')
    t.after(() => importer.kill())
    await eventually('a stored position', deadlineMs, async () => {
      const keys = (await ledger.run('KEYS', `roundhouse:import:${'?'.repeat(16)}`)) as string[]
      return keys.length > 0 && (await ledger.hget(keys[0]!, 'position')) !== null
    })
    await importer.kill()

    await copy(`${node.dataDir}.old`, node.dataDir)
    await write('early', 1)
    const behind = await run()
    assert.match(`${behind.exit} ${behind.err}`, /^1 .*gone back to an earlier state.*--vanished/s)
    assert.equal(await target.get('lost'), '39')
    await write('late', 80)
    const passed = await run()
    assert.match(`${passed.exit} ${passed.err}`, /^0 .*may have gone back to an earlier state/s)
    assert.deepEqual(await target.mget('kept', 'lost', 'early', 'late'), ['0', null, '0', '79'])
  }))
