/**
 * The dependencies between the logs of different shards. Timestamps alone do not respect them, because the leaders' clocks differ:
 * a participant's FINISH can be stamped earlier than the COMMIT that caused it.
 *
 * Each dependency points to an entry that was applied before the dependent one was proposed. They therefore form no cycle, and an
 * entry that has to be left out was really written after one whose timestamp is too late.
 */

import { isError } from '../../base/errors.ts'
import { firstWhere } from '../../base/lib/bisect.ts'
import { type Bytes, toUtf8 } from '../../base/lib/bytes.ts'
import {
  decodeEntry,
  isEffectsEntry,
  isImageEntry,
  type Operation,
} from '../../core/commands/machine/envelope.ts'
import type { StateMachine } from '../../core/commands/machine/machine.ts'
import { droppedBy, streamDrop } from '../../core/commands/streams/streams.ts'
import { commit, decide, finish, forget } from '../../core/commands/transactions/commands.ts'
import {
  decodeCommit,
  decodeDecide,
  decodeFinish,
  decodeIds,
} from '../../core/commands/transactions/messages.ts'
import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import { type IdRange, rangesOf } from '../../core/keyspace/streams/deleted-streams.ts'
import {
  deadlineOf,
  outcomeIn,
  type Participants,
  pieceSteps,
} from '../../core/keyspace/transactions/rows.ts'
import { goneOf } from '../../core/metadata/gone-streams.ts'
import type { ClusterMetadata } from '../../core/metadata/metadata.ts'
import { type PublishEntry, publish } from '../../core/metadata/staged-streams.ts'
import type { Entry } from '../../core/raft/types.ts'

export interface CausalShard {
  readonly machine: StateMachine
  readonly state: RowStore
}

/** False if no entry in these bytes has a dependency. It saves decoding them. */
export function mayDepend(entries: Bytes): boolean {
  const bytes = Buffer.from(entries.buffer, entries.byteOffset, entries.length)
  return bytes.includes('TXN.') || bytes.includes(streamDrop.name) || bytes.includes(publish.name)
}

export class Causality {
  private readonly shards: readonly CausalShard[]
  private readonly metadata: () => ClusterMetadata

  constructor(shards: readonly CausalShard[], metadata: () => ClusterMetadata) {
    this.shards = shards
    this.metadata = metadata
  }

  /** Whether the other shards have applied all that the entry depends on. */
  allows(shard: number, { kind, data }: Entry): boolean {
    if (kind !== 'normal' || data.length === 0 || isEffectsEntry(data) || isImageEntry(data)) return true
    try {
      return decodeEntry(data).every(({ operations }) =>
        operations.every(each => this.allowsStep(shard, each)),
      )
    } catch (error) {
      // The state machine rejects such a request too.
      if (isError(error, 'INVALID_ARGUMENT')) return true
      throw error
    }
  }

  private allowsStep(shard: number, { command, args }: Operation): boolean {
    switch (command) {
      case commit.name:
        return this.arePrepared(decodeCommit(args).participants)
      case decide.name:
        return this.arePrepared(decodeDecide(args).participants)
      case finish.name: {
        const { id, verdict, revision, participants } = decodeFinish(args)
        const held = this.shards[shard]!.machine.locks.holders.get(id)
        // A late one has no effect, and may name the shards from before a doubling.
        if (held === undefined) return true
        // It records the outcome, and so needs no record at the primary shard.
        if (participants !== undefined) return this.arePrepared(participants)
        if (verdict !== 'commit' || held.revision !== revision) return true
        // In a parallel commit, even a piece without writes is evidence for the others.
        if (held.writeBytes === 0 && held.step !== pieceSteps.parallel) return true
        const primary = this.shards[held.primaryShard]!
        // Past the deadline no COMMIT can follow, so the backup has had it, and has forgotten the outcome.
        // A parallel commit can get its outcome later, but keeps its primary piece until then.
        if (outcomeIn(primary.state, id) === undefined)
          return primary.machine.logClockMs > deadlineOf(id) && !primary.machine.locks.holders.has(id)
        return this.isCommitted(shard, id)
      }
      case forget.name:
        // A piece that is still prepared at the end is decided by its outcome.
        return decodeIds(args).every(id => {
          const participants =
            outcomeIn(this.shards[shard]!.state, id)?.participants ?? new Map<number, number>()
          return (
            this.arePrepared(participants) &&
            ![...participants.keys()].some(each => this.isCommitted(each, id))
          )
        })
      case streamDrop.name:
        return this.areDeleted(droppedBy(args))
      case publish.name: {
        // Otherwise a stream would appear, or replace another, without its records.
        const { revisions = [] } = JSON.parse(toUtf8(args[0]!)) as PublishEntry
        // The meta shard can be a doubling ahead of the others or behind them. A child continues its parent's revisions.
        const ratio = (this.shards.length - 1) / revisions.length
        return revisions.every(
          (revision, each) => ratio >= 1 && this.shards[each * ratio]!.machine.revision >= revision,
        )
      }
      default:
        return true
    }
  }

  /** Whether the shard holds a prepared piece of the transaction, and every shard can apply its own. */
  isCommitted(shard: number, id: string): boolean {
    const held = this.shards[shard]!.machine.locks.holders.get(id)
    if (held === undefined) return false
    const outcome = outcomeIn(this.shards[held.primaryShard]!.state, id)
    if (outcome === undefined)
      return held.step === pieceSteps.parallel && this.hasAllPieces(held.primaryShard, id)
    return (
      outcome.isCommitted &&
      outcome.participants.get(shard) === held.revision &&
      this.arePrepared(outcome.participants)
    )
  }

  /** A parallel commit may have been acknowledged before any outcome was recorded. This decides it as a cluster would. */
  private hasAllPieces(primary: number, id: string): boolean {
    const parallelPiece = (shard: number) => {
      const held = this.shards[shard]!.machine.locks.holders.get(id)
      return held?.step === pieceSteps.parallel ? held : undefined
    }
    const hasPiece = (shard: number) =>
      outcomeIn(this.shards[shard]!.state, id)?.isCommitted ?? parallelPiece(shard) !== undefined
    return parallelPiece(primary)?.shards.every(hasPiece) === true
  }

  /** A participant is listed with the revision of its PREPARE. */
  private arePrepared(participants: Participants): boolean {
    for (const [shard, revision] of participants)
      if (this.shards[shard]!.machine.revision < revision) return false
    return true
  }

  /** Otherwise a stream would be restored without the records that it had. */
  private areDeleted(dropped: readonly IdRange[]): boolean {
    const deleted = rangesOf(goneOf(this.metadata()))
    return dropped.every(([from, to]) => {
      const around = deleted[firstWhere(0, deleted.length, at => deleted[at]![1] >= to)]
      return around !== undefined && around[0] <= from
    })
  }
}
