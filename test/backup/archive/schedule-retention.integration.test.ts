/** The schedule with a cluster without rows, storage in memory, and clocks that the test sets. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { nextAges, surplusAmong } from '../../../src/backup/archive/ages.ts'
import { BackupSchedule, type ScheduleOptions } from '../../../src/backup/archive/schedule.ts'
import type { BackupSource } from '../../../src/backup/dump/backup.ts'
import { manifestName, readManifest } from '../../../src/backup/format/manifest.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { injected, MemoryStore } from '../objects/memory-store.ts'

const [minute, hour, day] = [60_000, 3_600_000, 86_400_000]

class World {
  readonly store = new MemoryStore()
  readonly records: Parameters<ScheduleOptions['note']>[0][] = []
  readonly copied: number[] = []
  /** The true start of each complete backup, by its folder. */
  readonly startsMs = new Map<string, number>()
  trueMs = 0
  wallAheadMs = Date.UTC(2030, 0)
  restoresEnded = 0
  private run = 1
  private coveredRun = ''
  private schedule!: BackupSchedule
  private readonly keep: number
  private readonly shardCount: number

  constructor(keep: number, shardCount = 0) {
    this.keep = keep
    this.shardCount = shardCount
    this.restart()
  }

  restart(): void {
    const [world, bootMs] = [this, this.trueMs]
    const source: BackupSource = {
      clusterId: 'cluster',
      shardCount: async () => this.shardCount,
      takeBarrier: () => assert.fail(),
      read: () => assert.fail(),
      copy: async shard => ({ node: 'n1', id: 'copy', index: this.copied.push(shard), term: 1, parts: [] }),
      revisionOf: async () => 0,
      drop: async () => {},
      streams: async () => [],
      featureLevel: async () => 8,
    }
    this.schedule = new BackupSchedule({
      storage: new Storage(this.store),
      plan: () => ({ keep: this.keep, intervalMs: day }),
      clock: {
        now: () => this.trueMs - bootMs,
        wall: () => this.trueMs + this.wallAheadMs,
        after: () => () => {},
      },
      log: silentLogger,
      reserveBytes: 0,
      isResponsible: () => true,
      backups: () => this.records.toReversed(),
      restoresEnded: () => this.restoresEnded,
      isEmpty: async () => false,
      source: () => source,
      report: async () => {},
      note: async record => void this.records.push(record),
      archive: {
        get run() {
          return String(world.run)
        },
        isRestorable: async run => run === this.coveredRun,
        covered: async run => {
          this.coveredRun = run
          return true
        },
      },
    })
  }

  async isExtra(folder: string): Promise<boolean> {
    const manifest = await readManifest(new Storage(this.store.copy()).within(folder))
    return manifest!.ages!.backups.at(-1)!.extra_ms !== undefined
  }

  gap(): void {
    this.run++
  }

  /** Lets the time pass, and then takes a backup if one is needed. Returns the complete backups. */
  async pass(ms: number): Promise<string[]> {
    this.trueMs += ms
    await this.schedule.check()
    const folders = this.store.names.flatMap(name =>
      name.endsWith(manifestName) ? [name.split('/')[0]!] : [],
    )
    for (const folder of folders) if (!this.startsMs.has(folder)) this.startsMs.set(folder, this.trueMs)
    return folders
  }
}

