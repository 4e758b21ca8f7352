import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { bootstrapRequest, MetaShard } from '../../cluster/node/meta-shard.ts'

/** Returns a cluster at this level in which rebalancing was paused and resumed, and a late copy of the pause. */
function resumed(level: number) {
  const meta = new MetaShard().found({ node: { ...bootstrapRequest().node, level } })
  meta.run('META.LEVEL', {})
  meta.level = level
  const late = { isPaused: true, seenEpoch: meta.metadata.epoch }
  meta.run('META.PAUSE', late)
  meta.run('META.PAUSE', { isPaused: false })
  return { meta, late }
}

describe('the guard against late requests', () => {
  it('does nothing below level 7', () => {
    const { meta, late } = resumed(6)
    assert.deepEqual(meta.run('META.PAUSE', late), {})
    assert.equal(meta.metadata.isPaused, true)
  })

  it('applies to an entry that a new leader proposes at a lower level', () => {
    const { meta, late } = resumed(7)
    meta.level = 6
    assert.deepEqual(meta.run('META.PAUSE', late), { missedEpoch: meta.metadata.epoch })
  })

  it('ignores a request with an epoch that the meta shard has lost', () => {
    const { meta, late } = resumed(7)
    const { epoch } = meta.metadata
    assert.deepEqual(meta.run('META.PAUSE', { ...late, seenEpoch: epoch + 1 }), { missedEpoch: epoch })
  })

  it('discards the oldest receipts, and still ignores their requests', () => {
    const { meta } = resumed(7)
    const requests = Array.from({ length: 1_000 }, (_, requestId) => {
      const request = { isPaused: requestId % 2 === 0, seenEpoch: meta.metadata.epoch, requestId }
      meta.run('META.PAUSE', request)
      return request
    })
    assert.deepEqual(meta.run('META.PAUSE', requests[0]), { missedEpoch: meta.metadata.epoch })
    assert.deepEqual(meta.run('META.PAUSE', requests[998]), {})
    assert.equal(meta.metadata.isPaused, false)
  })
})
