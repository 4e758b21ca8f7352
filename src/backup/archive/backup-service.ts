import { sleep } from '../../base/lib/clock.ts'
import { systemRandom } from '../../base/lib/prng.ts'
import type { Storage } from '../objects/storage.ts'
import { Archiver, type ArchiverOptions } from './archiver.ts'
import { archiveIn } from './backup-list.ts'
import { basesAmong } from './bases.ts'
import { prune } from './pruning.ts'
import { BackupSchedule, type ScheduleOptions } from './schedule.ts'
import { Upkeep } from './upkeep.ts'

export interface BackupServiceOptions extends Omit<ScheduleOptions, 'archive' | 'onPruned' | 'mayStart'> {
  readonly clusterId: string
  /** Null for scheduled backups alone. */
  readonly continuous:
    | (Pick<ArchiverOptions, 'id' | 'location' | 'source' | 'isResponsible' | 'mayTakeOver' | 'onTaken'> & {
        /** The same place as `storage`, with a thread of its own, so that the rounds do not wait for a backup or a deletion. */
        readonly storage: Storage
      })
    | null
  /** Whether the cluster has any archive. Another process may write it into this directory. */
  readonly hasArchives: () => boolean
}

const closeMsMax = 500

/** The scheduled backups in a directory, and the archive between them. A node runs it, and so does `backup --follow`. */
export class BackupService {
  private readonly options: BackupServiceOptions
  private readonly schedule: BackupSchedule
  private readonly archiver: Archiver | undefined
  private readonly upkeep: Upkeep | undefined

  constructor(options: BackupServiceOptions) {
    const { storage, clusterId, continuous, clock, log, hasArchives } = options
    this.options = options
    if (continuous !== null) {
      this.archiver = new Archiver({
        ...continuous,
        storage: archiveIn(continuous.storage, clusterId),
        compresses: true,
        clock,
        log,
        random: systemRandom,
        onRun: () => this.schedule.checkCoverage(),
        onStored: (...stored) => this.upkeep!.merger.noteStored(...stored),
      })
      const onUncovered = () => this.schedule.checkCoverage()
      this.upkeep = new Upkeep({
        storage,
        clusterId,
        archiver: this.archiver,
        clock,
        log,
        compresses: true,
        onUncovered,
      })
    }
    const { archiver } = this
    this.schedule = new BackupSchedule({
      ...options,
      // A clone must neither add its backups to those of the original, nor delete any.
      isResponsible: () => options.isResponsible() && archiver?.isContested !== true,
      mayStart: () => archiver?.isUndecided !== true,
      archive: this.upkeep,
      // The files of an archive that was turned off go with their backups too. A running one may be just between two runs.
      onPruned: async backups => {
        if (archiver === undefined ? hasArchives() : archiver.run === null) return
        await prune(archiveIn(storage, clusterId), clusterId, basesAmong(backups), archiver?.run ?? null)
      },
    })
  }

  /** Whether a backup that starts now can be rolled forward. */
  get isArchiving(): boolean {
    return (this.archiver?.run ?? null) !== null
  }

  start(): void {
    this.archiver?.start()
    this.upkeep?.start()
    this.schedule.start()
  }

  /** With a `drainMs`, it first archives all that was acknowledged before the call, and returns whether that has succeeded. */
  async close(drainMs = 0): Promise<boolean> {
    const { archiver, options } = this
    this.upkeep?.stop()
    const closing = this.schedule.close()
    const late = sleep(options.clock, drainMs || closeMsMax).then(() => false)
    const isDrained = archiver !== undefined && (await Promise.race([archiver.stop(drainMs > 0), late]))
    void archiver?.stop()
    await closing
    return isDrained
  }
}
