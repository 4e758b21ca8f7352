import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { SlowStart, slowStart } from '../../../../src/cluster/node/control/slow-start.ts'
import type { OpenRequest } from '../../../../src/core/metadata/commands.ts'
import { metaGroup, type ShardRecord } from '../../../../src/core/metadata/metadata.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

const present = ['a', 'b', 'c'].map((node, i) => ({ node, replica: i + 1 }))
const record: ShardRecord = {
  birth: present[0]!,
  voters: present,
  learners: [],
  index: 1,
  operation: null,
  former: [],
  unfit: [],
}
const metadata = { shards: new Map([0, 1, 2, 3, metaGroup].map(group => [group, record])) }

/** Moves the replica of "c" to `node`. */
function move(group: number, node: string): OpenRequest {
  return { group, replaces: 0, voters: [...present.slice(0, 2), { node, replica: null }], learners: [] }
}

function setUp() {
  const clock = new ManualClock()
  const facts = { hasClients: true, wakes: 0 }
  const start = new SlowStart({ clock, yieldsToClients: () => facts.hasClients, onDue: () => facts.wakes++ })
  /** Returns the groups whose operations may be opened. */
  const admit = (...operations: OpenRequest[]) => {
    const moves = operations.map(({ group, voters }) => ({ shard: group, ...voters.at(-1)! }))
    return start.admit(metadata, { operations, moves }).map(({ group }) => group)
  }
  return { clock, facts, start, admit }
}

describe('the slow start of moves', () => {
  it('opens one move per receiver and interval, and reports when the next is due', async () => {
    const { clock, facts, admit } = setUp()
    assert.deepEqual(admit(move(0, 'd'), move(1, 'd'), move(2, 'e'), move(3, 'd')), [0, 2])
    await clock.pass(slowStart.moveEveryMs - 1)
    assert.deepEqual([admit(move(1, 'd'), move(3, 'd')), facts.wakes], [[], 0])
    await clock.pass(1)
    assert.deepEqual([admit(move(1, 'd'), move(3, 'd')), facts.wakes], [[1], 2])
  })

  it('ends after its time, and starts again only after the node has received everything', async () => {
    const { clock, start, admit } = setUp()
    admit(move(0, 'd'))
    assert.equal(start.isActive, true)
    await clock.pass(slowStart.durationMs)
    assert.deepEqual([admit(move(1, 'd'), move(2, 'd')), start.isActive], [[1, 2], false])
    admit()
    assert.deepEqual(admit(move(1, 'd'), move(2, 'd')), [1])
    admit()
    assert.equal(start.isActive, false)
  })

  it('holds nothing back once moves no longer yield to clients', () => {
    const { facts, start, admit } = setUp()
    admit(move(0, 'd'))
    facts.hasClients = false
    assert.deepEqual([admit(move(1, 'd'), move(2, 'd')), start.isActive], [[1, 2], false])
  })

  it('never delays an added copy, the replacement of an operation, or the meta shard', () => {
    const { admit } = setUp()
    const added = { ...move(1, 'd'), voters: [...present, { node: 'd', replica: null }] }
    const replacement = { ...move(2, 'd'), replaces: 7 }
    const groups = admit(move(0, 'd'), added, replacement, move(metaGroup, 'd'), move(3, 'd'))
    assert.deepEqual(groups, [0, 1, 2, metaGroup])
  })
})