describe('the retention of scheduled backups', () => {
  it('keeps exactly their number while all goes well, also after an outage', async () => {
    const world = new World(3)
    for (const [i, days] of [1, 1, 1, 1, 1, 30, 1].entries())
      assert.equal((await world.pass(days * day)).length, Math.min(3, i + 1))
  })

  it('keeps every backup from before a series of gaps, including an extra one', async () => {
    const world = new World(7)
    for (let i = 0; i < 7; i++) await world.pass(day)
    world.gap()
    const before = await world.pass(hour)
    await world.pass(hour)
    for (let i = 0; i < 40; i++) {
      world.gap()
      const now = await world.pass(10 * minute)
      assert.deepEqual(now.slice(0, 8), before)
      assert.ok(now.length <= 15)
    }
  })

  it('continues after the clock has stepped back, and later deletes the backups from the future', async () => {
    const world = new World(2)
    const [first] = await world.pass(day)
    world.wallAheadMs -= 365 * day
    assert.equal((await world.pass(minute)).length, 2)
    for (let i = 0; i < 2; i++) await world.pass(day)
    assert.ok(!(await world.pass(0)).includes(first!))
  })

  it('deletes backups even if no process takes two', async () => {
    const world = new World(2)
    for (let i = 1; i <= 8; i++) {
      world.restart()
      assert.equal((await world.pass(day)).length, Math.min(i, 4))
    }
  })

  it('gives the backups of release 0.8.0 their time, however many there are', () => {
    const plan = { keep: 2, intervalMs: day }
    const old = [0, 24, 48, 49, 50, 51, 52].map(hours => ({ name: `at ${hours}`, startedMs: hours * hour }))
    const starting = { name: 'new', startedMs: 53 * hour, isEmpty: false, measuredSince: () => null }
    assert.deepEqual(surplusAmong(nextAges(plan, old, [], starting).backups, plan), ['at 0'])
  })

  it('deletes none before its time after any sequence of gaps, failures, restores, restarts and clock steps', async () => {
    const event = fc.record({
      afterMs: fc.constantFrom(minute, 10 * minute, 10 * minute, 5 * hour, day, day, 9 * day),
      hasGap: fc.boolean(),
      stepMs: fc.constantFrom(0, 0, 0, 0, hour, -hour, 2 * day, -2 * day, 400 * day, -400 * day),
      other: fc.constantFrom('none', 'none', 'none', 'restart', 'restore', 'failure'),
      failing: fc.nat(40),
    })
    let deletions = 0
    const property = fc.asyncProperty(
      fc.integer({ min: 1, max: 3 }),
      fc.array(event, { minLength: 15, maxLength: 25 }),
      async (keep, events) => {
        const world = new World(keep)
        const extras = new Set<string>()
        let [present, restarts] = [[] as string[], 0]
        for (const { afterMs, hasGap, stepMs, other, failing } of events) {
          if (hasGap) world.gap()
          if (other === 'restore') world.restoresEnded++
          // Nothing can detect a step between two processes, so the promise holds for `keep` of those.
          if (other === 'restart' && restarts++ < keep) world.restart()
          world.wallAheadMs += stepMs
          let calls = 0
          world.store.before = () => {
            if (other === 'failure' && calls++ === failing) throw injected('EIO')
          }
          const now = await world.pass(afterMs)
          const ageOf = (name: string) => world.trueMs - world.startsMs.get(name)!
          const added = now.find(name => !present.includes(name))
          if (added !== undefined && (await world.isExtra(added))) {
            extras.add(added)
            // A wall clock that has stepped back can hide the time between two processes.
            const follows = present.some(name => !extras.has(name) && ageOf(name) < day)
            assert.ok(
              follows || restarts > 0 || world.records.some(({ error }) => error),
              `${added} is not an extra`,
            )
          }
          for (const name of present.filter(each => !now.includes(each))) {
            deletions++
            const isThinned = extras.has(name) && now.filter(each => extras.has(each)).length >= keep
            assert.ok(ageOf(name) >= keep * day || isThinned, `${name} was deleted early`)
            world.startsMs.delete(name)
            extras.delete(name)
          }
          assert.ok(now.length >= Math.min(keep, present.length) && now.length <= 4 * keep + 2)
          present = now
        }
      },
    )
    await fc.assert(property, { seed: 1, numRuns: 30, endOnFailure: true })
    assert.ok(deletions > 50, `${deletions} deletions`)
  })
})

describe('a scheduled backup that the storage has interrupted', () => {
  async function interrupted() {
    const world = new World(2, 8)
    world.store.before = (operation, name) => {
      if (operation === 'create' && name.endsWith(manifestName)) throw injected('SlowDown')
    }
    assert.deepEqual(await world.pass(0), [])
    world.store.before = () => {}
    world.copied.length = 0
    const folders = () => new Set(world.store.names.map(name => name.split('/')[0])).size
    return { world, folders }
  }

  it('keeps its finished shards', async () => {
    const { world, folders } = await interrupted()
    await world.pass(10 * minute)
    assert.deepEqual([world.copied, folders(), world.records.at(-1)!.error], [[metaGroup], 1, ''])
  })

  it('starts over after a gap, a restore or an hour', async () => {
    for (const change of [
      (world: World) => world.gap(),
      (world: World) => world.restoresEnded++,
      (world: World) => (world.trueMs += hour),
    ]) {
      const { world, folders } = await interrupted()
      change(world)
      await world.pass(10 * minute)
      assert.deepEqual([world.copied.length, folders()], [9, 1])
    }
  })
})
