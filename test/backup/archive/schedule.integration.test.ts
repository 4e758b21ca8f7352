import assert from 'node:assert/strict'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { BackupSchedule, type ScheduleOptions } from '../../../src/backup/archive/schedule.ts'
import { directoryStorage, Storage } from '../../../src/backup/objects/storage.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { sourceOf } from '../../../src/tools/cli/backup/backup-source.ts'
import { Nodes } from '../../../src/tools/cli/core/connection.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { until } from '../../wire/grpc/harness.ts'
import { injected, MemoryStore } from '../objects/memory-store.ts'

describe('scheduled backups', () => {
  let cluster: Cluster
  let client: Client
  let directory: string
  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'roundhouse-schedule-'))
    cluster = await startCluster({ nodes: 1, shardCount: 2 })
    client = await connect(cluster.addresses)
  })
  after(async () => {
    await client?.close()
    await cluster?.stop()
    await rm(directory, { recursive: true, force: true })
  })

  it('run when due or after a restore, and report failures', async () => {
    const input = { options: { timeout: '60s' }, positionals: [], problems: [] }
    const nodes = Nodes.from(input, fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }))
    const source = await sourceOf(nodes)
    let check: (() => void) | null = null
    let wallMs = Date.now()
    let [reserveBytes, restoresEnded, isEmpty] = [0, 0, true]
    const created: Parameters<ScheduleOptions['note']>[0][] = []
    const clock = {
      now: () => performance.now(),
      wall: () => wallMs,
      after: (_: number, run: () => void) => {
        check = run
        return () => {}
      },
    }
    const schedule = () =>
      new BackupSchedule({
        storage: directoryStorage(join(directory, 'backups')),
        plan: () => ({ intervalMs: 3_600_000, keep: 2 }),
        clock,
        log: silentLogger,
        reserveBytes,
        isResponsible: () => true,
        backups: () => created.toReversed(),
        restoresEnded: () => restoresEnded,
        isEmpty: async () => isEmpty,
        source: () => source,
        report: async () => {},
        note: async backup => void created.push(backup),
      })
    const next = async (count: number) => {
      const one = schedule()
      one.start()
      check!()
      const untilMs = performance.now() + 30_000
      while (created.length < count && performance.now() < untilMs)
        await new Promise(resolve => setTimeout(resolve, 20))
      assert.equal(created.length, count)
      await one.close()
    }
    const idle = schedule()
    idle.start()
    check!()
    await idle.close()
    assert.deepEqual(await readdir(directory), [], 'a new cluster waits for its first data')
    isEmpty = false
    await client.set('a', '1')
    for (let i = 1; i <= 3; i++) {
      await next(i)
      // A restore makes the next one due at once.
      if (i === 1) restoresEnded++
      wallMs += i === 1 ? 1_000 : 3_600_000
    }
    assert.deepEqual(
      created.map(({ keys, error }) => [keys, error]),
      [
        [1, ''],
        [1, ''],
        [1, ''],
      ],
    )
    assert.equal((await readdir(join(directory, 'backups'))).length, 3)
    reserveBytes = 2 ** 60
    await next(4)
    assert.match(created[3]!.error, /bytes free, but/)
    assert.equal((await readdir(join(directory, 'backups'))).length, 3)
    nodes.close()
  })

  /** `run` waits for this many backups, and then closes the schedule. */
  async function inMemory(keep: number) {
    const nodes = new Nodes(cluster.addresses, 60_000, new AbortController().signal)
    const [source, store] = [await sourceOf(nodes), new MemoryStore()]
    const storage = new Storage(store)
    const created: Parameters<ScheduleOptions['note']>[0][] = []
    let wallMs = Date.now()
    const schedule = new BackupSchedule({
      storage,
      plan: () => ({ intervalMs: 3_600_000, keep }),
      clock: { ...systemClock, now: () => wallMs, wall: () => wallMs },
      log: silentLogger,
      reserveBytes: 0,
      isResponsible: () => true,
      backups: () => created.toReversed(),
      restoresEnded: () => 0,
      isEmpty: async () => false,
      source: () => source,
      report: async () => {},
      note: async backup => void created.push(backup),
    })
    const run = async (total: number, apartMs: number) => {
      for (let count = 1; count <= total; count++, wallMs += apartMs)
        await until('the backup has ended', () => {
          if (created.length < count) void schedule.check()
          return created.length === count
        })
      await schedule.close()
      nodes.close()
    }
    return { store, storage, created, run }
  }

  it('leave only one unfinished backup, unless another process has taken it over', async () => {
    const { store, storage, created, run } = await inMemory(2)
    store.before = (operation, name) => {
      if (operation !== 'create') return
      if (created.length === 0 && name.endsWith('unfinished.json')) store.objects.set(name, Buffer.alloc(0))
      if (name.endsWith('manifest.json')) throw injected('EIO')
    }
    await run(4, 600_000)
    assert.deepEqual(
      (await storage.list()).folders.map(name => storage.pathOf(name)),
      [created[0]!.directory, created[1]!.directory],
    )
  })

  it('count as complete if an old one cannot be deleted, and report that', async () => {
    const { store, storage, created, run } = await inMemory(1)
    store.before = (operation, name) => {
      const isOld = created.length === 1 && storage.pathOf(name).startsWith(created[0]!.directory)
      if (operation === 'remove' && isOld) throw injected('EACCES')
    }
    await run(3, 3_600_000)
    assert.deepEqual(
      created.map(({ error, retentionError }) => [error, retentionError?.includes('EACCES')]),
      [
        ['', undefined],
        ['', true],
        ['', undefined],
      ],
    )
    assert.equal((await storage.list()).folders.length, 1)
  })

  it('give each run of an archive a backup, without shortening the time that can be restored', async () => {
    const input = { options: { timeout: '60s' }, positionals: [], problems: [] }
    const nodes = Nodes.from(input, fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }))
    const reliable = await sourceOf(nodes)
    // A leader moves during the first backup, and a node restarts during its second attempt.
    const failures = [
      new RoundhouseError('NO_SUCH_TRANSFER', { id: 'x' }),
      new RoundhouseError('NO_LEADER', { shard: 1 }),
    ]
    const source: typeof reliable = {
      ...reliable,
      copy: (shard, ...rest) =>
        shard === 1 && failures.length > 0 ? Promise.reject(failures.pop()) : reliable.copy(shard, ...rest),
    }
    const path = join(directory, 'continuous')
    const created: Parameters<ScheduleOptions['note']>[0][] = []
    const covered: string[] = []
    const archive = {
      run: '',
      isRestorable: async (run: string) => covered.includes(run),
      covered: async (run: string) => covered.push(run) > 0,
    }
    let [aheadMs, isEmpty] = [0, true]
    let retained: string[] = []
    const scheduleOf = () =>
      new BackupSchedule({
        storage: directoryStorage(path),
        plan: () => ({ intervalMs: 86_400_000, keep: 2 }),
        clock: { ...systemClock, now: () => aheadMs, wall: () => Date.now() + aheadMs },
        log: silentLogger,
        reserveBytes: 0,
        isResponsible: () => true,
        backups: () => created.toReversed(),
        restoresEnded: () => 0,
        isEmpty: async () => isEmpty,
        source: () => source,
        report: async () => {},
        note: async backup => void created.push(backup),
        archive,
        onPruned: async backups => {
          retained = backups.map(({ manifest }) => manifest.archive!.run)
        },
      })
    const next = async (schedule: BackupSchedule, run: string) => {
      const count = covered.length
      archive.run = run
      aheadMs += 600_000
      await until('the run is covered', () => {
        void schedule.check()
        return covered.length > count
      })
      assert.equal(covered.at(-1), run)
    }
    const daily = scheduleOf()
    await next(daily, 'a')
    assert.deepEqual(
      [await readdir(path), created],
      [['archive'], []],
      'an empty cluster is not listed as backed up',
    )
    isEmpty = false
    for (const run of ['b', 'c', 'd']) await next(daily, run)
    assert.deepEqual(retained, ['a', 'b', 'c', 'd'])
    await next(daily, 'e')
    assert.deepEqual([retained.length, retained.includes('b'), retained.at(-1)], [4, true, 'e'])
    await daily.close()

    const restarted = scheduleOf()
    await next(restarted, 'e')
    assert.equal(created.length, 4, 'another process finds the backup of the run')
    aheadMs += 86_400_000
    await next(restarted, 'e')
    assert.deepEqual([retained.includes('b'), retained.at(-1)], [true, 'e'])
    await restarted.close()
    nodes.close()
  })
})
