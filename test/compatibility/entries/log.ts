import { type Bytes, fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { CommandTable } from '../../../src/core/commands/command.ts'
import {
  type Envelope,
  encodeEnvelope,
  type Operation,
  prepareOperation,
} from '../../../src/core/commands/machine/envelope.ts'
import { type Applied, StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { levelOf } from '../../../src/core/commands/machine/release.ts'
import { parseCall } from '../../../src/core/commands/table.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { sweepAt, toBytes } from '../../core/commands/shard.ts'

export interface LogEntry {
  readonly term: number
  readonly data: Bytes
}

type Options = Partial<Pick<Envelope, 'session' | 'isIndependent' | 'database' | 'level'>>

/** Writes a log as a leader at one feature level does. Like that leader, it omits what needs a higher level. */
export class Log {
  readonly entries: LogEntry[] = []
  readonly level: number
  readonly rows = new MemoryRows()
  nowMs = 1_700_000_000_000
  term = 1
  private readonly table: CommandTable
  private readonly machine: StateMachine
  private readonly random = new Prng(1)

  constructor(level: number, table: CommandTable) {
    this.level = level
    this.table = table
    this.machine = new StateMachine(this.rows, table)
  }

  /** Appends one entry for each command. Semicolons separate the commands. Reads are logged too, as in a transaction. */
  run(text: string, options: Options = {}): void {
    for (const operation of this.operations(text)) this.write([operation], options)
  }

  /** Appends one entry with all commands. */
  together(text: string, options: Options = {}): void {
    this.write(this.operations(text), options)
  }

  /** Appends a command whose arguments are already in the form of the log. */
  call(command: string, ...args: readonly (string | Bytes)[]): Applied | null {
    return this.write([{ command, args: args.map(toBytes) }])
  }

  /** Appends a command of the meta shard. */
  request(command: string, request: object, options: Options = {}): void {
    this.write([{ command, args: [toBytes(JSON.stringify(request))] }], options)
  }

  /** Lets time pass, and appends the sweeps that are then due. */
  wait(ms: number): void {
    this.nowMs += ms
    for (let left = 5; left > 0 && (this.machine.nextExpiry() ?? Infinity) <= this.nowMs; left--)
      this.append(encodeEnvelope(sweepAt(this.nowMs, undefined, this.level)))
  }

  operations(text: string): Operation[] {
    return text.split(';').map(line => this.operation(line.trim().split(/\s+/)))
  }

  operation([name, ...words]: readonly string[]): Operation {
    const { command, args } = parseCall(name!, words.map(fromUtf8), this.table, false, 0)
    return prepareOperation(command, args, { wallMs: this.nowMs, random: this.random, level: this.level })
  }

  write(operations: readonly Operation[], options: Options = {}): Applied | null {
    const { level, nowMs: timestampMs } = this
    if (levelOf(operations, this.table) > level) return null
    return this.append(encodeEnvelope({ timestampMs, session: null, operations, level, ...options }))
  }

  append(data: Bytes): Applied {
    this.entries.push({ term: this.term, data })
    return this.machine.apply(this.entries.length, data, this.term)
  }
}

export interface History {
  /** The levels at which it is recorded. Absent: all. */
  readonly levels?: readonly [from: number, to: number]
  readonly write: (log: Log) => void
}

/** Returns `count` words, separated by spaces. */
export const words = (count: number, of: (i: number) => string) =>
  Array.from({ length: count }, (_, i) => of(i)).join(' ')
