/** Opens what a node keeps on disk, and creates the background tasks that maintain it. */

import { statSync } from 'node:fs'
import { join } from 'node:path'
import { RoundhouseError } from '../base/errors.ts'
import { systemClock } from '../base/lib/clock.ts'
import { settled } from '../base/lib/deferred.ts'
import { fileBytesMax } from '../base/lib/open-files.ts'
import { systemRandom } from '../base/lib/prng.ts'
import { FileLoader } from '../base/system/file-loader.ts'
import { isBtrfs, totalBytes } from '../base/system/free-bytes.ts'
import { threadReads } from '../base/system/page-cache.ts'
import type { Node } from '../cluster/node/node.ts'
import { DiskSpace } from '../storage/disk-space.ts'
import { Journal, type JournalOptions, type OpenedJournal } from '../storage/journal/journal.ts'
import { FileDisk } from '../storage/log/file-disk.ts'
import { Scrubber } from '../storage/scrubber.ts'
import { SpaceReclaimer } from '../storage/space-reclaimer.ts'
import { LmdbStateStore } from '../storage/state/lmdb/lmdb-state.ts'
import { examineCrash } from '../storage/state/upkeep/crash-examination.ts'
import { allocatedBytes } from '../storage/state/upkeep/state-space.ts'
import { ThreadPool } from './script-threads/pool.ts'
import type { Startup } from './startup.ts'

export type Storage = Awaited<ReturnType<typeof openStorage>>
export type Upkeep = ReturnType<typeof createUpkeep>

export async function openStorage({ settings, log, memory: { plan }, directory, opened, failures }: Startup) {
  const { path } = directory
  failures.push(() => (directory.isDeleted ? `has lost the files in ${path}, and cannot restart` : null))
  if (isBtrfs(path))
    log.warn(
      'the data directory is on btrfs: a damaged block or a full disk can crash the node, unless the directory was created with chattr +C',
      { path },
    )
  const disk = new FileDisk(path)
  const storedBytes = () => {
    const stats = statSync(join(path, 'state', 'data.mdb'), { throwIfNoEntry: false })
    return stats === undefined ? 0 : allocatedBytes(stats)
  }
  const diskBytes = totalBytes(path)
  // The disk space is measured before the components that these describe exist.
  const usage = { journalBytes: () => 0, reusableBytes: () => 0, pendingBytes: () => 0 }
  // Must precede the journal and the state, so that the reserve is released first on a full disk.
  const space = new DiskSpace({
    disk,
    clock: systemClock,
    log,
    reserveBytes: settings.diskReserveBytes,
    volumeBytes: diskBytes,
    dataBytes: () => storedBytes() + usage.journalBytes(),
    reusableBytes: () => usage.reusableBytes(),
    pendingBytes: () => usage.pendingBytes(),
    fileBytesMax,
  })
  opened.push(() => space.close())
  const loader = new FileLoader()
  loader.onFailure = error => {
    failures.push(() => 'cannot prefetch data until it is restarted')
    log.error(
      'prefetching has stopped: until a restart, the main thread waits for data that is not in memory',
      { error },
    )
  }
  const { journal, recovered, damage, torn } = await openJournal({
    disk,
    directory: 'journal',
    clock: systemClock,
    random: systemRandom,
    budgetBytes: settings.journalBudgetBytes,
    volumeBytes: diskBytes,
    cacheBytes: plan.journalCacheBytes,
    load: loader.filesIn(path),
    onNoSpace: error => space.noteNoSpace(`the journal: ${error.message}`),
  })
  opened.push(() => settled(done => journal.close(done)))
  usage.journalBytes = () => journal.usedBytes
  if (torn !== null)
    log.warn('journal: discarded a torn last frame', { path: torn.path, position: torn.position })
  for (const each of damage) log.error('journal: damaged', { ...each })
  const lost = await examineCrash(path)
  for (const { replica, failure } of lost)
    log.error('the previous process crashed while reading a replica whose state is damaged', {
      replica,
      trouble: failure,
    })
  const state = new LmdbStateStore({
    directory: path,
    lost: lost.map(({ replica }) => replica),
    keyIndexBytesMax: plan.keyIndexBytes,
    spareBytes: () => space.spareBytes,
    loader,
    log,
  })
  opened.push(() => state.close())
  const scriptThreads = new ThreadPool({
    state,
    clock: systemClock,
    log,
    timeoutMs: settings.scriptTimeoutMs,
    memoryBytesMax: plan.scriptRunsBytes,
  })
  opened.push(() => scriptThreads.close())
  return { disk, diskBytes, space, usage, loader, journal, recovered, state, scriptThreads }
}

