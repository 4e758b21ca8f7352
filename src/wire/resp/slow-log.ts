/** The latest slow commands of this node's Redis clients, for SLOWLOG and LATENCY. They are kept only in memory. */
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'

export const slowLogLimits = {
  thresholdMs: 100,
  entries: 128,
  /** The highest value of `slowlog-max-len`. */
  entriesMax: 1_024,
  /** Redis's limits for the words of an entry, including the command's name, and for the samples of LATENCY. */
  wordsMax: 32,
  wordBytesMax: 128,
  spikesMax: 160,
} as const

/** The arguments of these commands may contain passwords. */
const secretCommands: ReadonlySet<string> = new Set(['AUTH', 'HELLO', 'ACL', 'CONFIG'])
export const redacted = '(redacted)'

export interface SlowCommand {
  readonly atSeconds: number
  readonly durationUs: number
  readonly address: string
  readonly clientName: string
}

export interface SlowEntry extends SlowCommand {
  readonly id: number
  /** Copies in latin1, so that an entry does not keep its request's buffer alive. */
  readonly words: readonly string[]
}

/** The slowest command of one second. */
export interface Spike {
  readonly atSeconds: number
  durationMs: number
}

export class SlowLog {
  /** A negative threshold disables the log. */
  thresholdUs: number
  /** Oldest first. */
  entries: SlowEntry[] = []
  spikes: Spike[] = []
  /** The slowest spike since the last reset, even if it has left `spikes`. */
  slowestMs = 0
  private lengthMax: number = slowLogLimits.entries
  private nextId = 0

  constructor(thresholdMs: number = slowLogLimits.thresholdMs) {
    this.thresholdUs = thresholdMs === 0 ? -1 : thresholdMs * 1_000
  }

  get entriesMax(): number {
    return this.lengthMax
  }

  set entriesMax(count: number) {
    this.lengthMax = count
    this.entries.splice(0, this.entries.length - count)
  }

  isSlow(durationUs: number): boolean {
    return durationUs >= this.thresholdUs && this.thresholdUs >= 0
  }

  /** `name` is in upper case. */
  add(name: string, args: readonly Bytes[], command: SlowCommand): void {
    const words = [name, ...(secretCommands.has(name) ? [redacted] : truncatedArguments(args))]
    const clientName = truncated(fromLatin1(command.clientName))
    this.entries.push({ ...command, clientName, id: this.nextId++, words })
    if (this.entries.length > this.lengthMax) this.entries.shift()
    this.addSpike(command.atSeconds, Math.round(command.durationUs / 1_000))
  }

  private addSpike(atSeconds: number, durationMs: number): void {
    const last = this.spikes.at(-1)
    this.slowestMs = Math.max(this.slowestMs, durationMs)
    if (last?.atSeconds === atSeconds) last.durationMs = Math.max(last.durationMs, durationMs)
    else if (this.spikes.push({ atSeconds, durationMs }) > slowLogLimits.spikesMax) this.spikes.shift()
  }
}

function truncatedArguments(args: readonly Bytes[]): string[] {
  const max = slowLogLimits.wordsMax - 1
  if (args.length <= max) return args.map(truncated)
  return [...args.slice(0, max - 1).map(truncated), `... (${args.length - max + 1} more arguments)`]
}

function truncated(word: Bytes): string {
  const more = word.length - slowLogLimits.wordBytesMax
  return toLatin1(word.subarray(0, slowLogLimits.wordBytesMax)) + (more > 0 ? `... (${more} more bytes)` : '')
}
