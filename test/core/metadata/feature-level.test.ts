import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { metaCommands } from '../../../src/core/metadata/commands.ts'
import {
  commonLevel,
  rejectAbove,
  rejectEarlyDatabase,
  requireLevel,
} from '../../../src/core/metadata/feature-level.ts'
import { joinRequest, MetaShard } from '../../cluster/node/meta-shard.ts'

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
    assert.equal(clusterOf(3).metadata.level, 3)
    assert.equal(new MetaShard().found().metadata.level, 1)
  })

  it('rises to the level that all members support, once all have registered it', () => {
    const meta = clusterOf(1, 2, 3)
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, 1)
    meta.join('node1', { level: 2 })
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, 2)
  })

  it('waits for a node that is leaving, but not for one that has left', () => {
    const meta = clusterOf(1, 2)
    meta.join('node1', { level: 2 })
    meta.join('old', { level: 1 })
    meta.run('META.STATE', { nodeId: 'old', state: 'leaving' })
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, 1)
    meta.run('META.STATE', { nodeId: 'old', state: 'left' })
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, 2)
  })

  it('never falls, so an older release can neither join nor return', () => {
    const meta = clusterOf(2, 2)
    const { epoch } = meta.metadata
    for (const [nodeId, level] of [
      ['node2', { level: 1 }],
      ['node2', {}],
      ['node3', { level: 1 }],
    ] as const)
      assert.throws(() => meta.join(nodeId, level), rejection('RELEASE_TOO_OLD'))
    meta.run('META.LEVEL', {})
    assert.deepEqual([meta.metadata.level, meta.metadata.epoch], [2, epoch])
  })

  it('does not rise if a member lowers its supported level first', () => {
    const meta = clusterOf(1, 2)
    meta.join('node1', { level: 2 })
    meta.join('node2', { level: 1 })
    meta.run('META.LEVEL', {})
    assert.equal(meta.metadata.level, 1)
  })

  it('is unknown to a node that has not joined, which is not ready instead of too old', () => {
    const checks = (metadata: Parameters<typeof requireLevel>[0]) => [
      () => requireLevel(metadata, 'a large write', 2),
      () => rejectEarlyDatabase(metadata, 1),
      () => rejectAbove(metadata, Array(1_001).fill({ command: 'META.LEVEL' }), metaCommands),
    ]
    for (const check of checks(null)) assert.throws(check, rejection('NOT_READY'))
    for (const check of checks(clusterOf(1).metadata)) assert.throws(check, rejection('LEVEL_TOO_LOW'))
  })

  it('defaults to that of the first release', () => {
    assert.equal(commonLevel([]), 1)
    assert.equal(commonLevel([{ state: 'member' }]), 1)
  })
})
