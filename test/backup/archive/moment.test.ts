import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { backupName } from '../../../src/backup/archive/backup-list.ts'
import type { BackupBase } from '../../../src/backup/archive/bases.ts'
import type { ClusterArchive } from '../../../src/backup/archive/catalog.ts'
import { chooseMoment, type MomentRequest, timeText } from '../../../src/backup/archive/moment.ts'
import type { Manifest } from '../../../src/backup/format/manifest.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { injected, MemoryStore } from '../objects/memory-store.ts'

const storage = new Storage(new MemoryStore())

function backupAt(ms: number, run: string | null, keys = 1): BackupBase {
  const shards = [{ time: timeText(ms), keys, places: 0 }]
  const manifest = { streams: [], shards, ...(run && { archive: { run } }) } as unknown as Manifest
  return { name: '', storage, path: `backups/${ms}`, manifest, run: run ?? '', positions: [], latestMs: ms }
}

/** Each pair is the time of a backup and the end of its run. */
function archiveOf(
  clusterId: string,
  pairs: readonly [number, number][],
  more: Partial<ClusterArchive> = {},
): ClusterArchive {
  const ranges = pairs.map(([fromMs, throughMs]) => ({
    fromMs,
    throughMs,
    files: [],
    base: backupAt(fromMs, `r${throughMs}`),
  }))
  const backups = ranges.map(({ base }) => base)
  return {
    clusterId,
    storage,
    forksMs: [],
    unreadable: [],
    backups,
    ranges,
    chains: ranges,
    problems: [],
    hasEnd: true,
    ...more,
  }
}

function choose(archives: readonly ClusterArchive[], at: MomentRequest['at'], destinationId?: string) {
  const { archive, range, atMs } = chooseMoment(archives, { directory: 'backups', at, destinationId })
  return [archive.clusterId, range.fromMs, atMs]
}

describe('the moment of a restore', () => {
  const pairs: [number, number][] = [
    [10, 30],
    [20, 30],
    [50, 60],
  ]
  const gapped = archiveOf('a', pairs)

  it('starts from the latest backup before it', () => {
    const chosen = [10, 19, 20, 30, 50, 'latest' as const].map(at => choose([gapped], at).slice(1).join())
    assert.deepEqual(chosen, ['10,10', '10,19', '20,20', '20,30', '50,50', '50,60'])
  })

  it('is never replaced by an earlier one', () => {
    assert.throws(() => choose([gapped], 31), /in a gap .* nearest times .* are \S+\.030Z and \S+\.050Z$/)
    assert.throws(() => choose([gapped], 9), /before the oldest backup .* nearest time .* is \S+\.010Z$/)
    assert.throws(() => choose([gapped], 61), /after the end .* nearest time .* is \S+\.060Z$/)
    assert.throws(() => choose([], 5), /it has no archive/)
    const uncovered = archiveOf('a', pairs, { chains: [...gapped.chains, { files: [], throughMs: 90 }] })
    assert.throws(
      () => choose([uncovered], 'latest'),
      /no backup was completed after the last gap.* is \S+\.060Z$/,
    )
    const outdated = archiveOf('a', pairs, { backups: [...gapped.backups, backupAt(70, null)] })
    assert.throws(() => choose([outdated], 'latest'), /the backup backups\/70 is later than the archive/)
    const failingAt = (ms: number) =>
      archiveOf('a', pairs, {
        unreadable: [{ name: backupName(ms), path: 'it', storage, error: injected('EIO') }],
      })
    assert.deepEqual([choose([failingAt(0)], 'latest')[2], choose([failingAt(1_000)], 60)[2]], [60, 60])
    assert.throws(() => choose([failingAt(1_000)], 'latest'), /later than the archive, and cannot be read/)
  })

  it('is in the archive of the only cluster that can be meant', () => {
    const replacing = archiveOf('b', [[80, 90]])
    const empty = archiveOf('b', [[80, 90]], { backups: [backupAt(80, 'r90', 0)] })
    assert.deepEqual(
      [choose([gapped, replacing], 25, 'b')[0], choose([gapped, replacing], 85)[0]],
      ['a', 'b'],
    )
    assert.deepEqual(
      [choose([gapped, empty], 'latest', 'b')[0], choose([empty], 'latest', 'b')[0]],
      ['a', 'b'],
    )
    const inArchive = { ...backupAt(80, 'r90'), name: 'audited', path: storage.pathOf('audited') }
    assert.equal(choose([gapped, { ...empty, backups: [inArchive] }], 'latest', 'b')[0], 'a')
    for (const [other, at, destination] of [
      [replacing, 'latest', 'b'],
      [empty, 'latest', 'c'],
      [archiveOf('b', [[35, 45]]), 40, 'a'],
    ] as const)
      assert.throws(() => choose([gapped, other], at, destination), /several clusters: a \(.*\), b \(/)
  })
})
