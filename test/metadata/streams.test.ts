import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { StreamRecord } from '../../src/metadata/metadata.ts'
import { type CreateStreamRequest, streamLimits } from '../../src/metadata/streams.ts'
import { MetaShard } from '../node/cluster-register.ts'

const refusal = (code: string) => ({ name: 'RoundhouseError', code })

let nonce = 0
const request = (name: string, changed: Partial<CreateStreamRequest> = {}): CreateStreamRequest => ({
  name,
  partitions: 1,
  retentionMs: null,
  retentionBytes: null,
  nonce: ++nonce,
  ifMissing: false,
  ...changed,
})

class Catalogue extends MetaShard {
  create(name: string, changed: Partial<CreateStreamRequest> = {}): StreamRecord {
    return this.run('META.STREAM.CREATE', request(name, changed))
  }
}

const founded = () => {
  const catalog = new Catalogue()
  catalog.found()
  return catalog
}

describe('META.STREAM.PLACE', () => {
  it('registers a stream with one slot for each partition', () => {
    const meta = founded()
    const orders = { ...request('orders', { partitions: 2 }), slots: [7, 16_383] }
    const made = meta.run<StreamRecord>('META.STREAM.PLACE', orders)
    assert.deepEqual([made.slots, meta.metadata.streams.get('orders')], [[7, 16_383], made])
    for (const slots of [[7], [7, 16_384], [7, -1], 'none']) {
      const refused = { ...request('audit', { partitions: 2 }), slots }
      assert.throws(() => meta.run('META.STREAM.PLACE', refused), refusal('INVALID_ARGUMENT'))
    }
  })
})

describe('META.STREAM.CREATE', () => {
  it('registers a stream under its name with a unique ID', () => {
    const meta = founded()
    const orders = meta.create('orders', { partitions: 8, retentionMs: 7 * 86_400_000 })
    const audit = meta.create('audit')
    assert.deepEqual(
      [...meta.metadata.streams],
      [
        ['orders', orders],
        ['audit', audit],
      ],
    )
    assert.deepEqual([orders.id, orders.partitions, orders.retentionMs], [1, 8, 7 * 86_400_000])
    assert.deepEqual([audit.id, meta.metadata.nextStream], [2, 3])
  })

  it('rejects a name that is taken', () => {
    const meta = founded()
    meta.create('orders')
    assert.throws(() => meta.create('orders'), refusal('STREAM_EXISTS'))
  })

  it('returns the same stream when the request is retried', () => {
    const meta = founded()
    const first = request('orders')
    const made = meta.run('META.STREAM.CREATE', first)
    assert.deepEqual(meta.run('META.STREAM.CREATE', first), made)
    assert.equal(meta.metadata.nextStream, 2)
  })

  it('returns the existing stream if the request only requires that one exists', () => {
    const meta = founded()
    const made = meta.create('default', { partitions: 3 })
    assert.deepEqual(meta.create('default', { ifMissing: true }), made)
  })

  it('never reuses an ID', () => {
    const meta = founded()
    const { id } = meta.create('orders')
    meta.run('META.STREAM.DELETE', { name: 'orders', id })
    assert.equal(meta.create('orders').id, id + 1)
  })

  it('accepts names of 1 to 255 bytes without control characters', () => {
    const meta = founded()
    for (const name of ['a', 'ü'.repeat(127), 'a b/c{d}', '日本']) meta.create(name)
    for (const name of ['', 'ü'.repeat(128), 'a\nb', 'a\u0000', 'a\u0085', '\ud800'])
      assert.throws(() => meta.create(name), refusal('INVALID_ARGUMENT'), JSON.stringify(name))
  })

  it('rejects invalid partition counts and retention', () => {
    const meta = founded()
    for (const wrong of [
      { partitions: 0 },
      { partitions: 1.5 },
      { partitions: streamLimits.partitionsMax + 1 },
      { retentionMs: 0 },
      { retentionMs: -1 },
      { retentionBytes: streamLimits.retentionBytesMin - 1 },
      { retentionBytes: 2 ** 60 },
    ])
      assert.throws(() => meta.create('orders', wrong), refusal('INVALID_ARGUMENT'), JSON.stringify(wrong))
    assert.equal(meta.metadata.streams.size, 0)
  })

  it('rejects streams beyond the limits of the cluster', () => {
    const meta = founded()
    const { partitionsMax, allPartitionsMax } = streamLimits
    for (let i = 0; i < Math.floor(allPartitionsMax / partitionsMax); i++)
      meta.create(`s${i}`, { partitions: partitionsMax })
    assert.throws(() => meta.create('more', { partitions: partitionsMax }), refusal('OVERLOADED'))
    meta.create('fits', { partitions: allPartitionsMax % partitionsMax })
    assert.throws(() => meta.create('one more'), refusal('OVERLOADED'))
  })

  it('rejects a malformed request', () => {
    const meta = founded()
    for (const wrong of [null, 7, {}, { ...request('a'), name: 7 }, { ...request('a'), partitions: '1' }])
      assert.throws(() => meta.run('META.STREAM.CREATE', wrong), refusal('INVALID_ARGUMENT'))
  })
})

