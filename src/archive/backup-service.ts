import { BackupSchedule, type ScheduleOptions } from '../backup/dump/schedule.ts'
import { sleep } from '../lib/clock.ts'
import { systemRandom } from '../lib/prng.ts'
import { Archiver, type ArchiverOptions } from './archiver.ts'
import { basesAmong } from './bases.ts'
import { ArchiveDirectory } from './directory.ts'
import { prune } from './ranges.ts'

export interface BackupServiceOptions extends Omit<ScheduleOptions, 'archive' | 'onPruned'> {
  readonly clusterId: string
  /** Null for scheduled backups alone. */
  readonly continuous: Pick<
    ArchiverOptions,
    'id' | 'location' | 'source' | 'isResponsible' | 'onTaken'
  > | null
}

/** The scheduled backups in a directory, and the archive between them. A node runs it, and so does `backup --follow`. */
export class BackupService {
  private readonly options: BackupServiceOptions
  private readonly schedule: BackupSchedule
  private readonly archiver: Archiver | undefined

  constructor(options: BackupServiceOptions) {
    const { directory, clusterId, continuous, clock, log } = options
    const storage = new ArchiveDirectory(directory, clusterId)
    const onRun = () => this.schedule.check()
    const archive =
      continuous === null
        ? undefined
        : new Archiver({ ...continuous, storage, clock, log, random: systemRandom, onRun })
    this.options = options
    this.archiver = archive
    this.schedule = new BackupSchedule({
      ...options,
      archive,
      // The files of an archive that was turned off go with their backups too. A running one may be just between two runs.
      onPruned: async backups => {
        if (archive?.run !== null) await prune(storage, clusterId, basesAmong(backups), archive?.run ?? null)
      },
    })
  }

  start(): void {
    this.archiver?.start()
    this.schedule.start()
  }

  /** With a `drainMs`, it first archives what the cluster has now. Returns false if the archiver had not ended by then. */
  async close(drainMs = 0): Promise<boolean> {
    const stopped = (this.archiver?.stop(drainMs > 0) ?? Promise.resolve()).then(() => true)
    const late = sleep(this.options.clock, Math.max(drainMs, closeMsMax)).then(() => false)
    return (await Promise.all([Promise.race([stopped, late]), this.schedule.close()]))[0]
  }
}

const closeMsMax = 500
