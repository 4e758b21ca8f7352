import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Arena } from '../../../../src/base/lib/arena.ts'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { isBackgroundEntry } from '../../../../src/cluster/shard/upkeep/background.ts'
import { EntryWriter, entryLimits } from '../../../../src/cluster/shard/writes/entry-writer.ts'
import { decodeEntry, type Envelope, encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { ChangeRing } from '../../../../src/core/keyspace/watch/changes.ts'
import { sessionId } from '../../../core/commands/shard.ts'

const start = 1_700_000_000_000

function envelopeOf(line: string, sequence = 0, level = 4): Envelope {
  const [command, ...args] = line.split(' ')
  return {
    timestampMs: start,
    session: sequence === 0 ? null : { id: sessionId(start), sequence, ackedBelow: 0 },
    operations: [{ command: command!, args: args.map(fromUtf8) }],
    level,
  }
}

const setOf = (bytes: number, level = 4) => envelopeOf(`SET key ${'v'.repeat(bytes)}`, bytes % 3, level)

/** Also checks that the entries hold the envelopes in order, and that their size was reported. */
function entriesOf(envelopes: readonly Envelope[], batchBytesMax?: number): Uint8Array[] {
  const writer = new EntryWriter<Envelope>(new Arena(), batchBytesMax)
  const counted = envelopes.reduce((sum, envelope) => sum + writer.add(envelope, envelope), 0)
  const entries = writer.finish()
  assert.deepEqual(
    entries.flatMap(({ items }) => items),
    envelopes,
  )
  for (const { data, items } of entries)
    assert.deepEqual(decodeEntry(data).map(encodeEnvelope), items.map(encodeEnvelope))
  assert.equal(
    entries.reduce((sum, { data }) => sum + data.length, 0),
    counted,
  )
  return entries.map(({ data }) => data)
}

const countsOf = (entries: readonly Uint8Array[]) => entries.map(entry => decodeEntry(entry).length)

describe('entry writer', () => {
  it('gives each write its own entry below feature level 4', () => {
    const envelopes = [0, 128, 2_500, 1, 1_900, 100_000, 128, 7].map(bytes => setOf(bytes, 3))
    assert.deepEqual(entriesOf(envelopes), envelopes.map(encodeEnvelope))
  })

  it('batches the small writes between large ones, background work and writes of an older level', () => {
    const small = setOf(10)
    const alone = [setOf(3_000), envelopeOf('FLUSHALL'), setOf(10, 3)]
    const entries = entriesOf([small, ...alone.flatMap(each => [each, small, small])])
    assert.deepEqual(countsOf(entries), [1, 1, 2, 1, 2, 1, 2])
    assert.deepEqual(entries.map(isBackgroundEntry), [false, false, false, true, false, false, false])
  })

  it('limits the writes and the bytes of a batch', () => {
    assert.deepEqual(countsOf(entriesOf(Array(130).fill(setOf(10)))), [64, 64, 2])
    for (const max of [entryLimits.batchBytesMax, 4_000]) {
      const sizes = entriesOf(Array(100).fill(setOf(1_000)), max).map(({ length }) => length)
      assert.ok(Math.max(...sizes) <= max && sizes[0]! > max - 1_200)
    }
  })

  it('produces nothing without envelopes', () => {
    assert.deepEqual(entriesOf([]), [])
  })
})

describe('a batch', () => {
  const envelopes = [
    envelopeOf('SET a 1', 2),
    envelopeOf('INCR a', 3),
    envelopeOf('LPUSH a x', 4),
    envelopeOf('INCR a', 3),
    envelopeOf('SADD s m'),
    envelopeOf('DEL s'),
    envelopeOf('SADD s n'),
    envelopeOf('SET a 9 IFREV 2'),
  ]

  function applied(entries: readonly Uint8Array[]) {
    const rows = new MemoryRows()
    const ring = new ChangeRing()
    const machine = new StateMachine(rows, commands, ring)
    const results = entries.flatMap((entry, i) => machine.applyEntry(i + 1, entry, 1))
    machine.flush()
    const { changes } = ring.read(0, machine.revision, { kind: 'prefix', prefix: '' }, 1e6)
    return {
      rows,
      seen: { results, changes, rows: [...rows.range('d', '\xff')], revision: machine.revision },
    }
  }

  it('gives the results, revisions, changes and rows that separate entries give', () => {
    const entries = entriesOf(envelopes)
    assert.equal(entries.length, 1)
    const { seen } = applied(entries)
    assert.deepEqual(seen, applied(envelopes.map(encodeEnvelope)).seen)
    assert.deepEqual(
      seen.changes.map(({ index }) => index),
      [1, 2, 5, 6, 7, 8],
    )
  })

  it('is followed by higher revisions, also after a restart', () => {
    const restarted = new StateMachine(applied(entriesOf(envelopes)).rows, commands)
    assert.equal(restarted.apply(2, encodeEnvelope(setOf(0))).revision, envelopes.length + 1)
  })
})
