import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { archiveIn, backupName, listBackups } from '../../../src/backup/archive/backup-list.ts'
import { readArchive } from '../../../src/backup/archive/catalog.ts'
import { Coverage } from '../../../src/backup/archive/coverage.ts'
import { Merger } from '../../../src/backup/archive/merger.ts'
import { fileName, imageName } from '../../../src/backup/archive/names.ts'
import { prune } from '../../../src/backup/archive/pruning.ts'
import type { Base } from '../../../src/backup/archive/ranges.ts'
import { removeOldBackups } from '../../../src/backup/archive/retention.ts'
import { survey } from '../../../src/backup/archive/survey.ts'
import { Upkeep } from '../../../src/backup/archive/upkeep.ts'
import { checkShards } from '../../../src/backup/format/checks.ts'
import {
  type BackupAges,
  type Manifest,
  manifestName,
  type ShardEntry,
  writeManifest,
} from '../../../src/backup/format/manifest.ts'
import { writeNewFile } from '../../../src/backup/format/new-file.ts'
import { parseKeys } from '../../../src/backup/objects/keys.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { ManualClock } from '../../support/manual-clock.ts'
import { injected, MemoryStore, type Operation } from '../objects/memory-store.ts'
import { clusterId } from './fake-logs.ts'
import { folder, setUp } from './writers.ts'

const [minute, day] = [60_000, 86_400_000]

async function writeBackup(
  backups: Storage,
  { run, positions, latestMs }: Base,
  manifest = manifestName,
  cluster = clusterId,
  ages?: BackupAges,
) {
  const [name, time] = [backupName(latestMs), new Date(latestMs).toISOString()]
  const storage = backups.within(name)
  const copies = []
  for (const [shard, { index, term }] of positions.entries()) {
    const file = await writeNewFile(storage, `shard-000${shard}.blocks`, out =>
      out.write(Buffer.from('rows')),
    )
    copies.push({ ...file, shard, index, time, snapshot: { term, parts: [] } })
  }
  const facts = { format: 6, cluster_id: cluster, started: time, streams: [], shards: copies.slice(0, -1) }
  await writeManifest(storage, manifest, {
    ...facts,
    ages,
    archive: { run, meta: copies.at(-1) },
  } as unknown as Manifest)
  return name
}

async function covered(isRemote = false) {
  const world = await setUp({ isRemote })
  const { backups: storage, archiver, clock, logs } = world
  let requested = 0
  const onUncovered = () => void requested++
  const upkeep = new Upkeep({
    storage,
    clusterId,
    archiver,
    clock,
    log: silentLogger,
    compresses: false,
    onUncovered,
  })
  world.observer.noteStored = Merger.prototype.noteStored.bind(upkeep.merger)
  upkeep.start()
  const cover = async () => {
    const name = await writeBackup(storage, world.backUp())
    await upkeep.covered(archiver.run!)
    logs.gaps.length = requested = 0
    return name
  }
  await world.write(5)
  return { ...world, upkeep, cover, backup: await cover(), requested: () => requested }
}

