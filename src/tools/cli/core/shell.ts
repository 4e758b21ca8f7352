/**
 * Defines a subcommand and its environment. A subcommand describes itself as data. Parsing, help, the check for unknown
 * options and the usage line are all derived from that description, so they cannot disagree.
 */
import { addAbortSignal, type Readable } from 'node:stream'
import { type ErrorCode, hasCode, isError, type RemoteError } from '../../../base/errors.ts'
import { LineTooLarge, UnreadableText } from '../../../base/lib/saved-text.ts'

/** The process environment of a subcommand. Tests supply a fake one. */
export interface Shell {
  readonly stdin: Source
  readonly stdout: Output
  readonly stderr: Output
  readonly env: Readonly<Record<string, string | undefined>>
  /** The directory that contains `.env`. Defaults to the working directory. */
  readonly directory?: string
  /** Aborts with an Interrupted on Ctrl-C, on SIGTERM, or when the caller is gone. */
  readonly signal: AbortSignal
  /** Aborts, together with `signal`, only when the caller is gone, as after a hangup. No process will then see the exit status. */
  readonly abandoned?: AbortSignal
  /** Makes the process ignore SIGHUP and SIGUSR2, and treat SIGQUIT like SIGTERM. */
  readonly useNodeSignals?: () => void
  /** The command that starts this program, without a subcommand: `[node, …, main.js]`. */
  readonly program: readonly string[]
  /** The listener receives an uncaught error just before the process exits with status 1. */
  onFatal(listener: (error: unknown) => void): void
}

/** A subcommand's standard input. */
export interface Source {
  readonly isTerminal: boolean
  /** True for a file or a pipe. */
  readonly isPiped?: boolean
  /** Null if stdin is not available, because the prompt is reading it. */
  readonly stream: NodeJS.ReadableStream | null
}

/**
 * Standard input, or null. Reading fails once the subcommand is interrupted, so that the subcommand does not wait for the end of the input.
 */
export function inputOf({ stdin: { stream }, signal }: Shell): AsyncIterable<Buffer> | null {
  // The error may precede the first read, which then throws it.
  return stream && addAbortSignal(signal, stream as Readable).on('error', () => {})
}

export interface Output {
  readonly isTerminal: boolean
  readonly columns: number
  /** The terminal, for progress bars that move the cursor. Null if the output is not a terminal. */
  readonly stream: NodeJS.WriteStream | null
  /** The file descriptor, if the output has one. */
  readonly descriptor?: number
  write(data: string | Uint8Array): void
  /** Resolves when more can be written. Absent if the output has no backpressure. */
  drained?(): Promise<void>
  /** Resolves when every earlier write has been passed to the operating system or has failed. */
  flushed?(): Promise<void>
  /** Aborts with the error of the first failed write, as when the reader has exited. Later writes are discarded. */
  readonly closed?: AbortSignal
}

export interface Subcommand {
  /** `['dev', 'start']` for `roundhouse dev start`. */
  readonly path: readonly string[]
  readonly summary: string
  /** The heading under which the help lists it. Defaults to `cluster`. */
  readonly group?: SubcommandGroup
  readonly positionals?: readonly Positional[]
  readonly options?: Readonly<Record<string, OptionSpec>>
  /** Pairs of a command line, without `roundhouse`, and its explanation. */
  readonly examples?: readonly (readonly [commandLine: string, meaning: string])[]
  /** Shown after the options. */
  readonly notes?: string
  /** If true, `run` receives the option errors and reports them together with its own. */
  readonly collectsErrors?: boolean
  /** If true, its errors state whether the write may have been applied. */
  readonly isWrite?: boolean
  /**
   * Both `stop` and `fail` abort the subcommand's signal. `stop` is for unbounded output, which a reader may close at any
   * time. `fail` is for output that must be complete, and exits with status 1. See closed-output.ts.
   */
  whenOutputCloses?(input: Input): 'continue' | 'stop' | 'fail'
  /**
   * True if a signal is the subcommand's normal end, or if the subcommand throws whenever a signal leaves work undone. Any other subcommand
   * never exits with status 0 after a signal.
   */
  maySucceedAfterSignal?(input: Input): boolean
  /** Returns the exit status. */
  run(input: Input, shell: Shell): Promise<number>
}

/** The headings of the subcommand list, in display order. */
export const subcommandGroups = {
  data: 'Keys and values',
  streams: 'Streams',
  cluster: 'Cluster',
  node: 'Running nodes',
  tools: 'Tools',
} as const
export type SubcommandGroup = keyof typeof subcommandGroups

