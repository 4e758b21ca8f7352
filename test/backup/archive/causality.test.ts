import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Causality, mayDepend } from '../../../src/backup/archive/causality.ts'
import { type Bytes, emptyBytes, fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import {
  encodeCommit,
  encodeFinish,
  encodeIds,
  encodePrepare,
} from '../../../src/core/commands/transactions/messages.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { noLocks } from '../../../src/core/keyspace/transactions/rows.ts'
import type { ClusterMetadata } from '../../../src/core/metadata/metadata.ts'
import { publish } from '../../../src/core/metadata/staged-streams.ts'
import type { Entry } from '../../../src/core/raft/types.ts'

const deadlineMs = 0x1000
const id = '\0\0\0\0\x10\0transactio'
const level = 7

function entryOf(command: string, args: readonly Bytes[], timestampMs = 100): Entry {
  const data = encodeEnvelope({ timestampMs, session: null, operations: [{ command, args }], level })
  return { index: 0, term: 1, kind: 'normal', data }
}

const requestOf = (key: string) => {
  const operations = [{ command: 'INCR', args: [fromLatin1(key)], position: 0 }]
  const piece = { timeMs: 0, seed: 1, level, isIndependent: false, operations }
  return { id, mayWait: false, isDry: false, frees: false, takes: false, piece }
}

/** Shard 2 is the primary, and the others prepare in their first entries. */
const prepare = entryOf(
  'TXN.PREPARE',
  encodePrepare({ ...requestOf('a'), primaryShard: 2, step: 1, locks: noLocks }),
)
const participants = new Map([0, 1].map(shard => [shard, 1]))
const commit = entryOf(
  'TXN.COMMIT',
  encodeCommit({ ...requestOf('b'), participants, expected: emptyBytes, note: emptyBytes }),
)
const finish = entryOf('TXN.FINISH', encodeFinish({ id, verdict: 'commit', revision: 1 }))
const forget = entryOf('TXN.FORGET', encodeIds([id]), deadlineMs + 1)

function setUp(metadata: object = {}) {
  const shards = [0, 1, 2]
    .map(() => new MemoryRows())
    .map(state => ({ state, machine: new StateMachine(state, commands) }))
  const apply = (shard: number, { data }: Entry) => {
    const { machine } = shards[shard]!
    assert.equal(machine.apply(machine.revision + 1, data).kind, 'replies')
  }
  return { causality: new Causality(shards, () => metadata as ClusterMetadata), apply }
}

describe('an entry of a roll-forward', () => {
  it('waits for the earlier steps of its transaction in other shards', () => {
    const { causality, apply } = setUp()
    const allowed = () => [
      causality.allows(2, commit),
      causality.allows(0, finish),
      causality.isCommitted(0, id),
    ]
    apply(0, prepare)
    assert.deepEqual(allowed(), [false, false, false])
    apply(1, prepare)
    assert.deepEqual(allowed(), [true, false, false])
    apply(2, commit)
    assert.deepEqual(allowed(), [true, true, true])
    apply(0, finish)
    assert.equal(causality.allows(2, forget), false, 'shard 1 still needs the outcome')
    apply(1, finish)
    assert.equal(causality.allows(2, forget), true)
    assert.ok([commit, finish, forget].every(({ data }) => mayDepend(data)))
  })

  it('does not finish a transaction whose COMMIT is in the backup until every shard has prepared', () => {
    const { causality, apply } = setUp()
    apply(2, commit)
    apply(0, prepare)
    assert.deepEqual(
      [causality.allows(0, finish), causality.isCommitted(0, id), causality.allows(2, forget)],
      [false, false, false],
    )
    apply(2, forget)
    assert.equal(
      causality.allows(0, finish),
      true,
      'a backup that has forgotten it is later than all of its steps',
    )
  })

  it('does not wait for the participants of a FINISH that finds no piece', () => {
    const late = entryOf('TXN.FINISH', encodeFinish({ id, verdict: 'commit', revision: 1, participants }))
    assert.equal(setUp().causality.allows(0, late), true)
  })

  it('publishes a stream only under the shard count of its restore, or a later one', () => {
    const { causality, apply } = setUp()
    const allows = (...revisions: number[]) =>
      causality.allows(2, entryOf(publish.name, [fromLatin1(JSON.stringify({ revisions }))]))
    assert.deepEqual([allows(1), allows(1, 0)], [false, false])
    apply(0, prepare)
    assert.deepEqual([allows(1), allows(1, 0), allows(1, 1), allows(0, 0, 0, 0)], [true, true, false, false])
  })

  for (const words of ['4 3 1', 'RANGES 2 3'])
    it(`removes no partitions of a stream that the meta shard has, or has yet to create (${words})`, () => {
      const drop = entryOf('STREAM.DROP', words.split(' ').map(fromLatin1))
      const allowed = (nextStream: number, ids: number[], staged: number[] = []) => {
        const [streams, stagedStreams] = [ids, staged].map(
          each => new Map(each.map(id => [`s${id}`, { id }])),
        )
        return setUp({ nextStream, streams, stagedStreams }).causality.allows(0, drop)
      }
      assert.deepEqual(
        [allowed(4, [1, 2, 3]), allowed(4, [1], [2]), allowed(2, [1]), allowed(5, [1, 3, 4])],
        [false, false, false, true],
      )
      assert.ok(mayDepend(drop.data))
    })
})
