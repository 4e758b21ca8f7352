import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { directoryStorage } from '../../../src/backup/objects/storage.ts'
import { catalogOf } from '../../../src/backup/restore/streams/read-streams.ts'
import { decodeGroup, groupKeys } from '../../../src/core/keyspace/groups/rows.ts'
import { Shard } from '../../core/commands/shard.ts'
import { rowsPartOf, writeShard } from '../rows-part.ts'

it('reads the offsets of a group that shares its rows with a key, as release 0.6.0 could leave it', async t => {
  const directory = await mkdtemp(join(tmpdir(), 'roundhouse-catalog-'))
  t.after(() => rm(directory, { recursive: true }))
  const shard = new Shard()
  shard.call('GROUP.RESET', 'billing', '1', '0', '5')
  const prefix = groupKeys.offsets(decodeGroup(shard.rows.get(groupKeys.group('billing'))!).incarnation)
  // The second field is as long as the key of an offset, and its value can be decoded as one.
  shard.rows.put(`${prefix}city`, Buffer.from('Oslo, Norway'))
  shard.rows.put(`${prefix}sixteen-bytes-ok`, Buffer.from('abc'))
  const saved = await writeShard(directory, [rowsPartOf([...shard.rows.range('', '\xff')], 2)])
  const { offsets } = await catalogOf({ storage: directoryStorage(directory), signal: t.signal }, saved, {
    has: () => true,
  })
  assert.deepEqual(
    offsets.map(({ group, stream, partition, offset }) => [group, stream, partition, offset]),
    [['billing', 1, 0, 5]],
  )
})
