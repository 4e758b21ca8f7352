/**
 * Runs the follower for `import` and `mirror`, whatever the source: it retries, shows the progress, and decides whether the copy
 * is complete. It is complete only if the destination has everything and the source has stopped changing.
 */
import { isDenied } from '../../../backup/import/denied.ts'
import { databaseOf, nameOf } from '../../../backup/import/follow/backlog.ts'
import type { Destination } from '../../../backup/import/follow/copy-keys.ts'
import { Follower, type FollowOptions, type LeftOut } from '../../../backup/import/follow/follower.ts'
import { Patience } from '../../../backup/import/follow/patience.ts'
import { selectedSource } from '../../../backup/import/selected.ts'
import type { ChangeSource, Retry } from '../../../backup/import/source.ts'
import type { Filter } from '../../../backup/restore/filter.ts'
import { databaseCount } from '../../../base/api/databases.ts'
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { hasCode } from '../../../base/errors.ts'
import { secondsLeft } from '../../../base/lib/time-left.ts'
import { secondsText } from '../../../base/lib/units.ts'
import { CallError } from '../../../client/core/call-error.ts'
import type { Nodes } from '../core/connection.ts'
import { countText, quoted } from '../core/print.ts'
import { ProgressBar, writeNote } from '../core/progress.ts'
import { shellError } from '../core/remote-error.ts'
import { exitCodeOf, exitCodes, interrupted, type Shell } from '../core/shell.ts'
import { withoutWrites } from './dry-run.ts'
import { Lag, statusText } from './import-status.ts'
import { keepHeapSmall } from './small-heap.ts'

export interface Copy extends Pick<FollowOptions, 'vanished' | 'overwrites' | 'isDryRun'> {
  readonly subcommand: 'import' | 'mirror'
  readonly source: ChangeSource
  readonly filter?: Filter
  /** The driver closes its `keys`. */
  readonly destination: Destination
  /** The driver follows the source until this signal aborts. Without the signal, the drain starts at once. */
  readonly followsUntil?: AbortSignal | undefined
  /** Present if the source names each key once, and reports no changes. The drain starts when the scan has ended. */
  readonly scan?: { readonly ended: AbortController; readonly keys: { done: number; left: number } }
  /** The source cannot change, or the drain of an earlier database has already watched it. */
  readonly isQuiet?: boolean
  /** Runs once the first copy is complete, if the operator has yet to start the drain. */
  onFollowing?(): void
}

/** What a copy or a dry run has left out. */
export interface Omissions {
  readonly leftOut: ReadonlyMap<string, LeftOut>
  readonly failures: readonly string[]
  /** Omissions that are not data, and so do not make the copy incomplete. */
  readonly notes: readonly string[]
}

export const statusEveryMs = { terminal: 250, pipe: 5_000 }
/** A drain notices a writer that pauses for less than this. */
const quietMs = 1_000
/** The longest that a drain delays the switch to wait for a slower writer. */
const quietMsMax = 30_000
/** After this many rejected calls without an accepted key, the destination is taken to reject all keys. */
const rejectionsMax = 2_000
/** The errors, besides denials, with which the destination rejects some keys and accepts others. */
const rejections: Readonly<Record<string, string>> = {
  LEVEL_TOO_LOW: "that the destination's feature level does not support",
  TOO_LARGE: 'that exceed a limit of the destination',
}
export const mayNotWrite = "that the destination's user may not write"

/**
 * The signal for all calls of a copy. If the copy follows its source, an interrupt starts the drain instead of aborting the calls, unless
 * the caller is gone.
 */
export const abortOf = (shell: Shell, follows: boolean): AbortSignal =>
  follows ? (shell.abandoned ?? new AbortController().signal) : shell.signal

/** Prints a line in place of the status line. */
export const logTo =
  ({ stderr }: Shell) =>
  (line: string) =>
    writeNote(stderr, `${stderr.isTerminal ? '\r\x1b[K' : ''}${line}`)

