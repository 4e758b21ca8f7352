import { type Clock, Pause } from '../base/lib/clock.ts'
import type { Logger } from '../base/lib/logger.ts'
import { type ScrubFinding, type ScrubOptions, scrubState } from './state/upkeep/state-scrub.ts'

/**
 * Finds latent corruption by slowly and repeatedly reading everything that the node has on disk.
 *
 * A round reads every replica's checkpoint in a child process. It then reads the journal's closed segments in small
 * steps on the main thread, which owns the index. Damage is reported early, so that the replica can be rebuilt while
 * the other replicas still have the data.
 *
 * After an unclean shutdown, the first round starts immediately and reads checkpoints at full speed *while* the node
 * serves. Scrubbing first would take minutes for 10 GB, and would be a cluster-wide outage after a power loss on all
 * nodes. Every read verifies its row's checksum meanwhile, so the only undetected error is "not found" for a row that a
 * corrupt page hides. LMDB never overwrites a live page, so that takes a faulty disk and not just a crash.
 */
export interface ScrubberOptions {
  /** The node's data directory. */
  readonly directory: string
  readonly clock: Clock
  readonly log: Logger
  /** The pause between rounds. With 0, a round runs only after an unclean shutdown. */
  readonly intervalMs: number
  readonly bytesPerSecond: number
  readonly isSuspect: boolean
  /** Returns the replicas whose checkpoints are scrubbed. */
  readonly replicas: () => readonly number[]
  readonly journal: ScrubbedJournal
  /** Called when a replica's rows are corrupt. */
  readonly onBrokenState: (replica: number, reason: string) => void
  /** Called when a synced entry is unreadable. */
  readonly onBrokenEntry: (replica: number, index: number, reason: string) => void
  /** Called after the child process has exited, possibly in the middle of a read. */
  readonly onReaderGone: () => void
  readonly scrub?: (options: ScrubOptions) => Promise<ScrubFinding[]>
}

/** The part of the journal that the scrubber uses. */
export interface ScrubbedJournal {
  replicas(): readonly number[]
  /**
   * Verifies about `bytesMax` of a replica's entries in closed segments, starting at `from` and bypassing the cache.
   * Returns the index to resume at (null at the end) and the first corrupt entry, if any.
   */
  check(
    replica: number,
    from: number,
    bytesMax: number,
  ): {
    readonly next: number | null
    readonly bytes: number
    readonly broken: { readonly index: number; readonly reason: string } | null
  }
}

/** The journal bytes verified per turn of the main thread. */
const chunkBytes = 128 * 1024

export class Scrubber {
  private readonly options: ScrubberOptions
  private readonly abort = new AbortController()
  private running: Promise<void> = Promise.resolve()
  private cancelTimer: () => void = () => {}
  private retryMs = retryMsMin
  private readonly pause = new Pause()
  readonly counters = { rounds: 0, statesRead: 0, entriesBroken: 0, statesBroken: 0 }
  /** Why the last round was aborted, as a clause for the status. Null if it was not. */
  failure: string | null = null

  constructor(options: ScrubberOptions) {
    this.options = options
  }

  /** Must be called after the node has opened its replicas. */
  start(): void {
    if (this.options.isSuspect) this.startRound(null)
    else this.wait()
  }

  async close(): Promise<void> {
    this.cancelTimer()
    this.abort.abort()
    this.pause.wake()
    await this.running
  }

  private get isClosed(): boolean {
    return this.abort.signal.aborted
  }

  private wait(): void {
    const { clock, intervalMs, bytesPerSecond } = this.options
    if (intervalMs === 0 || this.isClosed) return
    this.cancelTimer = clock.after(Math.min(intervalMs, timerMsMax), () => this.startRound(bytesPerSecond))
  }

  private startRound(bytesPerSecond: number | null): void {
    this.running = this.round(bytesPerSecond).then(
      () => {
        this.failure = null
        this.retryMs = retryMsMin
        this.wait()
      },
      ({ message }: Error) => {
        const { clock, log } = this.options
        log.warn('scrub aborted', { error: message })
        if (this.isClosed) return
        this.failure = `cannot check its data for corruption: ${message}`
        this.cancelTimer = clock.after(this.retryMs, () => this.startRound(bytesPerSecond))
        this.retryMs = Math.min(2 * this.retryMs, retryMsMax)
      },
    )
  }

  private async round(bytesPerSecond: number | null): Promise<void> {
    const { clock, log } = this.options
    const startedMs = clock.now()
    const states = await this.readStates(bytesPerSecond)
    const entries = await this.readJournal()
    if (this.isClosed) return
    this.counters.rounds++
    const facts = { states, journal_bytes: entries, ms: Math.round(clock.now() - startedMs) }
    log.info(bytesPerSecond === null ? 'scrub after an unclean stop' : 'scrub', facts)
  }

  private async readStates(bytesPerSecond: number | null): Promise<number> {
    const { directory, replicas, onBrokenState, onReaderGone, scrub = scrubState } = this.options
    try {
      const findings = await scrub({
        directory,
        replicas: replicas(),
        signal: this.abort.signal,
        ...(bytesPerSecond === null ? {} : { bytesPerSecond }),
        onFinding: ({ replica, failure }) => {
          this.counters.statesRead++
          if (failure === null || this.isClosed) return
          this.counters.statesBroken++
          onBrokenState(replica, `scrub: ${failure}`)
        },
      })
      return findings.length
    } finally {
      if (!this.isClosed) onReaderGone()
    }
  }

  private async readJournal(): Promise<number> {
    const { clock, journal, bytesPerSecond, onBrokenEntry } = this.options
    let total = 0
    for (const replica of journal.replicas()) {
      for (let from: number | null = 0; from !== null && !this.isClosed; ) {
        const { next, bytes, broken } = journal.check(replica, from, chunkBytes)
        if (broken !== null) {
          this.counters.entriesBroken++
          onBrokenEntry(replica, broken.index, `scrub: ${broken.reason}`)
        }
        total += bytes
        from = next
        // Yield after every step, however small, since this runs on the main thread.
        const pauseMs = Math.max(1, (bytes * 1000) / bytesPerSecond)
        await this.pause.wait(pauseMs, clock)
      }
    }
    return total
  }
}

/** The pause after a round that was aborted. It doubles each time. */
const retryMsMin = 60_000
const retryMsMax = 3_600_000
/** The longest that a timer can wait. */
const timerMsMax = 2 ** 31 - 1
