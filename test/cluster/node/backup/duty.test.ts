import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { keyIdsOf, parseKeys, withChosenKey } from '../../../../src/backup/objects/keys.ts'
import { backupDutyOf } from '../../../../src/cluster/node/backup/duty.ts'
import type { BackupSettings } from '../../../../src/core/gossip/member.ts'

const at = (location: string, ...keyIds: string[]): BackupSettings => ({
  location,
  keyIds,
  keep: 7,
  intervalMs: 1_000,
})
const same = at('/b', 'old')
const recorded = { location: '/b', keyId: 'old', revision: 1 }

/** The first node leads. Null is a node without `backup_dir`, and undefined one that has not been heard of. */
function dutyOf(
  settings: readonly (BackupSettings | null | undefined)[],
  metadata: object = { backupTarget: recorded },
) {
  const members = settings.map((backups, i) =>
    backups === undefined
      ? undefined
      : { nodeId: `n${i + 1}`, state: 'alive' as const, ...(backups && { backups }) },
  )
  const duty = backupDutyOf({ metadata, members, metaLeader: 'n1' })
  return { ...duty, named: [...duty.mismatches.keys()] }
}

describe('the duty to take backups', () => {
  it('is with the leader if it has the settings of the cluster', () => {
    const { nodeId, named, unrecorded } = dutyOf([same, at('/b', 'old', 'new'), same])
    assert.deepEqual([nodeId, named, unrecorded], ['n1', [], null])
  })

  it('passes from nodes that differ to one that does not, even if they are the majority', () => {
    for (const [other, text] of [
      [at('/b', ''), 'no backup key instead of the backup key old'],
      [at('/b', 'new'), 'the backup key new instead of the backup key old'],
      [at('/c', 'old'), 'the backup_dir /c instead of /b'],
      [null, 'no backup_dir instead of /b'],
    ] as const) {
      const { nodeId, named, mismatches, unrecorded } = dutyOf([other, other, same])
      assert.deepEqual([nodeId, named, mismatches.get('n1'), unrecorded], ['n3', ['n1', 'n2'], text, null])
      assert.equal(dutyOf([other, other, undefined]).nodeId, null)
    }
  })

  it('follows a rotation, a new location and a deliberate end of encryption once all nodes have it', () => {
    for (const next of [at('/b', 'new', 'old'), at('/c', 'old'), at('/c', 'new'), at('/b', '', 'old')]) {
      const { nodeId, named, unrecorded } = dutyOf([next, next, next])
      const target = { location: next.location, keyId: next.keyIds[0], revision: 2 }
      assert.deepEqual([nodeId, named, unrecorded], ['n1', [], target])
    }
    assert.equal(dutyOf([same], { backupTarget: { ...recorded, keyId: '' } }).unrecorded?.keyId, 'old')
  })

  it('continues under the recorded key while a rotation is unfinished', () => {
    const rotated = at('/b', 'new', 'old')
    for (const [third, expected] of [
      [same, 'n3'],
      [undefined, 'n1'],
      [at('/b', 'other', 'old'), 'n1'],
    ] as const) {
      const { nodeId, keyId, named, unrecorded } = dutyOf([rotated, rotated, third])
      assert.deepEqual([nodeId, keyId, named, unrecorded], [expected, 'old', [], null])
    }
    assert.equal(dutyOf([rotated, rotated]).keyId, 'new')
  })

  it('names the dead node that delays a rotation', () => {
    const { nodeId, mismatches } = backupDutyOf({
      metadata: { backupTarget: recorded },
      members: [
        { nodeId: 'n1', state: 'dead', backups: same },
        { nodeId: 'n2', state: 'alive', backups: at('/b', 'new', 'old') },
      ],
      metaLeader: 'n2',
    })
    assert.deepEqual([nodeId, [...mismatches.keys()]], ['n2', ['n1']])
    assert.match(mismatches.get('n1')!, /rotation: the others use the backup key old/)
  })

  it('selects the key that encrypts, among the lines of the key file', () => {
    for (const last of ['', 'unencrypted']) {
      const file = parseKeys(Buffer.from(['a'.repeat(64), 'b'.repeat(64), last].join('\n')))
      const ids = keyIdsOf(file)
      assert.equal(ids.includes(''), last !== '')
      let chosen = ''
      const keys = withChosenKey(file, () => chosen)
      for (chosen of [...ids, '', 'unlisted'])
        assert.equal(keys.current?.id ?? '', ids.includes(chosen) ? chosen : ids[0])
    }
  })

  it('is with no node if all have lost the key', () => {
    for (const lost of [at('/b', ''), at('/c', ''), at('/b', 'new')]) {
      const { nodeId, named, unrecorded } = dutyOf([lost, lost])
      assert.deepEqual([nodeId, named, unrecorded], [null, ['n1', 'n2'], null])
    }
  })

  it('prefers encryption, and then the majority, until the cluster has recorded a target', () => {
    assert.deepEqual(dutyOf([at('/b', ''), at('/b', ''), same], {}).unrecorded, recorded)
    assert.deepEqual(dutyOf([at('/b', 'new'), same, same], {}).unrecorded, recorded)
    assert.equal(dutyOf([same, undefined, undefined], {}).unrecorded, null)
  })

  it('names no node of a cluster without backups', () => {
    assert.deepEqual(dutyOf([null, null]).named, [])
  })

  it('has the longest retention of any node', () => {
    assert.equal(dutyOf([same, { ...same, keep: 30 }, { ...same, intervalMs: 10 }]).plan?.keep, 30)
  })
})