export class Driver {
  readonly follower: Follower
  private readonly copy: Copy
  private readonly nodes: Nodes
  private readonly shell: Shell

  /** `nodes` is the destination, with the signal of `abortOf`. */
  constructor(copy: Copy, nodes: Nodes, shell: Shell) {
    this.copy = copy
    this.nodes = nodes
    this.shell = shell
    const { source, filter, followsUntil, scan, isDryRun } = copy
    const destination = isDryRun ? withoutWrites(copy.destination) : copy.destination
    let rejected = 0
    this.follower = new Follower(filter ? selectedSource(source, filter) : source, destination, {
      ...copy,
      overwrites: copy.overwrites === true && !isDryRun,
      stop: followsUntil ?? scan?.ended.signal ?? AbortSignal.abort(),
      abort: nodes.signal,
      follows: followsUntil !== undefined,
      retryMs: nodes.timeoutMs,
      quietMs: copy.isQuiet ? 0 : quietMs,
      quietMsMax,
      temporary: (error, hasCopied) => temporaryOf(error, nodes.signal, hasCopied),
      rejection: error => {
        const [reason, { written, kept }] = [rejectionOf(error), this.follower.progress]
        return reason !== null && written + kept === 0 && ++rejected > rejectionsMax ? null : reason
      },
      log: logTo(shell),
    })
  }

  /** `position` is the one that an earlier process has reached. */
  async run(position: string | null): Promise<Omissions> {
    const { copy, follower, nodes, shell } = this
    // An abort closes the connections. A call would otherwise be retried for --timeout, and could be applied long after the copy seems to
    // have ended.
    const close = () => nodes.close()
    nodes.signal.addEventListener('abort', close)
    const display =
      copy.followsUntil === undefined && shell.stderr.isTerminal ? this.bar() : this.statusLine()
    const timer = setInterval(() => {
      keepHeapSmall()
      if (!nodes.signal.aborted) display.show()
    }, statusEveryMs.terminal)
    try {
      await follower.run(position).finally(() => {
        clearInterval(timer)
        display.stop()
        copy.destination.keys.close()
        nodes.signal.removeEventListener('abort', close)
      })
    } catch (error) {
      if (!nodes.signal.aborted) throw error
      const cause = shell.abandoned?.aborted ? 'has lost its terminal or launcher' : 'was interrupted'
      if (!copy.isDryRun)
        logTo(shell)(`the ${copy.subcommand} ${cause}, and is NOT complete; run the same command to resume`)
      throw interrupted(nodes.signal)
    }
    const { notes = [], failures = [] } = copy.source.remarks?.(copy.filter?.isAll ?? true) ?? {}
    return { leftOut: follower.leftOutByReason(), failures: [...failures, ...this.laterWrites()], notes }
  }

  private laterWrites(): string[] {
    const { lateChange, slowWriter } = this.follower
    if (lateChange !== null)
      return [
        `later writes, because the source is still changing, such as ${lateChange}; stop its writers, and run the ${this.copy.subcommand} again`,
      ]
    if (slowWriter === null) return []
    const { item, pauseMs } = slowWriter
    const what = databaseOf(item) < databaseCount ? `key ${quoted(nameOf(item))}` : item || 'the source'
    return [
      `any later writes, because ${what} has changed every ${secondsText(pauseMs / 1_000)}, and its next change is not due yet; all else is copied, so make sure that its writer has stopped`,
    ]
  }