/**
 * An I/O error in the journal aborts startup with STORAGE_FAILED. Treating it as damage could truncate the journal's
 * end and lose acknowledged writes or votes.
 */
async function openJournal(options: JournalOptions): Promise<OpenedJournal> {
  try {
    return await Journal.openInSteps(options)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code !== 'EIO') throw error
    const why = `${message}; check the disk, or replace this node`
    throw new RoundhouseError('STORAGE_FAILED', { what: 'the journal', why })
  }
}

export function createUpkeep(startup: Startup, { space, usage, journal, state }: Storage, node: Node) {
  const { settings, log, directory, opened, trust } = startup
  const { host } = node
  const reclaimer = new SpaceReclaimer({
    clock: systemClock,
    log,
    state: state.upkeep,
    journal,
    isShort: () => space.isShort,
    spareMargins: () => node.evictor.spareMargins,
    checkpointSoon: () => host.checkpointer.checkpointSoon(),
  })
  usage.reusableBytes = () => reclaimer.reusableBytes
  usage.pendingBytes = () => [...host.all()].reduce((sum, each) => sum + each.unwrittenBytes, 0)
  opened.push(() => reclaimer.close())
  const scrubber = new Scrubber({
    directory: directory.path,
    clock: systemClock,
    log,
    intervalMs: settings.scrubIntervalMs,
    bytesPerSecond: settings.scrubBytesPerSecond,
    isSuspect: !directory.wasClean,
    replicas: () => state.replicas().filter(replica => !host.replicas.quarantined.has(replica)),
    journal,
    onBrokenState: (replica, reason) => {
      state.declareLost(replica)
      host.recovery.declareLost(replica, reason)
    },
    onBrokenEntry: (replica, index, reason) => host.entryLost(replica, index, reason),
    onReaderGone: () => state.upkeep.forgetDeadReaders(),
  })
  opened.push(async () => {
    await scrubber.close()
    trust.isVerified ||= scrubber.counters.rounds > 0
  })
  startup.failures.push(
    () => reclaimer.failure,
    () => scrubber.failure,
  )
  return { reclaimer, scrubber }
}

export function storageStats(storage: Storage, { scrubber }: Upkeep): Record<string, number> {
  const { journal, scriptThreads, loader, space, diskBytes, usage } = storage
  const { frames, seals, bytesWritten, slowestSyncMs, segments, usedBytes } = journal.stats()
  return {
    journal_fsyncs: frames,
    journal_seals: seals,
    journal_bytes_written: bytesWritten,
    journal_slowest_sync_ms: slowestSyncMs,
    journal_segments: segments,
    journal_used_bytes: usedBytes,
    ...scriptThreads.stats(),
    cold_loads: loader.counters.extents,
    cold_loaded_bytes: loader.counters.bytes,
    main_thread_major_faults: threadReads().majorFaults,
    disk_free_bytes: space.freeBytes,
    disk_total_bytes: diskBytes,
    disk_reserved_bytes: space.reservedBytes,
    disk_reusable_bytes: usage.reusableBytes(),
    scrub_rounds: scrubber.counters.rounds,
    scrub_broken: scrubber.counters.statesBroken + scrubber.counters.entriesBroken,
  }
}
