/** Writers of an archive in memory, on a manual clock. */
import { Archiver } from '../../../src/backup/archive/archiver.ts'
import { archiveIn } from '../../../src/backup/archive/backup-list.ts'
import { type Block, encodeBlock, encodeHeader, type Header } from '../../../src/backup/archive/format.ts'
import { itemWriter } from '../../../src/backup/archive/items.ts'
import { Merger, mergeLimits } from '../../../src/backup/archive/merger.ts'
import type { Base } from '../../../src/backup/archive/ranges.ts'
import { survey } from '../../../src/backup/archive/survey.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import type { Bytes } from '../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { ManualClock } from '../../support/manual-clock.ts'
import { MemoryStore } from '../objects/memory-store.ts'
import { clusterId, FakeLogs } from './fake-logs.ts'

export async function fileOf(items: readonly Bytes[], compresses = false): Promise<Buffer> {
  const frames: Bytes[] = []
  const append = itemWriter(async frame => void frames.push(frame), compresses)
  for (const item of items) await append(item)
  return Buffer.concat(frames)
}

export const fileWith = (header: Header, ...blocks: readonly Block[]) =>
  fileOf([encodeHeader(header), ...blocks.map(encodeBlock)])

export const folder = `archive/${clusterId}/`

export async function setUp({
  isRemote = false,
  countMax = 10,
  prepare = async (_: MemoryStore, __: FakeLogs) => {},
} = {}) {
  const [clock, store, random] = [new ManualClock(), new MemoryStore(isRemote), new Prng(1)]
  const backups = new Storage(store)
  const storage = archiveIn(backups, clusterId)
  await clock.pass(1_000)
  const logs = new FakeLogs(clock)
  await prepare(store, logs)
  const taken: Error[] = []
  const merger = new Merger({ storage, clusterId, compresses: false, limits: { ...mergeLimits, countMax } })
  const observer: Pick<Merger, 'noteStored'> = { noteStored: (...stored) => merger.noteStored(...stored) }
  const startArchiver = (source = logs, mayTakeOver = false) => {
    const archiver: Archiver = new Archiver({
      id: 'a',
      location: 'here',
      storage,
      compresses: false,
      source,
      clock,
      random,
      log: silentLogger,
      isResponsible: () => true,
      mayTakeOver,
      onRun: () => {},
      onStored: (...stored) => observer.noteStored(...stored),
      onTaken: error => {
        taken.push(error)
        void archiver.stop()
      },
    })
    archiver.start()
    return archiver
  }
  const archiver = startArchiver()
  /** Writes one entry to shard 0 per step. */
  const write = async (steps: number, stepMs = 1_000, to = [logs]) => {
    for (let step = 0; step < steps; step++) {
      for (const each of to) each.write(0)
      await clock.pass(stepMs)
    }
  }
  const backUp = (of = archiver): Base => ({
    run: of.run!,
    positions: logs.last.map(index => ({ index, term: 1 })),
    latestMs: clock.wall(),
  })
  const found = (isThorough = true, bases: readonly Base[] = []) =>
    survey(storage, clusterId, { isThorough, bases })
  const merge = async () => merger.merge(await storage.list(), () => true)
  const names = () =>
    store.names.flatMap(name => (name.startsWith(folder) ? [name.slice(folder.length)] : []))
  await clock.pass(100)
  return {
    clock,
    store,
    backups,
    storage,
    logs,
    archiver,
    startArchiver,
    observer,
    merger,
    taken,
    write,
    backUp,
    found,
    merge,
    names,
  }
}
