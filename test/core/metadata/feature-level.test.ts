import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { levelMin } from '../../../src/base/feature-levels.ts'
import { commonLevel, rejectAbove } from '../../../src/core/metadata/feature-level.ts'
import { joinRequest, MetaShard } from '../../cluster/node/meta-shard.ts'
import { nextCommand, nextRelease } from '../../sim/releases.ts'

const rejection = (code: string) => ({ name: 'RoundhouseError', code })
/** Builds a cluster whose members support these levels. */
function clusterOf(...levels: readonly number[]): MetaShard {
  const [first, ...others] = levels
  const firstNode = { ...joinRequest('node1', { level: first! }), metaReplica: 1 }
  const meta = new MetaShard().found({ node: firstNode })
  for (const [i, level] of others.entries()) meta.join(`node${i + 2}`, { level })
  return meta
}

describe('the feature level', () => {
  it('starts at the level of the first node', () => {
    assert.equal(clusterOf(levelMin + 2).metadata.level, levelMin + 2)
  })

  it('is at least `levelMin`, even while a member is registered with less', () => {
    const meta = clusterOf(3, 3)
    const levels = () => [meta.metadata.level, meta.metadata.recordedLevel]
    meta.join('node1', { level: levelMin })
    meta.run('META.LEVEL', {})
    assert.deepEqual(levels(), [levelMin, 3])
    meta.join('node2', { level: levelMin })
    meta.run('META.LEVEL', {})
    assert.deepEqual(levels(), [levelMin, undefined])
  })

  it('rises to the level that all members support, once all have registered it', () => {
    const meta = clusterOf(levelMin, levelMin + 1, levelMin + 2)
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, levelMin)
    meta.join('node1', { level: levelMin + 1 })
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, levelMin + 1)
  })

  it('waits for a node that is leaving, but not for one that has left', () => {
    const meta = clusterOf(levelMin, levelMin + 1)
    meta.join('node1', { level: levelMin + 1 })
    meta.join('old', { level: levelMin })
    meta.run('META.STATE', { nodeId: 'old', state: 'leaving' })
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, levelMin)
    meta.run('META.STATE', { nodeId: 'old', state: 'left' })
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, levelMin + 1)
  })

  it('never falls, so an older release can neither join nor return', () => {
    const meta = clusterOf(levelMin + 1, levelMin + 1)
    const { epoch } = meta.metadata
    for (const [nodeId, level] of [
      ['node2', { level: levelMin }],
      ['node2', {}],
      ['node3', { level: levelMin }],
    ] as const)
      assert.throws(() => meta.join(nodeId, level), rejection('RELEASE_TOO_OLD'))
    meta.run('META.LEVEL', {})
    assert.deepEqual([meta.metadata.level, meta.metadata.epoch], [levelMin + 1, epoch])
  })

  it('does not rise if a member lowers its supported level first', () => {
    const meta = clusterOf(levelMin, levelMin + 1)
    meta.join('node1', { level: levelMin + 1 })
    meta.join('node2', { level: levelMin })
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, levelMin)
  })

  it('is unknown to a node that has not joined, which is not ready instead of too old', () => {
    const check = (metadata: Parameters<typeof rejectAbove>[0]) => () =>
      rejectAbove(metadata, [{ command: nextCommand }], nextRelease.commands)
    assert.throws(check(null), rejection('NOT_READY'))
    assert.throws(check(clusterOf(1).metadata), rejection('LEVEL_TOO_LOW'))
  })

  it('defaults to that of the first release', () => {
    assert.equal(commonLevel([]), 1)
    assert.equal(commonLevel([{ state: 'member' }]), 1)
  })
})
