/** Decides for how long a copy, a comparison or a dry run repeats work that has failed temporarily. */
import { pause } from '../../../base/lib/clock.ts'
import type { Retry } from '../source.ts'

export interface PatienceOptions {
  /** How long one piece of work is retried without any progress. */
  readonly retryMs: number
  /** While this returns true, retries have no time limit. */
  isEndless?(): boolean
  /** Returns the message of an error after which to try again, and null for any other. */
  temporary(error: unknown): string | null
  log(line: string): void
}

const pauseMs = 500
const sameLineEveryMs = 30_000

export class Patience {
  private readonly options: PatienceOptions
  private progressMs = 0
  /** Keeps an enclosing retry from starting over with the error at which an inner one has stopped. */
  private isExhausted = false
  private logged = { messages: new Set<string>(), untilMs: 0 }

  constructor(options: PatienceOptions) {
    this.options = options
  }

  /** The time limit of all work starts again with its next failure. */
  onProgress(): void {
    this.progressMs = performance.now()
  }

  retryUntil(signal: AbortSignal): Retry {
    const { retryMs, isEndless, temporary, log } = this.options
    return async work => {
      for (let failedMs = -1; ; await pause(pauseMs, signal)) {
        signal.throwIfAborted()
        try {
          return await work()
        } catch (error) {
          const [message, nowMs] = [signal.aborted ? null : temporary(error), performance.now()]
          if (message === null) throw error
          if (isEndless?.()) failedMs = -1
          else if (failedMs < this.progressMs) failedMs = nowMs
          this.isExhausted ||= failedMs >= 0 && nowMs >= failedMs + retryMs
          if (this.isExhausted) throw error
          if (nowMs > this.logged.untilMs)
            this.logged = { messages: new Set(), untilMs: nowMs + sameLineEveryMs }
          if (!this.logged.messages.has(message)) log(`retrying: ${message}`)
          this.logged.messages.add(message)
        }
      }
    }
  }
}