describe('META.STREAM.FIND', () => {
  it('returns the stream with a name, or reports that there is none', () => {
    const meta = founded()
    const made = meta.create('orders')
    assert.deepEqual(meta.run('META.STREAM.FIND', { name: 'orders' }), made)
    assert.throws(() => meta.run('META.STREAM.FIND', { name: 'order' }), refusal('NO_SUCH_STREAM'))
    assert.throws(() => meta.run('META.STREAM.FIND', { name: 7 }), refusal('INVALID_ARGUMENT'))
  })
})

describe('META.STREAM.CHANGE', () => {
  it('changes only the given fields', () => {
    const meta = founded()
    const made = meta.create('orders', { retentionMs: 60_000, retentionBytes: 2 ** 30 })
    meta.run('META.STREAM.CHANGE', { name: 'orders', id: made.id, retentionMs: null })
    assert.deepEqual(meta.metadata.streams.get('orders'), { ...made, retentionMs: null })
    const before = meta.metadata
    meta.run('META.STREAM.CHANGE', { name: 'orders', id: made.id })
    assert.equal(meta.metadata, before)
  })

  it('rejects a deleted stream, even if its name was reused', () => {
    const meta = founded()
    const { id } = meta.create('orders')
    meta.run('META.STREAM.DELETE', { name: 'orders', id })
    meta.create('orders')
    assert.throws(
      () => meta.run('META.STREAM.CHANGE', { name: 'orders', id, retentionMs: null }),
      refusal('NO_SUCH_STREAM'),
    )
  })
})

describe('META.STREAM.DELETE', () => {
  it('removes the stream once', () => {
    const meta = founded()
    const { id } = meta.create('orders')
    const other = meta.create('audit')
    meta.run('META.STREAM.DELETE', { name: 'orders', id })
    meta.run('META.STREAM.DELETE', { name: 'orders', id })
    assert.deepEqual([...meta.metadata.streams.values()], [other])
  })

  it('does not delete a newer stream of the same name if it arrives late', () => {
    const meta = founded()
    const { id } = meta.create('orders')
    meta.run('META.STREAM.DELETE', { name: 'orders', id })
    const next = meta.create('orders')
    meta.run('META.STREAM.DELETE', { name: 'orders', id })
    assert.deepEqual([...meta.metadata.streams.values()], [next])
  })
})

describe('the cluster metadata', () => {
  it('reuses the cached catalog when other records change', () => {
    const meta = founded()
    meta.create('orders')
    const { streams } = meta.metadata
    meta.join('node2')
    assert.equal(meta.metadata.streams, streams)
  })

  it('has no streams until one is created', () => {
    const { streams, nextStream } = founded().metadata
    assert.deepEqual([streams.size, nextStream], [0, 1])
  })
})
