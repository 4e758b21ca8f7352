import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { isGone } from '../../../src/core/keyspace/streams/deleted-streams.ts'
import { goneOf } from '../../../src/core/metadata/gone-streams.ts'
import type { StreamRecord } from '../../../src/core/metadata/metadata.ts'
import type { StagedStream } from '../../../src/core/metadata/staged-streams.ts'
import { MetaShard } from '../../cluster/node/meta-shard.ts'

class Restoring extends MetaShard {
  constructor(level = 7) {
    super()
    this.found().level = level
    this.note('first')
  }

  note(id: string | undefined, note: string | null = 'note'): void {
    this.run('META.RESTORE', { note, holdsClients: false, replacedStreams: [], id })
  }

  create(name: string, ifMissing = false): StreamRecord {
    const request = { name, partitions: 1, retentionMs: null, retentionBytes: null, ifMissing }
    return this.run('META.STREAM.CREATE', { ...request, nonce: this.metadata.epoch })
  }

  stage(name: string, { isReplacing = false, restoreId = 'first', partitions = 2 } = {}): StagedStream {
    const streams = [
      { name, partitions, slots: Array(partitions).fill(7), compactAfterMs: 5_000, isReplacing },
    ]
    return this.run<StagedStream[]>('META.STREAM.STAGE', { restoreId, leastId: 100, streams })[0]!
  }

  publish(...names: string[]): void {
    const streams = names.map(name => ({ name, retentionMs: 60_000, retentionBytes: null }))
    this.run('META.STREAM.PUBLISH', { restoreId: 'first', streams })
  }

  fence({ name: stream, id: streamId }: StreamRecord): void {
    const fence = { namespace: 'cars', name: 'depot', shape: {}, detect: [], isInitial: false }
    this.run('META.FENCE.CREATE', { ...fence, stream, streamId })
  }

  isGone(id: number): boolean {
    return isGone(goneOf(this.metadata), id)
  }
}

