import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { withHeader } from '../../../src/backup/archive/format.ts'
import { fileName } from '../../../src/backup/archive/names.ts'
import { RollForward } from '../../../src/backup/archive/roll-forward.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { slotsOfShard, tagOfSlot } from '../../../src/base/api/slot.ts'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { type Bytes, emptyBytes, fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { packEntries } from '../../../src/cluster/shard/archive/excerpts.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { encodeFinish, encodePrepare } from '../../../src/core/commands/transactions/messages.ts'
import { endOf, prefixes } from '../../../src/core/keyspace/rows/rows.ts'
import { noLocks } from '../../../src/core/keyspace/transactions/rows.ts'
import { scratchStore } from '../../sim/backups.ts'
import { MemoryStore } from '../objects/memory-store.ts'
import { headerOf, positionsAt } from './fake-logs.ts'
import { fileWith } from './writers.ts'

type Step = readonly [timestampMs: number, command: string, ...args: (string | Bytes)[]]

const level = featureLevels.doubling

/** Sets a key that belongs to this one of eight shards. */
const set = (ms: number, eighth: number): Step => [
  ms,
  'SET',
  `{${tagOfSlot(slotsOfShard(eighth, 8).from)}}${ms}`,
  'x',
]

function split(ms: number, shardCount: number): Step {
  const voters = [{ node: 'n1', replica: 9 }]
  const doublings = Math.log2(shardCount / 2)
  return [ms, 'SHARD.SPLIT', JSON.stringify({ shardCount, doublings, voters, learners: [] })]
}

/** `history` has the steps of each shard under each count. Returns the timestamps of each shard's keys at the moment. */
async function roll(history: readonly (readonly (readonly Step[])[])[], atMs: number) {
  const [objects, store] = [new MemoryStore(), scratchStore(queueMicrotask)]
  const states = [1, 2, 3].map(replica => store.open(replica))
  for (const state of states) await state.checkpoint({ index: 1, term: 1, configuration: emptyBytes })
  const files = []
  let indexes = [1, 1]
  for (const [doublings, shards] of history.entries()) {
    const sequence = doublings + 1
    const header = { ...headerOf(sequence), writer: 1, doublings, positions: positionsAt(...indexes, 1) }
    const excerpts = shards.flatMap((steps, log) => {
      const entries = steps.map(([timestampMs, command, ...words]) => {
        const args = words.map(each => (typeof each === 'string' ? fromLatin1(each) : each))
        const data = encodeEnvelope({ timestampMs, session: null, operations: [{ command, args }], level })
        return { index: ++indexes[log]!, term: 1, kind: 'normal' as const, data }
      })
      const last = entries.at(-1)
      return last === undefined ? [] : { log, last, clockMs: steps.at(-1)![0], entries: packEntries(entries) }
    })
    const bytes = await fileWith(header, { throughMs: sequence === history.length ? 1_000 : 0, excerpts })
    objects.objects.set(fileName(sequence), bytes)
    files.push(withHeader({ name: fileName(sequence), sequence, last: sequence, storedBytes: 1 }, header))
    indexes = indexes.flatMap(index => [index, index])
  }
  const rolling = new RollForward({ atMs, states, store, storage: new Storage(objects), files })
  await rolling.apply()
  const keysOf = (replica: number) =>
    Array.from(
      store.open(replica).range(prefixes.header, endOf(prefixes.header)),
      ([row]) => row.split('}')[1],
    )
  return {
    shards: rolling.replicas.map(replica => keysOf(replica).sort().join(' ')),
    heldBackMs: rolling.heldBackMs,
  }
}

describe('a roll-forward through doublings', () => {
  const history = [
    [
      [set(10, 0), set(11, 3), split(20, 2)],
      [set(12, 4), set(30, 7), split(40, 2)],
    ],
    [[set(21, 1), split(50, 4)], [split(50, 4)], [set(41, 5), split(50, 4)], [split(50, 4)]],
    [[], [], [set(51, 2)], [], [], [], [set(52, 6)], []],
  ]
  const keysAt = async (atMs: number) => (await roll(history, atMs)).shards

  it('keeps the count until a shard has split', async () => {
    assert.deepEqual(await keysAt(19), ['10 11', '12'])
  })

  it('has the writes of the first children while another parent still takes its own', async () => {
    assert.deepEqual(await keysAt(25), ['10 21', '11', '12', ''])
    assert.deepEqual(await keysAt(35), ['10 21', '11', '12', '30'])
  })

  it('follows each further doubling', async () => {
    assert.deepEqual(await keysAt(51), ['10', '21', '51', '11', '12', '41', '', '30'])
  })

  it('leaves out all children while a parent has a piece, and says from when', async () => {
    const id = '\0\0\0\0\x10\0transactio'
    const operations = [{ command: 'INCR', args: [fromLatin1('a')], position: 0 }]
    const piece = { timeMs: 0, seed: 1, level, isIndependent: false, operations }
    const flags = { mayWait: false, isDry: false, frees: false, takes: false }
    const prepare = encodePrepare({ ...flags, id, piece, primaryShard: 0, step: 1, locks: noLocks })
    // The leader's clock is ahead.
    const late: Step[] = [
      [12, 'TXN.PREPARE', ...prepare],
      [500, 'TXN.FINISH', ...encodeFinish({ id, verdict: 'abort', revision: 0 })],
      split(501, 2),
    ]
    const rolled = await roll(
      [
        [[set(10, 0), split(20, 2)], late],
        [[set(21, 1)], [], [], []],
      ],
      100,
    )
    assert.deepEqual(rolled, { shards: ['10', ''], heldBackMs: 20 })
  })
})
