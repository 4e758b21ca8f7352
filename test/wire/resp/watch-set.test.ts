import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Bytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { commandLimits } from '../../../src/core/keyspace/limits.ts'
import { WatchSet } from '../../../src/wire/resp/multi/watch-set.ts'

const keys = (from: number, to: number) =>
  Array.from({ length: to - from }, (_, i) => fromUtf8(`k${from + i}`))
const tokens = (token: number) => async (added: readonly Bytes[]) => added.map(() => token)

describe('the watched keys of a connection', () => {
  it('keep their first token, and only new ones are read and stored', async t => {
    const watched = new WatchSet()
    await watched.add(0, keys(0, 1_000), tokens(1))
    const stored = watched.byDatabase.get(0)!
    const [reads, writes] = [t.mock.fn(tokens(2)), t.mock.method(stored, 'set')]
    await watched.add(0, [...keys(999, 1_001), ...keys(1_000, 1_001)], reads)
    assert.deepEqual(
      reads.mock.calls[0]!.arguments[0].map(each => toUtf8(each)),
      ['k1000'],
    )
    assert.equal(watched.byDatabase.get(0), stored)
    assert.equal(writes.mock.callCount(), 1)
    assert.deepEqual([stored.get('k999'), stored.get('k1000'), watched.size], [1, 2, 1_001])
  })

  it('are incomplete after a failed WATCH, until each of its keys is watched', async () => {
    const watched = new WatchSet()
    await assert.rejects(watched.add(0, keys(0, 2), () => Promise.reject(new Error('no leader'))))
    await watched.add(1, keys(0, 2), tokens(1))
    await watched.add(0, keys(0, 1), tokens(1))
    assert.equal(watched.isIncomplete, true)
    await watched.add(0, keys(1, 2), tokens(1))
    assert.deepEqual([watched.size, watched.isIncomplete], [4, false])
  })

  it('are limited in all databases together, before any is read', async () => {
    const watched = new WatchSet()
    await watched.add(0, keys(0, commandLimits.operationsMax), tokens(1))
    await watched.add(0, keys(0, 1), tokens(2))
    assert.equal(watched.isIncomplete, false)
    await assert.rejects(
      watched.add(1, keys(0, 1), () => assert.fail()),
      /number of watched keys 100001: expected at most 100000/,
    )
    assert.deepEqual([watched.size, watched.isIncomplete], [commandLimits.operationsMax, true])
  })
})