describe('a staged stream', () => {
  it('takes over the origin of the stream that a rewind replaces, from level 15 on', () => {
    for (const level of [14, 15]) {
      const meta = new Restoring(level)
      const { id, nonce } = meta.create('orders')
      meta.note('first', null)
      for (const restoreId of ['rewind', 'undo']) {
        meta.run('META.REWIND.START', { restoreId, note: '{}', selection: 'all', resumeCommand: [] })
        meta.stage('orders', { isReplacing: true, restoreId })
        const streams = [{ name: 'orders', retentionMs: null, retentionBytes: null }]
        meta.run('META.STREAM.PUBLISH', { restoreId, streams })
        assert.deepEqual(meta.metadata.streams.get('orders')!.origin, level < 15 ? undefined : { id, nonce })
      }
    }
  })

  it('gets the origin of a deleted stream back in a rewind, unless another stream has that ID or could get it', () => {
    const meta = new Restoring(15)
    const [deleted, other] = [meta.create('deleted'), meta.create('other')]
    meta.run('META.STREAM.DELETE', deleted)
    meta.note('first', null)
    meta.run('META.REWIND.START', { restoreId: 'first', note: '{}', selection: 'all', resumeCommand: [] })
    const ids = { deleted: deleted.id, twin: deleted.id, taken: other.id, future: 1_000 }
    const streams = Object.entries(ids).map(([name, id]) => ({
      name,
      partitions: 1,
      slots: [7],
      isReplacing: true,
      origin: { id, nonce: 5 },
    }))
    meta.run('META.STREAM.STAGE', { restoreId: 'first', leastId: 100, streams })
    meta.publish(...Object.keys(ids))
    assert.deepEqual(
      Object.keys(ids).map(name => meta.metadata.streams.get(name)!.origin),
      [{ id: deleted.id, nonce: 5 }, undefined, undefined, undefined],
    )
  })

  it('is invisible, keeps its ID and reserves its name until it is published', () => {
    const meta = new Restoring()
    const staged = meta.stage('orders')
    assert.deepEqual(staged, { id: 100, slots: [7, 7], isPublished: false, replacedId: 0 })
    assert.deepEqual(meta.stage('orders'), staged)
    assert.throws(() => meta.run('META.STREAM.FIND', { name: 'orders' }), { code: 'NO_SUCH_STREAM' })
    assert.throws(() => meta.create('orders', true), { code: 'STREAM_RESTORING' })
    meta.run('META.STREAM.DELETE', meta.create('later'))
    assert.deepEqual([meta.metadata.streams.size, meta.isGone(100), meta.isGone(101)], [0, false, true])

    for (let i = 0; i < 2; i++) meta.publish('orders')
    const { id, partitions, compactAfterMs, retentionMs } = meta.metadata.streams.get('orders')!
    assert.deepEqual([id, partitions, compactAfterMs, retentionMs], [100, 2, 5_000, 60_000])
    assert.deepEqual(meta.stage('orders'), { ...staged, isPublished: true })
    meta.note(undefined, null)
    assert.equal(meta.isGone(100), false)
  })

  it('replaces a stream only on request, and only when it is published', () => {
    const meta = new Restoring()
    const old = meta.create('orders')
    assert.throws(() => meta.stage('orders'), { code: 'STREAM_EXISTS' })
    assert.equal(meta.stage('orders', { isReplacing: true }).replacedId, old.id)
    assert.throws(() => meta.fence(old), { code: 'STREAM_RESTORING' })
    assert.throws(() => meta.publish('orders', 'unknown'), { code: 'NO_SUCH_STREAM' })
    assert.deepEqual(meta.metadata.streams.get('orders'), old)
    meta.publish('orders')
    assert.deepEqual([meta.metadata.streams.get('orders')!.id, meta.isGone(old.id)], [100, true])
    meta.fence(meta.create('events'))
    assert.throws(() => meta.stage('events', { isReplacing: true }), { code: 'STREAM_IN_USE' })
  })

  it('is discarded when its restore ends or another one starts', () => {
    for (const [id, note] of [
      ['second', 'note'],
      [undefined, 'note'],
      ['first', null],
    ] as const) {
      const meta = new Restoring()
      meta.stage('orders')
      meta.note('first', 'progress')
      assert.equal(meta.metadata.stagedStreams!.size, 1)
      meta.note(id, note)
      assert.equal(meta.isGone(100), true)
      assert.throws(() => meta.publish('orders'), { code: 'RESTORE_ENDED' })
      assert.throws(() => meta.stage('orders'), { code: 'RESTORE_ENDED' })
      meta.note('third')
      meta.stage('other', { restoreId: 'third' })
      assert.deepEqual([...meta.metadata.stagedStreams!.keys()], ['other'])
      assert.equal(meta.create('orders').id, 102)
    }
  })

  it('outlives the notes of a restore that its own has replaced', () => {
    const proceed = (meta: Restoring, note: string | null) =>
      meta.run('META.RESTORE', {
        note,
        holdsClients: false,
        replacedStreams: [],
        id: 'first',
        continues: true,
      })
    const meta = new Restoring()
    meta.note('second')
    meta.stage('orders', { restoreId: 'second' })
    for (const note of ['progress', null]) assert.throws(() => proceed(meta, note), { code: 'RESTORE_ENDED' })
    assert.equal(meta.metadata.stagedStreams!.size, 1)

    // A restore continues across an upgrade, and can repeat its end.
    const upgraded = new Restoring(6)
    for (const note of [null, 'progress']) proceed(upgraded, note)
    upgraded.level = 7
    for (const note of ['progress', null, null]) proceed(upgraded, note)
    assert.equal(upgraded.metadata.restore, undefined)
  })

  it("counts toward the cluster's limits from the start", () => {
    const meta = new Restoring()
    for (let i = 0; i < 50; i++) meta.stage(`s${i}`, { partitions: 1_000 })
    assert.throws(() => meta.stage('more'), { code: 'STREAMS_FULL' })
  })

  it('leaves no trace in an entry below feature level 7', () => {
    assert.deepEqual(new Restoring(6).metadata.restore, { note: 'note', holdsClients: false })
  })
})
