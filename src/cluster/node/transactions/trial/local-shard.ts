/** Runs the commands of a trial on this node's replica of a shard, without applying them. */

import { type Bytes, equalBytes, latin1Of } from '../../../../base/lib/bytes.ts'
import type { Operation } from '../../../../core/commands/machine/envelope.ts'
import {
  encodeReplies,
  isDraw,
  isWriting,
  PieceRunner,
} from '../../../../core/commands/transactions/piece.ts'
import { prefixes } from '../../../../core/keyspace/rows/rows.ts'
import type { Replica } from '../../../shard/replica/replica.ts'
import type { RecentWrites } from '../recent-writes.ts'
import type { Steps } from '../steps.ts'
import { trialLimits } from './limits.ts'
import type { Cost, PieceHeader, ShardRequest, Tried } from './ports.ts'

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
  /** Only in a view that outlasts entries: the replica's header of each written key, as it was before the write. */
  readonly headers: Map<string, string> | null
}

/** A lasting view creates collections at a revision this far ahead, so that they share no rows with those of the replica. */
const lastingRevisions = 2 ** 20
/** Covers the revision of any key, and the whole header of a collection that has rows. */
const comparedHeaderBytes = 160

export class LocalShard {
  readonly header: PieceHeader
  private readonly steps: Steps
  private readonly recent: RecentWrites
  /** A pass gets the replies of the previous one for as long as it repeats its commands, however the replica has changed. */
  private readonly log: Logged[] = []
  private position = 0
  private writeCount = 0
  private view: View | null = null

  constructor(header: PieceHeader, steps: Steps, recent: RecentWrites) {
    this.header = header
    this.steps = steps
    this.recent = recent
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
      const dropped = this.log.splice(this.position).filter(({ isWrite }) => isWrite).length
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

  /** `repeat` must have returned null. */
  run(replica: Replica, { command, args, keys, pair }: ShardRequest, cost: Cost | null): Tried {
    if (this.view === null || !this.isValid(this.view, replica, keys)) this.view = this.viewOf(replica)
    const call = { command: command.name, args, position: this.position++ }
    // The cost is that of the run alone, because the work of a sample depends on the replica.
    const operation = isDraw(command, this.header.level)
      ? { ...call, drawn: this.view.runner.draw(this.header, call) }
      : call
    const stepsBefore = cost?.steps ?? 0
    const bytesBefore = cost?.writtenBytes ?? 0
    const reply = this.view.runner.run(this.header, operation, cost?.rows)
    const logged = {
      operation,
      reply,
      encoded: encodeReplies([reply]),
      revisionMax: replica.revision,
      pair,
      isWrite: isWriting(command),
      steps: (cost?.steps ?? 0) - stepsBefore,
      writtenBytes: (cost?.writtenBytes ?? 0) - bytesBefore,
    }
    this.log.push(logged)
    if (logged.isWrite) this.writeCount++
    return logged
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
    const runner = PieceRunner.dry(rows, this.steps.options.commands, own, this.header.timeMs)
    if (headers !== null)
      runner.onLock = (key, isExclusive) => {
        if (isExclusive) headers.set(key, headerOf(rows, key))
      }
    for (const earlier of this.recent.missingFrom(replica))
      for (const operation of earlier.operations) runner.run(earlier, operation)
    for (const { operation, isWrite } of this.log) if (isWrite) runner.run(this.header, operation)
    return { rows, revision, runner, headers }
  }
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
