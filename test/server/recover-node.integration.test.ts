import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { systemClock } from '../../src/base/lib/clock.ts'
import { systemRandom } from '../../src/base/lib/prng.ts'
import { encodeConfiguration, noConfState } from '../../src/cluster/shard/replica/configuration.ts'
import { openSurvivors } from '../../src/server/recover-node.ts'
import { openDataDirectory } from '../../src/storage/data-directory.ts'
import { Journal } from '../../src/storage/journal/journal.ts'
import { FileDisk } from '../../src/storage/log/file-disk.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { ReadMarks } from '../../src/storage/state/upkeep/read-marks.ts'

const path = mkdtempSync(join(tmpdir(), 'recover-node-'))
after(() => rmSync(path, { recursive: true }))

/** Writes a checkpointed replica of a three-node group for each ID. The group has the same number. */
async function writeReplicas(ids: readonly number[]): Promise<void> {
  const directory = await openDataDirectory({ path, nodeId: 'n0', random: systemRandom })
  const disk = new FileDisk(path)
  const { journal } = Journal.open({ disk, directory: 'journal', clock: systemClock, random: systemRandom })
  const store = new LmdbStateStore({ directory: path })
  const position = { index: 1, term: 1 }
  for (const id of ids) {
    const voters = [id, id + 10, id + 20]
    const configuration = encodeConfiguration({
      group: id,
      index: 1,
      operation: 0,
      members: voters.map((replica, i) => ({ replica, node: `n${i}` })),
      confState: { ...noConfState, voters },
    })
    const hardState = { term: 1, vote: 0, commit: 1 }
    const record = { replica: id, hardState, entries: [], configuration, reset: position }
    assert.equal(await new Promise(resolve => journal.write([record], resolve)), null)
    store.open(id).put('row', fromUtf8(`value of replica ${id}`))
    await store.open(id).checkpoint({ ...position, configuration })
  }
  await store.close()
  await new Promise(resolve => journal.close(resolve))
  directory.close()
}

it('does not force a replica whose state was found damaged after a crash', async () => {
  await writeReplicas([1, 2])
  const file = join(path, 'state', 'data.mdb')
  const text = readFileSync(file, 'latin1')
  writeFileSync(file, text.replaceAll('value of replica 1', 'VALUE OF REPLICA 1'), 'latin1')
  new ReadMarks(join(path, 'state'), 0).set(1)

  const survivors = await openSurvivors(path, new Set(['n1', 'n2']), false)
  await survivors.close()
  assert.deepEqual(
    survivors.groups.map(group => (group.kind === 'unusable' ? group.reason : group.kind)),
    ['its state is damaged', 'forced'],
  )
})

it('skips the terms that the lost voters may have used', async () => {
  await writeReplicas([3])
  const lost = new Set(['n1', 'n2'])
  const before = await openSurvivors(path, lost, false)
  await before.force()
  await before.close()

  const survivors = await openSurvivors(path, lost, false)
  await survivors.close()
  const { kind, term, commit } = survivors.groups.find(({ group }) => group === 3)!
  assert.deepEqual([kind, commit], ['healthy', 1])
  assert.ok(term > 1_000_000, `term ${term}`)
})
