import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { type Plain, plain, Shard } from '../shard.ts'

/** A stream `s` with the entries 1 to 5, of which the group `g` has read the first. */
function open(level: number) {
  const shard = new Shard()
  const state = { level }
  const write = (line: string) => {
    const operations = [shard.operation(...(line.split(' ') as [string]))]
    const envelope = { timestampMs: shard.nowMs, session: null, operations, level: state.level }
    const applied = shard.apply(encodeEnvelope(envelope))
    if (applied.kind === 'rejected') throw applied.error
    return plain(applied.replies[0]!)
  }
  const read = (count = 100) => write(`XREADGROUP GROUP g c COUNT ${count} STREAMS s >`)
  /** Returns `entries-read` and `lag`. */
  const progress = () => {
    const [group] = shard.call('XINFO', 'GROUPS', 's') as [Plain[]]
    return ['entries-read', 'lag'].map(name => group[group.indexOf(name) + 1])
  }
  for (let id = 1; id <= 5; id++) write(`XADD s ${id} a 1`)
  write('XGROUP CREATE s g 0')
  read(1)
  return { write, read, progress, state }
}

describe('the lag of a stream group', () => {
  it('does not count trimmed entries, and returns to 0', () => {
    const { write, read, progress } = open(5)
    write('XTRIM s MAXLEN 2')
    assert.deepEqual(progress(), [1, 2])
    read(1)
    assert.deepEqual(progress(), [4, 1])
    read()
    assert.deepEqual(progress(), [5, 0])
    write('XADD s MAXLEN 0 6 a 1')
    assert.deepEqual(progress(), [5, 0])
  })

  it('is unknown before a deleted entry, and returns to 0 after it', () => {
    const { write, read, progress } = open(5)
    write('XDEL s 2')
    assert.deepEqual(progress(), [1, null])
    read()
    assert.deepEqual(progress(), [5, 0])
  })

  it('is never negative, whatever counters a client sets', () => {
    const { write, read, progress } = open(5)
    write('XGROUP SETID s g $ ENTRIESREAD 100')
    assert.deepEqual(progress(), [5, 0])
    write('XTRIM s MAXLEN 2')
    write('XSETID s 5 ENTRIESADDED 3')
    assert.deepEqual(progress(), [3, 0])
    write('XGROUP SETID s g 4 ENTRIESREAD 3')
    read()
    assert.deepEqual(progress(), [4, 0])
  })

  it('is corrected if an entry of feature level 4 missed a trim', () => {
    const { write, read, progress } = open(4)
    write('XTRIM s MAXLEN 1')
    read()
    assert.deepEqual(progress(), [2, 0])
    write('XGROUP SETID s g $ ENTRIESREAD 100')
    assert.deepEqual(progress(), [100, 0])
  })
})

describe('XSETID', () => {
  it('cannot go back behind a deleted entry, from feature level 5 on', () => {
    const { write, state } = open(5)
    write('XDEL s 5')
    assert.throws(() => write('XSETID s 4'), /smaller than current max_deleted_entry_id/)
    state.level = 4
    assert.equal(write('XSETID s 4'), true)
  })
})
