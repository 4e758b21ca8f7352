/** Runs beside the writer of an archive. It merges files, and keeps checking that the latest state can be restored. */
import type { Clock } from '../../base/lib/clock.ts'
import type { Logger } from '../../base/lib/logger.ts'
import { MissingObject, type Storage } from '../objects/storage.ts'
import type { Archiver } from './archiver.ts'
import { archiveIn } from './backup-list.ts'
import { type ArchiveState, Coverage } from './coverage.ts'
import { Merger } from './merger.ts'
import { filesIn } from './names.ts'
import { paceOf } from './pace.ts'

export interface UpkeepOptions {
  /** The directory of backups. */
  readonly storage: Storage
  readonly clusterId: string
  readonly archiver: Pick<Archiver, 'run' | 'sequence' | 'noteCoverage' | 'noteLastFile'>
  readonly clock: Clock
  readonly log: Logger
  readonly compresses: boolean
  /** Called when a new backup is needed. */
  readonly onUncovered: () => void
}

/** Storage that cannot be read this many times in a row is reported, because it would fail a restore too. */
const failuresMax = 3

export class Upkeep {
  readonly merger: Merger
  private readonly options: UpkeepOptions
  private readonly archive: Storage
  private readonly coverage: Coverage
  /** The run that has had a backup, and has been found intact since. */
  private coveredRun: string | null = null
  private failures = 0
  private isMerging = false
  private isStopped = false
  private cancel = () => {}

  constructor(options: UpkeepOptions) {
    const { storage, clusterId, compresses } = options
    this.options = options
    this.archive = archiveIn(storage, clusterId)
    this.merger = new Merger({ storage: this.archive, clusterId, compresses })
    this.coverage = new Coverage(storage, clusterId)
  }

  get run(): string | null {
    return this.options.archiver.run
  }

  start(): void {
    const { clock, log, storage } = this.options
    if (this.isStopped) return
    this.cancel = clock.after(paceOf(storage).upkeepMs, () => {
      void this.pass()
        .catch(({ message }: Error) => log.warn('cannot record the state of the archive', { why: message }))
        .then(() => this.start())
    })
  }

  stop(): void {
    this.isStopped = true
    this.cancel()
  }

  /** Whether the run needs no new backup. Throws if that cannot be determined. */
  async isRestorable(run: string): Promise<boolean> {
    return (await this.problemOf(await this.stateOf(run))) === null
  }

  /** Tells the cluster that the run has a complete backup. Returns false if that run is not being extended. */
  async covered(run: string): Promise<boolean> {
    if (!(await this.options.archiver.noteCoverage(run))) return false
    this.coveredRun = run
    this.coverage.reset()
    return true
  }

  private async stateOf(run: string): Promise<ArchiveState> {
    const { sequence } = this.options.archiver
    return { run, sequence, listing: await this.archive.list(), damaged: this.merger.damaged }
  }

  /** A file that was pruned or merged since the listing is not damage. */
  private problemOf(state: ArchiveState): Promise<string | null> {
    return this.coverage.problem(state).catch(async error => {
      if (!(error instanceof MissingObject)) throw error
      return await this.coverage.problem(await this.stateOf(state.run))
    })
  }

  private async pass(): Promise<void> {
    const { archiver, log, onUncovered } = this.options
    const { run } = this
    if (run === null) return
    let why: string | null = null
    try {
      const state = await this.stateOf(run)
      archiver.noteLastFile(filesIn(state.listing).at(-1)?.last ?? 0)
      if (run === this.coveredRun) why = await this.problemOf(state)
      this.merge(state)
    } catch (error) {
      const { message } = error as Error
      log.warn('cannot check the archive', { why: message })
      // An error is not an absence, so it starts no backup.
      if (++this.failures >= failuresMax) await archiver.noteCoverage(run, `it cannot be read: ${message}`)
      return
    }
    if (why !== null) {
      log.error('the latest state cannot be restored', { location: this.archive.path, why })
      await archiver.noteCoverage(run, why)
      this.coveredRun = null
      onUncovered()
    } else if (this.failures >= failuresMax && run === this.coveredRun) await archiver.noteCoverage(run)
    this.failures = 0
  }

  /** The checks continue during a long merge. */
  private merge({ listing }: ArchiveState): void {
    const { log } = this.options
    if (this.isMerging) return
    this.isMerging = true
    void this.merger
      .merge(listing, () => !this.isStopped && this.run !== null)
      .catch(
        ({ message }: Error) =>
          this.isStopped || log.warn('cannot merge files of the archive', { why: message }),
      )
      .then(() => (this.isMerging = false))
  }
}
