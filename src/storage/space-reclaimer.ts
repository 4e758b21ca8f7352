/**
 * Decides when the space of deleted data is returned to the file system: the free pages of the state file (state-space.ts),
 * its mostly empty pages (state-repack.ts), and the journal that was retained for a much larger data set. It keeps nothing on
 * disk, so a restart simply measures again.
 */
import { isError } from '../base/errors.ts'
import { type Clock, Pause } from '../base/lib/clock.ts'
import type { Logger } from '../base/lib/logger.ts'
import type { PunchResult, StateUsage } from './state/upkeep/state-space.ts'

export interface ReclaimedState {
  measure(): Promise<StateUsage>
  /** One step of a pass over the state file. A pass starts at page 0. */
  punch(fromPage: number): Promise<PunchResult>
  /** One step of repacking. Returns whether another one should follow. */
  repack(): Promise<boolean>
}

export interface SpaceReclaimerOptions {
  readonly clock: Clock
  readonly log: Logger
  readonly state: ReclaimedState
  /** See `Journal.shrink`. */
  readonly journal: { shrink(budgetBytes: number, isForced: boolean): boolean }
  /** Whether the file system is nearly full, not counting reusable pages. */
  readonly isShort: () => boolean
  /** See `Evictor.spareMargins`. */
  readonly spareMargins?: () => number
  /** Called at every check while space is short: a deletion frees no page until it is checkpointed. */
  readonly checkpointSoon: () => void
}

const checkIntervalMs = 2_000
const urgentIntervalMs = 400
/** Checkpoints get the write lock between two steps. */
const stepPauseMs = 25
/** Repacking is interrupted after this long for the next check. */
const repackMsMax = 6_000
/** Checkpoints constantly free and reuse pages. This much, plus a share of the data, is left to them. */
const slackBytes = 32 * 1024 * 1024
const slackShare = 1 / 16
const slackBytesWhenShort = 4 * 1024 * 1024
/** The longest delay after passes that returned little, for example because a reader held an old snapshot. */
const retryMsMax = 120_000
/** The journal gets its configured budget back after this long, even if it could not shrink. */
const journalShrinkMsMax = 120_000

export class SpaceReclaimer {
  private readonly options: SpaceReclaimerOptions
  private usage: StateUsage = { usedBytes: 0, reusableBytes: 0 }
  /** The most data that the state held since the journal last shrank. */
  private peakBytes = 0
  private shrinkJournalUntilMs: number | null = null
  /** Reusable bytes that the last pass could not return. */
  private leftBytes = 0
  private retryMs = checkIntervalMs
  private retryAtMs = 0
  private canPunch = true
  private lastError: string | null = null
  /** Why free space is not being returned, as a clause for the status. The state of the disk covers a lack of space. */
  failure: string | null = null
  private isClosed = false
  private readonly rest = new Pause()
  private running: Promise<void> = Promise.resolve()

  constructor(options: SpaceReclaimerOptions) {
    this.options = options
  }

  /** As of the last check. */
  get reusableBytes(): number {
    return this.usage.reusableBytes
  }

  private get spareMargins(): number {
    return this.options.spareMargins?.() ?? Number.POSITIVE_INFINITY
  }

  /** A cache is about to give way. No key should be evicted for space that can be returned instead. */
  private get isUrgent(): boolean {
    return this.spareMargins < 2
  }

  start(): void {
    this.running = this.run()
  }

  /** Waits for the current step only. */
  async close(): Promise<void> {
    this.isClosed = true
    this.rest.wake()
    await this.running
  }

  private async run(): Promise<void> {
    while (!this.isClosed) {
      try {
        await this.check()
        await this.repack()
      } catch (error) {
        const { message } = error as Error
        if (message !== this.lastError)
          this.options.log.warn('cannot return free space to the file system; will retry', { error: message })
        this.lastError = message
        if (!isError(error, 'NO_SPACE'))
          this.failure = `cannot return free space to the file system: ${message}`
      }
      await this.pause(this.isUrgent ? urgentIntervalMs : checkIntervalMs)
    }
  }

  private async check(): Promise<void> {
    const { clock, state, checkpointSoon } = this.options
    const isShort = () => this.options.isShort() || this.isUrgent
    if (isShort()) checkpointSoon()
    this.usage = await state.measure()
    if (this.isClosed) return
    const { usedBytes, reusableBytes } = this.usage
    const worthBytes = isShort() ? slackBytesWhenShort : slackBytes + usedBytes * slackShare
    this.shrinkJournal(worthBytes)
    this.leftBytes = Math.min(this.leftBytes, reusableBytes)
    if (!this.canPunch || reusableBytes < worthBytes) {
      this.failure = null
      return
    }
    if (reusableBytes < this.leftBytes + worthBytes && clock.now() < this.retryAtMs) return
    try {
      await this.pass()
    } finally {
      this.leftBytes = this.usage.reusableBytes
      const isProductive = reusableBytes - this.leftBytes >= worthBytes / 2
      this.retryMs = isProductive ? checkIntervalMs : Math.min(2 * this.retryMs, retryMsMax)
      this.retryAtMs = clock.now() + this.retryMs
    }
  }

  private async pass(): Promise<void> {
    const { state, log } = this.options
    const beforeBytes = this.usage.reusableBytes
    let result = await state.punch(0)
    while (result.kind === 'more') {
      await this.pause(stepPauseMs)
      if (this.isClosed) return
      // Pages that became holes are free space of the file system now, and must not be counted twice.
      this.usage = await state.measure()
      result = await state.punch(result.nextPage)
    }
    if (result.kind === 'unsupported') {
      this.canPunch = false
      log.warn('the file system cannot punch holes: the state file reuses its free pages but will not shrink')
      return
    }
    this.usage = await state.measure()
    this.lastError = this.failure = null
    const bytes = beforeBytes - this.usage.reusableBytes
    if (bytes > 0) log.info('returned free space to the file system', { bytes, used: this.usage.usedBytes })
  }

  private async repack(): Promise<void> {
    const { clock, state } = this.options
    const untilMs = clock.now() + (this.isUrgent ? urgentIntervalMs : repackMsMax)
    while (!this.isClosed && clock.now() < untilMs && (await state.repack())) await this.pause(stepPauseMs)
  }

  /**
   * Once half of the data is gone, the journal is cut to the size of the rest: a snapshot is then the cheaper way to catch up.
   * While space is short, it is cut as far as possible, or the entries of deletions would let it grow into the reserve.
   */
  private shrinkJournal(worthBytes: number): void {
    const { clock, journal, isShort } = this.options
    const { usedBytes } = this.usage
    if (this.isUrgent && !isShort()) {
      // A gap in an archive is worse than evictions, so its entries stay until the disk is about to be nearly full anyway.
      journal.shrink(0, this.spareMargins < 1 / 4)
      this.shrinkJournalUntilMs = clock.now()
      return
    }
    this.peakBytes = Math.max(this.peakBytes, usedBytes)
    if (isShort() || this.peakBytes - usedBytes >= Math.max(usedBytes, worthBytes)) {
      this.peakBytes = usedBytes
      this.shrinkJournalUntilMs = clock.now() + journalShrinkMsMax
    }
    if (this.shrinkJournalUntilMs === null) return
    const budgetBytes = clock.now() < this.shrinkJournalUntilMs ? usedBytes : Number.POSITIVE_INFINITY
    if (journal.shrink(isShort() ? 0 : budgetBytes, true)) this.shrinkJournalUntilMs = null
  }

  private pause(ms: number): Promise<void> {
    if (this.isClosed) return Promise.resolve()
    return this.rest.wait(ms, this.options.clock)
  }
}
