import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { ByteReader } from '../../../src/base/lib/byte-reader.ts'
import { ByteWriter } from '../../../src/base/lib/byte-writer.ts'
import { extended } from '../../../src/base/lib/extended.ts'
import { changedCall, plainCall } from '../../../src/cluster/node/ports.ts'
import { readCall, writeCall } from '../../../src/core/commands/machine/call-codec.ts'
import { SingleHost } from '../../cluster/shard/single-host.ts'
import { lastTwo, unsharedClasses } from '../../support/hidden-classes.ts'

describe('extended', () => {
  it('adds and replaces keys in a copy', () => {
    const base = { a: 1, b: 2 }
    assert.deepEqual(extended(base, { b: 3, c: 4 }), { a: 1, b: 3, c: 4 })
    assert.deepEqual(base, { a: 1, b: 2 })
  })
})

describe('hidden classes are shared by', () => {
  it('changed calls', () => {
    const { signal } = new AbortController()
    const calls = lastTwo(i => changedCall(plainCall('GET', [], i), { signal, database: 1 }))
    assert.deepEqual(unsharedClasses(...calls), [])
  })

  it('forwarded calls in another database', () => {
    const writer = new ByteWriter()
    writeCall(writer, { command: 'GET', args: [], session: null, read: 'stale', shard: null, database: 1 })
    const bytes = writer.finish()
    assert.deepEqual(unsharedClasses(...lastTwo(i => readCall(new ByteReader(bytes), i))), [])
  })

  it('all parts of the replicas of a node', async () => {
    const single = new SingleHost()
    single.start()
    const count = 24
    for (let id = 1; id <= count; id++) await single.found(id, id)
    assert.deepEqual(unsharedClasses(single.host.replica(count - 1), single.host.replica(count)), [])
  })
})
