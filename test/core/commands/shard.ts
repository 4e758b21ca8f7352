import { featureLevels, supportedLevel } from '../../../src/base/feature-levels.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { CommandTable, Reply } from '../../../src/core/commands/command.ts'
import {
  type Envelope,
  encodeEnvelope,
  type Operation,
  prepareOperation,
} from '../../../src/core/commands/machine/envelope.ts'
import type { Applied } from '../../../src/core/commands/machine/machine.ts'
import {
  clockEnvelope,
  type ReadResult,
  StateMachine,
  sweepEnvelope,
} from '../../../src/core/commands/machine/machine.ts'
import type { RedisValue } from '../../../src/core/commands/redis/value.ts'
import { commands, parseCall } from '../../../src/core/commands/table.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import type { SessionUse } from '../../../src/core/keyspace/sessions.ts'

/** The sweep of a leader at any feature level. Below level 14, it recorded level 1, and had only the arguments of its time. */
export function sweepAt(timestampMs: number, rows: number | undefined, level: number): Envelope {
  const envelope = sweepEnvelope(timestampMs, rows, level)
  if (level >= 14) return envelope
  const { command, args } = envelope.operations[0]!
  const count = [1, featureLevels.sweepsSkipLocked, featureLevels.damagedKeys].filter(
    since => level >= since,
  ).length
  return { ...envelope, level: 1, operations: [{ command, args: args.slice(0, count) }] }
}

export type Plain = null | string | boolean | number | bigint | readonly Plain[]

/**
 * Runs calls as a leader does, without Raft. It has one state machine and a manual clock, and records entries for
 * replay.
 */
export class Shard {
  readonly rows = new MemoryRows()
  readonly machine: StateMachine
  readonly entries: Bytes[] = []
  /** The feature level that its writes record. */
  level: number = supportedLevel
  nowMs = 1_700_000_000_000
  /** The database of the following calls. */
  database = 0

  constructor(table: CommandTable = commands) {
    this.machine = new StateMachine(this.rows, table)
  }

  /** Runs a call and returns its reply as plain values. Throws if the call is rejected. */
  call(name: string, ...args: (string | Bytes)[]): Plain {
    const { command } = this.parse(name, args)
    if (command.access === 'write') {
      const applied = this.applyOperations([this.operation(name, ...args)])
      if (applied.kind === 'rejected') throw applied.error
      return plain(applied.replies[0]!)
    }
    let result = this.read(name, args, this.nowMs)
    if (result.kind === 'clock-wanted') {
      this.apply(encodeEnvelope(clockEnvelope(this.nowMs)))
      result = this.read(name, args, this.nowMs)
    }
    if (result.kind === 'clock-wanted') throw new Error('the clock entry did not help')
    if (result.kind === 'rejected') throw result.error
    return plain(result.reply)
  }

  read(name: string, args: (string | Bytes)[], wallNowMs: number | null): ReadResult {
    const { command, args: parsed } = this.parse(name, args)
    return this.machine.read(command, parsed, { wallNowMs, database: this.database })
  }

  operation(name: string, ...args: (string | Bytes)[]): Operation {
    const { command, args: parsed } = this.parse(name, args)
    return prepareOperation(command, parsed, { wallMs: this.nowMs, random: new Prng(1) })
  }

  applyOperations(operations: readonly Operation[], session: SessionUse | null = null): Applied {
    const { database } = this
    const level = Math.max(this.level, database === 0 ? 1 : 4)
    return this.apply(encodeEnvelope({ timestampMs: this.nowMs, session, operations, level, database }))
  }

  private parse(name: string, args: (string | Bytes)[]) {
    return parseCall(name, args.map(toBytes), commands, false, this.database)
  }

  apply(entry: Bytes): Applied {
    this.entries.push(entry)
    return this.machine.apply(this.entries.length, entry)
  }

  sweep(rows?: number, level = this.level): number {
    const applied = this.apply(encodeEnvelope(sweepAt(this.nowMs, rows, level)))
    if (applied.kind === 'rejected') throw applied.error
    const [reply] = applied.replies
    if (reply?.kind !== 'count') throw new Error('a sweep counts rows')
    return Number(reply.count)
  }

  /** Returns all rows as strings. */
  dump(): Record<string, string> {
    const rows: Record<string, string> = {}
    for (const [key, value] of this.rows.range('', '\u00ff')) rows[key] = Buffer.from(value).toString('hex')
    return rows
  }
}

export function toBytes(text: string | Bytes): Bytes {
  return typeof text === 'string' ? fromUtf8(text) : text
}

/** Converts nil to null, a list of values to strings, and a list of keys and values to pairs. */
export function plain(reply: Reply): Plain {
  switch (reply.kind) {
    case 'nil':
      return null
    case 'value':
      return toUtf8(reply.value)
    case 'success':
      return reply.integer ?? reply.success
    case 'count':
      return reply.count
    case 'list':
      return reply.items.map(({ key, value }) => {
        const text = value === undefined ? null : toUtf8(value)
        return key === undefined ? text : [toUtf8(key), text]
      })
    case 'nested':
      return plainNested(reply.value)
  }
}

/** Every aggregate becomes a flat array of its items. */
function plainNested(value: RedisValue): Plain {
  if ('items' in value) return value.items.map(plainNested)
  if ('text' in value) return value.text
  if (value.kind === 'integer') return value.value
  return 'value' in value ? toUtf8(value.value) : null
}

/** Returns an assert.throws matcher for an error with this code. */
export function rejection(code: string): { name: string; code: string } {
  return { name: 'RoundhouseError', code }
}

/** Returns a session ID created at `createdMs` and distinguished by `tail`. */
export function sessionId(createdMs: number, tail = 1): Bytes {
  const id = new Uint8Array(16)
  for (let i = 5, ms = createdMs; i >= 0; i--, ms = Math.floor(ms / 256)) id[i] = ms % 256
  id[14] = tail >>> 8
  id[15] = tail
  return id
}