describe('the upkeep of an archive', () => {
  type World = Awaited<ReturnType<typeof covered>>
  const cut = ({ objects }: MemoryStore, name: string) => objects.set(name, objects.get(name)!.subarray(1))
  const image = ({ archiver }: World) => folder + imageName({ run: archiver.run! }, 0, 9)
  const losses: Record<string, [(world: World) => unknown, RegExp]> = {
    'the backup': [
      ({ store, backup }) => store.remove(store.names.filter(name => name.startsWith(backup))),
      /no intact backup/,
    ],
    'a shard of the backup': [
      ({ store, backup }) => store.remove([`${backup}/shard-0001.blocks`]),
      /shard-0001.blocks is missing/,
    ],
    'the end of a shard': [
      ({ store, backup }) => cut(store, `${backup}/shard-0002.blocks`),
      /shard-0002.blocks has another length/,
    ],
    'the manifest': [({ store, backup }) => cut(store, `${backup}/${manifestName}`), /no intact backup/],
    'a round': [({ store }) => store.remove([folder + fileName(12)]), /000000012.entries is missing/],
    'the end of a round': [
      ({ store }) => cut(store, folder + fileName(12)),
      /000000012.entries has another length|missing or damaged/,
    ],
    'an image': [world => world.store.remove([image(world)]), /image is missing/],
    everything: [({ store }) => store.objects.clear(), /no intact backup/],
  }
  for (const [what, [lose, message]] of Object.entries(losses))
    it(`reports the loss of ${what}, until a new backup makes up for it`, async () => {
      const world = await covered()
      const { store, write, logs, upkeep, archiver, requested, cover } = world
      store.objects.set(image(world), Buffer.from('x'))
      await write(20)
      assert.deepEqual([logs.gaps, await upkeep.isRestorable(archiver.run!)], [[], true])
      await lose(world)
      await write(21)
      assert.match(logs.gaps.join(), message)
      assert.deepEqual([requested(), await upkeep.isRestorable(archiver.run!)], [1, false])
      await cover()
      await write(41)
      assert.deepEqual([logs.gaps, requested()], [[], 0])
    })

  it('finds the archive intact through a doubling, from a backup of the parents or of the children', async () => {
    const { write, logs, upkeep, archiver, requested, cover } = await covered()
    logs.double()
    await write(21)
    logs.double()
    await cover()
    assert.equal(await upkeep.isRestorable(archiver.run!), true)
    await write(41)
    assert.deepEqual([logs.gaps, requested()], [[], 0])
  })

  it('warns of storage that cannot be read, without taking that for a loss', async () => {
    const { store, write, logs, requested, backup } = await covered()
    await write(20)
    store.before = (operation, name) => {
      if (operation === 'list' && name === backup) throw injected('EIO')
    }
    await write(40)
    assert.deepEqual(logs.gaps, [])
    await write(20)
    assert.match(logs.gaps.join(), /it cannot be read: .*EIO/)
    store.before = () => {}
    await write(20)
    assert.deepEqual([logs.gaps.at(-1), requested()], [undefined, 0])
  })

  it('ignores an old folder that cannot be read, and so does a restore', async () => {
    const { store, backups, upkeep, archiver, write } = await covered()
    const old = `${backupName(0)}/${manifestName}`
    store.objects.set(old, Buffer.alloc(0))
    store.before = (_, name) => (name === old ? Promise.reject(injected('EACCES')) : undefined)
    await write(3)
    const { ranges, problems } = await readArchive(backups, clusterId, {
      signal: new AbortController().signal,
    })
    assert.deepEqual([await upkeep.isRestorable(archiver.run!), ranges.length, problems.length], [true, 1, 1])
  })

  it('takes an altered head of an encrypted object for damage to that object alone', async () => {
    const store = new MemoryStore()
    const storage = new Storage(store, parseKeys(Buffer.from('ab'.repeat(32))))
    const entry = await writeNewFile(storage, 'shard', out => out.write(Buffer.alloc(100)))
    const intact = store.objects.get('shard')!
    const options = { signal: new AbortController().signal }
    for (const [from, to, message] of [
      [0, 48, /starts with zeros/],
      [0, 1, /start was altered/],
      [7, 8, /encryption format 0/],
      [8, 16, /key file has only/],
    ] as const) {
      store.objects.set('shard', Buffer.from(intact).fill(0, from, to))
      assert.match(
        (await checkShards(storage, [{ ...entry, shard: 0 } as ShardEntry], options)).get(0)!,
        message,
      )
    }
  })

  it('needs no earlier key for the times after a backup with the new one', async () => {
    const { store, write, archiver, backUp, clock } = await setUp()
    await write(20)
    const firstNew = archiver.sequence + 1
    await write(3)
    const base = backUp()
    await write(3)
    const { sequence } = archiver
    await archiver.stop()
    const backups = new Storage(store, parseKeys(Buffer.from('ab'.repeat(32))))
    const archive = archiveIn(backups, clusterId)
    await assert.rejects(survey(archive, clusterId), /it is not encrypted/)
    for (let round = firstNew; round <= sequence; round++) {
      const bytes = store.objects.get(folder + fileName(round))!
      await archive.remove([fileName(round)])
      await archive.create(fileName(round), bytes)
    }
    await writeBackup(backups, base)
    assert.equal((await survey(archive, clusterId)).problems.length, 1)
    const { ranges, problems } = await readArchive(backups, clusterId, {
      isThorough: true,
      signal: new AbortController().signal,
    })
    assert.deepEqual([ranges.length, problems], [1, []])
    assert.ok(clock.wall() - ranges[0]!.throughMs < 2_000)
    const [listing, merger] = [
      await archive.list(),
      new Merger({ storage: archive, clusterId, compresses: false }),
    ]
    await merger.merge(listing, () => true)
    const state = { run: base.run, sequence, listing, damaged: merger.damaged }
    assert.equal(await new Coverage(backups, clusterId).problem(state), null)
    await prune(archive, clusterId, [base], base.run)
    assert.ok((await archive.names()).every(name => name >= fileName(firstNew)))
  })

  for (const [load, seconds, stepMs, requestsMax] of [
    ['an idle cluster makes at most 5,000 requests a day', 6 * 3_600, 0, 5_000 / 4],
    ['a busy cluster writes about once per second', 1_200, 250, 1_220],
  ] as const)
    it(`in a bucket, ${load}`, async () => {
      const { store, clock, write, found, names, logs } = await covered(true)
      const requests: Operation[] = []
      store.before = operation => void requests.push(operation)
      await (stepMs === 0 ? clock.pass(1_000 * seconds) : write((1_000 * seconds) / stepMs, stepMs))
      const counted = requests.filter(
        operation => stepMs === 0 || operation === 'create' || operation === 'remove',
      )
      assert.ok(counted.length <= requestsMax, `${counted.length} requests`)
      assert.ok(requests.includes('remove') && names().length < 700, `${names().length} files`)
      const { problems, chains } = await found()
      assert.deepEqual([problems, logs.gaps], [[], []])
      assert.ok(
        clock.wall() - chains[0]!.throughMs < minute && clock.wall() - logs.reported!.throughMs < 5_000,
      )
    })
})

