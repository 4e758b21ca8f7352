/** Runs the commands of a trial on this node's replica of a shard, without applying them. */

import { type Bytes, equalBytes, latin1Of } from '../../../../base/lib/bytes.ts'
import type { Pausable } from '../../../../base/lib/pausable.ts'
import type { Reply } from '../../../../core/commands/command.ts'
import type { Operation } from '../../../../core/commands/machine/envelope.ts'
import { Outlasted } from '../../../../core/commands/scripts/supervision.ts'
import { elementsOf } from '../../../../core/commands/shared/replies.ts'
import {
  encodeReplies,
  isDraw,
  isWriting,
  type Piece,
  type PieceOperation,
  PieceRunner,
} from '../../../../core/commands/transactions/piece.ts'
import { prefixes } from '../../../../core/keyspace/rows/rows.ts'
import type { Replica } from '../../../shard/replica/replica.ts'
import type { Steps } from '../steps.ts'
import { trialLimits } from './limits.ts'
import type { Cost, PieceHeader, ShardRequest, Tried } from './ports.ts'
import type { TrialScope } from './scope.ts'

interface Logged extends Tried {
  readonly pair: Operation | null
  readonly isWrite: boolean
  readonly steps: number
  readonly writtenBytes: number
}

/** The writes so far on top of the replica. */
interface View {
  readonly rows: Replica['state']
  readonly revision: number
  readonly runner: PieceRunner
  /** Only in a *lasting* view, which stays valid as the replica applies entries: the header of each written key before the write. */
  readonly headers: Map<string, string> | null
  /** See `trialLimits.localDrawnMax`. */
  drawnCount: number
}

/** A lasting view creates collections at a revision this far ahead, so that they share no rows with those of the replica. */
const lastingRevisions = 2 ** 20
/** Covers the revision of any key, and the whole header of a collection that has rows. */
const comparedHeaderBytes = 160

export class LocalShard {
  readonly header: PieceHeader
  private readonly scope: TrialScope
  /** A pass gets the replies of the previous one for as long as it repeats its commands, however the replica has changed. */
  private readonly log: Logged[] = []
  private position = 0
  /** The sum of `weightOf` over the log. */
  private writeCount = 0
  private view: View | null = null
  /**
   * Most trials use none of the keys of the recent writes, and so need not replay them. A trial that missed a write would only have to
   * run again, because its commit validates what it has read.
   */
  private needsRecent = false

  constructor(header: PieceHeader, scope: TrialScope) {
    this.header = header
    this.scope = scope
  }

  rewind(): void {
    this.position = 0
  }

  /** Returns null unless the previous pass made the same request at this point. */
  repeat({ command, args, pair }: ShardRequest, cost: Cost | null): Tried | null {
    const logged = this.log[this.position]
    if (logged === undefined) return null
    const isPairSame = pair === null ? logged.pair === null : isSame(logged.pair, pair.command, pair.args)
    if (!isPairSame || !isSame(logged.operation, command.name, args)) {
      const dropped = this.log
        .splice(this.position)
        .reduce((sum, each) => sum + weightOf(each.isWrite, each.operation.args), 0)
      this.writeCount -= dropped
      if (dropped > 0) this.view = null
      return null
    }
    this.position++
    if (cost !== null) {
      cost.steps += logged.steps
      cost.writtenBytes += logged.writtenBytes
    }
    return logged
  }

  /** `repeat` must have returned null. Throws Outlasted if the draws are too long for the main thread, which ends this source. */
  run(replica: Replica, { command, args, keys, pair }: ShardRequest, cost: Cost | null): Tried {
    const isWrite = isWriting(command)
    this.writeCount += weightOf(isWrite, args)
    if (!this.needsRecent && this.mayNeedRecent(replica, keys)) [this.needsRecent, this.view] = [true, null]
    if (this.view === null || !this.isValid(this.view, replica, keys)) this.view = this.viewOf(replica)
    const call = { command: command.name, args, position: this.position++ }
    // The cost is that of the run alone, because the work of a sample depends on the replica.
    const operation = isDraw(command, this.header.level)
      ? { ...call, drawn: withoutPause(this.view.runner.draw(this.header, call)) }
      : call
    const stepsBefore = cost?.steps ?? 0
    const bytesBefore = cost?.writtenBytes ?? 0
    const reply = this.runIn(this.view, this.header, operation, cost)
    const logged = {
      operation,
      reply,
      encoded: encodeReplies([reply]),
      revisionMax: replica.revision,
      pair,
      isWrite,
      steps: (cost?.steps ?? 0) - stepsBefore,
      writtenBytes: (cost?.writtenBytes ?? 0) - bytesBefore,
    }
    this.log.push(logged)
    return logged
  }

