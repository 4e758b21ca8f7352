/** Runs the operations of one write: while its entry is applied, or at the leader before there is one (effects/runner.ts). */

import { isError, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { limits } from '../../keyspace/limits.ts'
import type { Overlay } from '../../keyspace/rows/overlay.ts'
import { type Command, type CommandTable, given, type Reply } from '../command.ts'
import { nestedBytes } from '../redis/nested.ts'
import { clock } from '../server/clock.ts'
import { rejectedReply } from '../server/exec.ts'
import { isLimitError } from '../server/limit-errors.ts'
import { shardScale } from '../server/scale.ts'
import { stepwise } from '../server/stepwise.ts'
import { sweep } from '../server/sweep.ts'
import { verify } from '../server/verify.ts'
import { itemBytesOf, itemCountOf } from '../shared/encoded-list.ts'
import type { EntryResult } from '../shared/entry-result.ts'
import { checkReplyElements, elementsOf } from '../shared/replies.ts'
import { localRecordsOf } from '../streams/records-reply.ts'
import type { Participant } from '../transactions/participant.ts'
import { isContention, isRejection, isWriting } from '../transactions/piece.ts'
import type { Operation } from './envelope.ts'
import { HoldGate } from './hold-gate.ts'
import { InnerCalls, Withdrawal } from './inner-calls.ts'
import type { KeyEvents } from './key-events.ts'

/**
 * `isDuplicate` means that the session had already applied this sequence: nothing changed, and the result is the
 * original. With `effects`, the result is a placeholder, because the leader already has the real one (effects/applier.ts).
 */
export type Applied = EntryResult & {
  readonly isDuplicate: boolean
  readonly isWithdrawn?: true
  readonly effects?: 'applied' | 'outdated'
}

/** Commands that replicas propose themselves. Every state machine supports them. */
const internalCommands: CommandTable = new Map(
  [sweep, clock, verify, shardScale].map(command => [command.name, command]),
)

export class OperationRunner {
  readonly inner: InnerCalls
  readonly gate = new HoldGate()
  private readonly rows: Overlay
  private readonly table: CommandTable
  private readonly events: KeyEvents
  private readonly participant: Participant

  constructor(rows: Overlay, table: CommandTable, events: KeyEvents, participant: Participant) {
    this.inner = new InnerCalls(rows, events)
    this.rows = rows
    this.table = table
    this.events = events
    this.participant = participant
  }

  commandOf(name: string): Command {
    const command = this.table.get(name) ?? internalCommands.get(name)
    if (command === undefined) throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: `command ${name}` })
    return command
  }

  /**
   * Runs the operations atomically: a rejection discards all their writes. Independent operations fail individually.
   */
  run(
    keyspace: Keyspace,
    revision: number,
    commands: readonly Command[],
    operations: readonly Operation[],
    isIndependent: boolean,
  ): Applied {
    const replies = new Array<Reply>(commands.length)
    let done = 0
    const isStepwise = isIndependent && commands.at(-1) === stepwise
    try {
      let bytes = 0
      let elements = 0
      for (let i = 0; i < commands.length; i++) {
        const command = commands[i]!
        this.gate.check(command)
        if (command.mayBeAtomic === false && (commands.length > 1 || command.access === 'read'))
          throw new RoundhouseError('INVALID_ARGUMENT', {
            what: `${command.name} in an entry`,
            accepted: 'it alone, as a call',
          })
        // Steps of transactions and background work have limits of their own, and some of them must not fail.
        const isOfClient = command.isInternal !== true || command.isRouted === true
        this.rows.limit = isOfClient ? keyspace.keys : null
        if (isStepwise && isWriting(command)) this.events.startStep(keyspace, keyspace.level)
        const reply = isIndependent
          ? this.runAlone(keyspace, command, operations[i]!.args)
          : command.run(keyspace, operations[i]!.args, this.inner)
        this.participant.checkUnlocked()
        this.events.applied(command, operations[i]!.args)
        if (isStepwise) this.events.addToStep(this.rows, keyspace.revision)
        // In a multi-operation entry, an unmet condition aborts the other operations.
        const isUnmet = reply.kind === 'success' && !reply.success && reply.integer === undefined
        if (commands.length > 1 && isUnmet && !isIndependent)
          throw new RoundhouseError('CONDITION_NOT_MET', { operation: i + 1, command: command.name })
        replies[done++] = reply
        // Each command limits its own reply. This limits their total.
        if (commands.length === 1) continue
        bytes += bytesOfReply(reply)
        elements += elementsOf(reply)
        const max = keyspace.keys.limits.replyBytesMax
        const hint = 'read outside of it'
        if (bytes > max) throw new RoundhouseError('REPLY_TOO_LARGE', { max, hint })
        if (keyspace.level >= featureLevels.largestLimits) checkReplyElements(elements, max, hint)
      }
    } catch (error) {
      this.rows.discard()
      this.events.steps = null
      if (error instanceof Withdrawal)
        return { kind: 'replies', replies: [error.reply], revision, isDuplicate: false, isWithdrawn: true }
      if (!(isRejection(error) || isContention(error)) || isOfLaterRelease(error)) throw error
      return {
        kind: 'rejected',
        error: this.participant.met ?? error,
        operation: done,
        revision,
        isDuplicate: false,
      }
    } finally {
      this.inner.budget = this.rows.limit = null
    }
    const last = this.events.steps === null ? revision : keyspace.revision
    return { kind: 'replies', replies, revision: last, isDuplicate: false }
  }

  /**
   * Runs an independent operation. If it is rejected, only its own writes are rolled back and the error becomes its
   * reply. The rejection of a guard or by a limit is rethrown.
   */
  private runAlone(keyspace: Keyspace, command: Command, args: readonly Bytes[]): Reply {
    const savepoint = this.rows.savepoint()
    const { position } = this.events
    try {
      return command.run(keyspace, args, this.inner)
    } catch (error) {
      if (!(isRejection(error) || isContention(error)) || command.isGuard === true) throw error
      if (keyspace.level >= featureLevels.limitsRejectAll && isLimitError(error)) throw error
      this.rows.rollBack(savepoint)
      this.events.discard(position)
      return rejectedReply(error)
    } finally {
      this.rows.release(savepoint)
    }
  }
}