export interface Positional {
  readonly name: string
  readonly describe: string
  /** `many` takes any number of values and must come last. */
  readonly kind: 'required' | 'optional' | 'many'
  readonly choices?: readonly string[]
  /** What shell completion offers if there is no list of choices. */
  readonly offers?: 'files' | 'commands' | 'topics'
}

export interface OptionSpec {
  readonly describe: string
  readonly kind: 'text' | 'boolean' | 'list'
  readonly alias?: string
  readonly choices?: readonly string[]
  readonly fallback?: string
  /** True if the value is a path. */
  readonly isFile?: boolean
  /** The names that other tools use for this option. They are rejected with a suggestion to use this one. */
  readonly elsewhere?: readonly string[]
  /** Accepted but not listed in the help. Used for aliases. */
  readonly isHidden?: boolean
}

/** A command line that has been validated against its subcommand. */
export interface Input {
  readonly positionals: readonly string[]
  /** Values by option name: a string, a boolean, or an array for a repeated option. Undefined if not given. */
  readonly options: Readonly<Record<string, unknown>>
  /** Errors in the command line. Empty unless the subcommand sets `collectsErrors`. */
  readonly problems: readonly string[]
}

// --- Exit status ----------------------------------------------------------------------------------------------------

/** The exit statuses as the help explains them. */
export const exitCodesText =
  '0 success · 1 failure · 2 usage error · 75 temporary failure or unknown outcome (see the message) · ' +
  '78 config check found errors · 129, 130, 143 interrupted by a signal'

/** Only `config check` returns `badConfig`. An invalid command line, including invalid settings, is `usage`. */
export const exitCodes = { done: 0, failed: 1, usage: 2, tryAgain: 75, badConfig: 78 } as const

/** An invalid command line. */
export class UsageError extends Error {
  override readonly name = 'UsageError'
  readonly problems: readonly string[]

  constructor(problems: readonly string[]) {
    super(problems.join('\n'))
    this.problems = problems
  }
}

/** The subcommand was interrupted before it finished. */
export class Interrupted extends Error {
  override readonly name = 'Interrupted'
  /** 128 plus the signal number, as in Unix shells. */
  readonly exitCode: number
  /** The name of the signal, or the event that counts as that signal. */
  readonly trigger: string

  constructor(signalNumber: number, trigger = `signal ${signalNumber}`) {
    super('interrupted')
    this.trigger = trigger
    this.exitCode = 128 + signalNumber
  }
}

const sigint = 2

/** The Interrupted error of an aborted signal. */
export function interrupted({ reason }: AbortSignal): Interrupted {
  return reason instanceof Interrupted ? reason : new Interrupted(sigint)
}

/**
 * Returns 2 for an invalid request, 75 for a temporary failure or an unknown outcome, 128 plus the number of a signal,
 * and 1 for everything else.
 */
export function exitCodeOf(error: unknown): number {
  if (error instanceof Interrupted) return error.exitCode
  if (error instanceof UsageError || isError(error, 'CONFIG')) return exitCodes.usage
  if (!hasCode(error)) return exitCodes.failed
  // Its kind is `exhausted`, but a retry can never succeed.
  if (error.code === 'REPLY_TOO_LARGE') return exitCodes.failed
  return error.kind === 'unavailable' || error.kind === 'outcome_unknown' || error.kind === 'exhausted'
    ? exitCodes.tryAgain
    : exitCodes.failed
}

export interface ErrorReport {
  readonly error: {
    readonly code: ErrorCode | 'USAGE' | 'INTERRUPTED' | 'INTERNAL'
    readonly message: string
  }
  /** Only for writes: `unknown` if it may have been applied, `not_applied` if it certainly was not. */
  readonly outcome?: 'unknown' | 'not_applied'
}

export function reportOf(error: unknown, isWrite: boolean): ErrorReport {
  const message = error instanceof Error ? error.message : String(error)
  if (error instanceof UsageError) return { error: { code: 'USAGE', message } }
  if (error instanceof Interrupted) return { error: { code: 'INTERRUPTED', message } }
  const code = codeOf(error)
  if (code === null) return { error: { code: 'INTERNAL', message } }
  const report = { error: { code, message } }
  if (!isWrite) return report
  const isUnknown = 'kind' in (error as object) && (error as RemoteError).kind === 'outcome_unknown'
  return { ...report, outcome: isUnknown ? 'unknown' : 'not_applied' }
}

/** Returns null for an unexpected error. */
function codeOf(error: unknown): ErrorCode | null {
  if (hasCode(error)) return error.code
  if (error instanceof LineTooLarge) return 'TOO_LARGE'
  return error instanceof UnreadableText ? 'INVALID_ARGUMENT' : null
}