  /** Whether the view must include the recent writes. A lasting view always does, because building it again would take long. */
  private mayNeedRecent({ group }: Replica, keys: ShardRequest['keys']): boolean {
    if (keys === null || this.writeCount > trialLimits.replayedWritesMax) return true
    return this.scope.recent.writesAny(group, keys, this.scope.steps.options.commands)
  }

  /** The buffered rows of a key fit only the version of the key that they were written on. */
  private isValid({ rows, revision, headers }: View, replica: Replica, keys: ShardRequest['keys']): boolean {
    if (rows !== replica.state) return false
    if (headers === null)
      return revision === replica.revision && this.writeCount <= trialLimits.replayedWritesMax
    if (revision === replica.revision) return true
    if (keys === null || replica.revision >= revision + lastingRevisions) return false
    return keys.every(key => !headers.has(key) || headers.get(key) === headerOf(rows, key))
  }

  private viewOf(replica: Replica): View {
    const { revision, state: rows } = replica
    const headers = this.writeCount > trialLimits.replayedWritesMax ? new Map<string, string>() : null
    const own = revision + (headers === null ? 1 : lastingRevisions)
    const runner = PieceRunner.dry(rows, this.scope.steps.options.commands, own, this.header.timeMs)
    if (headers !== null)
      runner.onLock = (key, isExclusive) => {
        if (isExclusive) headers.set(key, headerOf(rows, key))
      }
    const view = { rows, revision, runner, headers, drawnCount: 0 }
    for (const earlier of this.needsRecent ? this.scope.recent.missingFrom(replica) : [])
      for (const operation of earlier.operations) this.runIn(view, earlier, operation, null)
    for (const { operation, isWrite } of this.log) if (isWrite) this.runIn(view, this.header, operation, null)
    return view
  }

  private runIn(
    view: View,
    piece: Omit<Piece, 'operations'>,
    operation: PieceOperation,
    cost: Cost | null,
  ): Reply {
    if (!isDraw(this.scope.steps.options.commands.get(operation.command)!, piece.level))
      return view.runner.run(piece, operation, cost?.rows)
    const reply = withoutPause(view.runner.increments(piece, operation, cost?.rows))
    view.drawnCount += Math.max(0, elementsOf(reply) - 1)
    if (view.drawnCount > trialLimits.localDrawnMax) throw new Outlasted()
    return reply
  }
}

/** A write counts as one more for every so many arguments. */
const argumentsPerWrite = 8

function weightOf(isWrite: boolean, args: readonly Bytes[]): number {
  return isWrite ? 1 + Math.floor(args.length / argumentsPerWrite) : 0
}

/** A command of a trial cannot pause, and the replica could change if it did. Throws Outlasted. */
function withoutPause<Result>(work: Pausable<Result>): Result {
  const next = work.next()
  if (next.done !== true) throw new Outlasted()
  return next.value
}

function headerOf(rows: View['rows'], key: string): string {
  const bytes = rows.get(prefixes.header + key, true)
  return bytes === undefined ? '' : latin1Of(bytes, 0, Math.min(bytes.length, comparedHeaderBytes))
}

function isSame(operation: Operation | null, command: string, args: readonly Bytes[]): boolean {
  if (operation?.command !== command || operation.args.length !== args.length) return false
  return operation.args.every((arg, i) => equalBytes(arg, args[i]!))
}

/** Returns this node's replica of the shard if its rows can be read, however stale they are. */
export function usableReplica({ options }: Steps, shard: number, mayApply = true): Replica | null {
  const replica = options.host.readable(shard, mayApply)
  return replica === null || replica.isInstalling || replica.isPartial || !replica.isFresh ? null : replica
}
