import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { encodeEnvelope } from '../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { thisRelease } from '../../src/core/commands/machine/release.ts'
import { MemoryRows } from '../../src/core/keyspace/rows/memory-rows.ts'
import { QuarantineDirectory } from '../../src/server/quarantine-directory.ts'
import { FileDisk } from '../../src/storage/log/file-disk.ts'

it('a saved replica is readable and counts, across restarts, until its file is removed', async t => {
  const path = mkdtempSync(join(tmpdir(), 'roundhouse-quarantine-'))
  t.after(() => rmSync(path, { recursive: true }))
  const open = () => new QuarantineDirectory(path, new FileDisk(path))
  const rows = new MemoryRows()
  const operations = [{ command: 'SET', args: ['paid', '1'].map(fromUtf8) }]
  new StateMachine(rows, thisRelease.commands).apply(
    1,
    encodeEnvelope({ timestampMs: 1, session: null, operations }),
  )

  const quarantine = open()
  assert.equal(quarantine.count(), 0)
  const file = await quarantine.save(7, 52, rows, new Map())
  assert.equal(file, join(path, 'quarantine', 'shard-0007-replica-52.jsonl.gz'))
  assert.equal(String(gunzipSync(readFileSync(file))), '{"key":"paid","type":"string","value":"1"}\n')
  assert.deepEqual([quarantine.count(), open().count()], [1, 1])
  rmSync(file)
  assert.equal(quarantine.count(), 0)
})