describe('the retention of backups', () => {
  async function withBackups(count: number, keep: number) {
    const [store, clock] = [new MemoryStore(), new ManualClock()]
    const storage = new Storage(store)
    const at = (days: number) => ({ run: 'ab', positions: [{ index: 1, term: 1 }], latestMs: days * day })
    const names: string[] = []
    for (let days = 1; days <= count; days++) {
      const backups = [...names, backupName(days * day)].map((name, i) => ({
        name,
        measured_ms: (days - 1 - i) * day,
        unmeasured_ms: 0,
      }))
      names.push(
        await writeBackup(storage, at(days), manifestName, clusterId, {
          number: days,
          started_ms: days * day,
          backups,
        }),
      )
    }
    await clock.pass(count * day + minute - clock.wall())
    const pruned: string[][] = []
    const remove = (failed: string[] = []) =>
      removeOldBackups(
        {
          storage,
          plan: () => ({ keep, intervalMs: day }),
          clock,
          log: silentLogger,
          onPruned: async left => void pruned.push(left.map(({ name }) => name)),
        },
        { name: names.at(-1)!, clusterId, failed: new Set(failed) },
      )
    return {
      store,
      storage,
      clock,
      names,
      pruned,
      remove,
      at,
      folders: async () => (await storage.list()).folders.toSorted(),
    }
  }

  it('deletes nothing if any read fails', async () => {
    for (let failing = 0; ; failing++) {
      const { store, pruned, remove, names, folders } = await withBackups(3, 2)
      let reads = 0
      store.before = operation => {
        if (operation !== 'remove' && reads++ === failing) throw injected('EIO')
      }
      const hasFailed = await remove().then(
        () => false,
        () => true,
      )
      store.before = () => {}
      assert.deepEqual(
        [await folders(), pruned],
        hasFailed ? [names, []] : [names.slice(1), [names.slice(1)]],
      )
      if (!hasFailed) return assert.ok(failing >= 5)
    }
  })

  it('keeps the archive for a backup with a damaged manifest, for as long as it would have kept that backup', async () => {
    for (const [count, isPruned] of [
      [2, false],
      [3, true],
    ] as const) {
      const { store, pruned, remove, names, folders } = await withBackups(count, 2)
      store.objects.set(`${names[0]}/${manifestName}`, Buffer.from('{'))
      await remove()
      assert.deepEqual([await folders(), pruned.length > 0], [names, isPruned])
    }
  })

  it('completes an interrupted deletion', async () => {
    const { store, remove, names, folders } = await withBackups(3, 2)
    store.before = (operation, name) => {
      if (operation === 'remove' && name.endsWith(manifestName)) throw injected('EIO')
    }
    await assert.rejects(remove())
    store.before = () => {}
    await remove()
    assert.deepEqual(await folders(), names.slice(1))
  })

  it('deletes an unfinished backup only if it is of this cluster and no process is writing it', async () => {
    const { store, storage, clock, remove, at } = await withBackups(3, 3)
    const [abandoned, foreign, running, failed] = await Promise.all(
      [clusterId, 'other', clusterId, clusterId].map((cluster, i) =>
        writeBackup(storage, at(i / 10), 'unfinished.json', cluster),
      ),
    )
    const { list } = MemoryStore.prototype
    store.list = async name => {
      const { objects, folders } = await list.call(store, name)
      return {
        objects: objects.map(each => ({
          ...each,
          createdMs: name === abandoned || name === foreign ? 0 : clock.wall(),
        })),
        folders,
      }
    }
    await remove([storage.pathOf(failed!)])
    assert.deepEqual(
      (await listBackups(storage, clusterId)).unfinished.map(({ name }) => name),
      [foreign, running],
    )
  })
})