/** False if the write will be proposed again under the same sequence, so that its session must not store this result. */
export function isFinal(applied: Applied): boolean {
  if (applied.kind !== 'rejected') return applied.isWithdrawn !== true
  return !isContention(applied.error) && applied.error.code !== 'RESTORING'
}

/** A reply with removed data is its only copy, so a session stores it in full, unless large reads came with it. */
export function storedBytesMax(operations: readonly Operation[], table: CommandTable, level: number): number {
  const isTaking = ({ command, args }: Operation) => given(table.get(command)?.takes, args) === true
  if (level < featureLevels.largeLimits || !operations.some(isTaking)) return limits.sessionReplyBytesMax
  return level < featureLevels.largestLimits ? Number.POSITIVE_INFINITY : limits.takenReplyBytesMax
}

/** A transaction's piece has an unknown command. Other replicas apply it, so this one must stop instead of rejecting it. */
function isOfLaterRelease(error: unknown): boolean {
  return isError(error, 'UNSUPPORTED_ENTRY') && error.facts.what.startsWith('command ')
}

/** Approximate size of a reply. */
export function bytesOfReply(reply: Reply): number {
  if (reply.kind === 'value') return reply.value.length
  if (reply.kind === 'nested') return nestedBytes(reply.value)
  if (reply.kind !== 'list') return 0
  const records = localRecordsOf(reply)
  if (records !== undefined) return 8 * records.length + records.bytes
  return 8 * itemCountOf(reply) + itemBytesOf(reply)
}
