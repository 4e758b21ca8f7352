import { sleep } from '../lib/clock.ts'
import { systemRandom } from '../lib/prng.ts'
import { Archiver, type ArchiverOptions } from './archiver.ts'
import { basesAmong } from './bases.ts'
import { ArchiveDirectory } from './directory.ts'
import { prune } from './ranges.ts'
import { BackupSchedule, type ScheduleOptions } from './schedule.ts'

export interface BackupServiceOptions extends Omit<ScheduleOptions, 'archive' | 'onPruned'> {
  readonly clusterId: string
  /** Null for scheduled backups alone. */
  readonly continuous: Pick<
    ArchiverOptions,
    'id' | 'location' | 'source' | 'isResponsible' | 'onTaken'
  > | null
  /** Whether the cluster has any archive. Another process may write it into this directory. */
  readonly hasArchives: () => boolean
}

const closeMsMax = 500
/** A node's disk counts as nearly full below two reserves. */
const reservesMin = 3

/** The scheduled backups in a directory, and the archive between them. A node runs it, and so does `backup --follow`. */
export class BackupService {
  private readonly options: BackupServiceOptions
  private readonly schedule: BackupSchedule
  private readonly archiver: Archiver | undefined

  constructor(options: BackupServiceOptions) {
    const { directory, clusterId, continuous, clock, log, reserveBytes, hasArchives } = options
    const storage = new ArchiveDirectory(directory, clusterId, reservesMin * reserveBytes)
    const onRun = () => this.schedule.runResumed()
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
        if (archive === undefined ? hasArchives() : archive.run === null) return
        await prune(storage, clusterId, basesAmong(backups), archive?.run ?? null)
      },
    })
  }

  /** Whether a backup that starts now can be rolled forward. */
  get isArchiving(): boolean {
    return (this.archiver?.run ?? null) !== null
  }

  start(): void {
    this.archiver?.start()
    this.schedule.start()
  }

  /** With a `drainMs`, it first archives all that was acknowledged before the call, and returns whether that has succeeded. */
  async close(drainMs = 0): Promise<boolean> {
    const { archiver, options } = this
    const closing = this.schedule.close()
    const late = sleep(options.clock, drainMs || closeMsMax).then(() => false)
    const isDrained = archiver !== undefined && (await Promise.race([archiver.stop(drainMs > 0), late]))
    void archiver?.stop()
    await closing
    return isDrained
  }
}
