/** Runs a read on the main thread for as long as that is allowed. One that outlasts it starts again in a thread (long-reads.ts). */

import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { Logger } from '../../../base/lib/logger.ts'
import { type Command, mayBeLarge } from '../../../core/commands/command.ts'
import { keys } from '../../../core/commands/keys/match-keys.ts'
import type { ReadOptions, ReadResult, StateMachine } from '../../../core/commands/machine/machine.ts'
import {
  Outlasted,
  ReadMeter,
  SupervisedRows,
  type Supervisor,
  shortRun,
  unsupervisedRows,
} from '../../../core/commands/scripts/supervision.ts'
import { readPiece } from '../../../core/commands/transactions/commands.ts'
import { hasFlag } from '../../../core/commands/transactions/messages.ts'
import { scaleFor } from '../../../core/keyspace/scale.ts'
import { runShort } from '../jobs/short-runs.ts'
import { readBriefly } from '../writes/brief-steps.ts'

export type ShortResult = ReadResult | typeof outlasted

export const outlasted = { kind: 'outlasted' } as const

export interface ShortReadsOptions {
  readonly machine: StateMachine
  readonly clock: Clock
  readonly log: Logger
  /** The cluster's number of shards, if this node knows it. */
  readonly shardCount?: (() => number | null) | undefined
}

/**
 * Whether a thread can serve the read, which must need nothing but rows. The other reads have bounded pages: scans of a shard, geo
 * queries, records and groups.
 */
export function mayMoveToThread(command: Command, args: readonly Bytes[]): boolean {
  if (command.redis !== undefined && command.plan === undefined) return true
  return command === readPiece || (command === keys && args.length === 1) || mayBeLarge(command, args)
}

/**
 * KEYS reads many shards at once, and the other reads of each would wait for all those short runs. A shard's part therefore ends after
 * about 250 rows, which is one check. With fewer than 64 shards it gets as many times more, so that the same data needs no thread.
 */
function partOfKeys({ clock, shardCount }: ShortReadsOptions): Supervisor {
  const count = shardCount?.() ?? null
  const run = shortRun(() => clock.now())
  let checksLeft = count === null ? 1 : scaleFor(count)
  return {
    check(steps) {
      if (--checksLeft === 0) throw new Outlasted()
      run.check(steps)
    },
    reserve() {},
  }
}

const lightArgumentBytes = 256

/** False for a page, a script, and the piece of a call with many keys. */
export function isLightRead(command: Command, args: readonly Bytes[]): boolean {
  let bytes = 0
  for (let i = 0; i < args.length && bytes < lightArgumentBytes; i++) bytes += args[i]!.length + 1
  return (
    bytes < lightArgumentBytes &&
    !mayBeLarge(command, args) &&
    command !== keys &&
    mayMoveToThread(command, args)
  )
}

export class ShortReads {
  private readonly group: number
  private readonly options: ShortReadsOptions
  private readonly meter: ReadMeter

  constructor(group: number, options: ShortReadsOptions) {
    this.group = group
    this.options = options
    this.meter = new ReadMeter(() => options.clock.now())
  }

  /** Sets `meter` or `supervisor` in `given`. */
  run(command: Command, args: readonly Bytes[], given: Mutable<ReadOptions>): ShortResult {
    const { machine } = this.options
    if (command === readPiece && hasFlag(args, 'isOfBatch')) return readBriefly(machine, command, args, given)
    if (mayBeLarge(command, args)) return this.supervise(command, args, given)
    if (!mayMoveToThread(command, args)) given.meter = unsupervisedRows
    else given.meter = command === keys ? new SupervisedRows(partOfKeys(this.options)) : this.meter.restart()
    try {
      return machine.read(command, args, given)
    } catch (error) {
      if (error instanceof Outlasted) return outlasted
      throw error
    }
  }

  /** Separate from `run`, where the closure would cost every read an allocation. */
  private supervise(command: Command, args: readonly Bytes[], given: Mutable<ReadOptions>): ShortResult {
    const { machine } = this.options
    const outcome = runShort(this.options, this.group, supervisor => {
      given.supervisor = supervisor
      return machine.read(command, args, given)
    })
    if (outcome instanceof Error) return { kind: 'rejected', error: outcome, revision: machine.revision }
    return outcome ?? outlasted
  }
}

type Mutable<Options> = { -readonly [Key in keyof Options]: Options[Key] }