  private statusLine() {
    const { follower, copy, shell } = this
    const { followsUntil, source } = copy
    const [lag, log] = [new Lag(), logTo(shell)]
    // A short one-time copy prints only its result.
    let shown = { phase: followsUntil ? '' : 'copying', atMs: performance.now() }
    let isFirstCopy = true
    const show = () => {
      const [nowMs, { behindMs }] = [performance.now(), follower.progress]
      const phase = !followsUntil
        ? 'copying'
        : followsUntil.aborted
          ? 'draining'
          : lag.phaseAt(nowMs, behindMs)
      if (isFirstCopy && (phase === 'following' || phase === 'lagging')) {
        isFirstCopy = false
        copy.onFollowing?.()
      }
      const status = () => statusText(phase, follower, source.records?.())
      if (phase !== shown.phase && phase === 'draining') log('copying the rest; a second signal aborts')
      // A line that wraps could not be redrawn.
      if (shell.stderr.isTerminal) shell.stderr.write(`\r\x1b[K\x1b[?7l${status()}\x1b[?7h`)
      else if (phase !== shown.phase || nowMs >= shown.atMs + statusEveryMs.pipe) log(status())
      else return
      shown = { phase, atMs: nowMs }
    }
    return { show, stop: () => shell.stderr.isTerminal && shell.stderr.write('\r\x1b[K') }
  }

  private bar() {
    const { subcommand, source, scan } = this.copy
    const bar = new ProgressBar(this.shell.stderr, subcommand, source.records ? 'records' : 'keys')
    const startedMs = performance.now()
    const show = () => {
      const { written, waiting } = source.records?.() ?? this.follower.progress
      const { done, left } = scan?.keys ?? { done: written, left: waiting }
      const seconds = (performance.now() - startedMs) / 1_000
      // Other sources name their keys as the copy proceeds, so the waiting ones are not all that remain.
      const total = done + left > 0 && (scan ?? source.records) !== undefined ? done + left : null
      const rest = total === null ? null : secondsLeft(left, done / seconds, seconds)
      const detail = `${Math.round(done / seconds)}/s${rest === null ? '' : `, ${secondsText(rest)} left`}`
      bar.show({ done, total, detail: done > 0 ? detail : `reading the source for ${secondsText(seconds)}` })
      return done
    }
    const stop = () => (show() > 0 ? bar.stop() : bar.erase())
    return { show, stop }
  }
}

/** The retries of a comparison or a dry run. They continue where they failed, so each request has its own time limit. */
export const retryOf = ({ timeoutMs: retryMs }: Nodes, signal: AbortSignal, shell: Shell): Retry =>
  new Patience({ retryMs, temporary: error => temporaryOf(error, signal), log: logTo(shell) }).retryUntil(
    signal,
  )

/** Returns the message of a temporary error, and null for any other. */
function temporaryOf(thrown: unknown, signal: AbortSignal, hasWorked = false): string | null {
  const error = shellError(thrown, signal)
  // If passwords, rules or certificates have worked before, they are probably being changed, so the error is temporary.
  const isChanging = hasWorked && hasCode(error, 'DENIED', 'UNAUTHENTICATED', 'TLS')
  return hasCode(error) && (isChanging || exitCodeOf(error) === exitCodes.tryAgain) ? error.message : null
}

/** Returns the reason to leave out a key whose copy fails with this error, or null if the key is not the cause. */
function rejectionOf(error: unknown): string | null {
  // A CallError comes from the destination. The source's errors have other types.
  if (error instanceof CallError) return isDenied(error) ? mayNotWrite : (rejections[error.code] ?? null)
  if (hasCode(error, 'REPLY_TOO_LARGE')) return 'that do not fit in one reply of the source'
  return hasCode(error, 'DAMAGED_KEY') ? 'that are damaged in the source' : null
}

export const isComplete = ({ leftOut, failures }: Omissions) => leftOut.size + failures.length === 0

export const leftOutJson = ({ leftOut }: Pick<Omissions, 'leftOut'>) =>
  Array.from(leftOut, ([why, { keys, example }]) => ({ why, keys, example: jsonOf(example) }))

/** Returns a line for each omission. */
export function omissionsText(
  { leftOut, failures = [], notes = [] }: Partial<Omissions>,
  start = 'not imported',
) {
  const keys = Array.from(
    leftOut ?? [],
    ([why, { keys, example }]) =>
      `${countText(keys, 'key')} ${why}, such as ${quoted(example.subarray(0, 100))}`,
  )
  return [...keys, ...failures, ...notes].map(text => `${start}: ${text}\n`).join('')
}
