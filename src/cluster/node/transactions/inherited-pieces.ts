/**
 * A leader proposes the FINISH of an acknowledged batch ahead of later writes (finisher.ts), but its successor does not know which
 * of the pieces that it inherits were acknowledged. It therefore defers all changes of keys until those pieces are finished. That
 * takes a few round trips, also if their coordinator has crashed (resolver.ts). Only the order of changes depends on this.
 */
import { bufferOf } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { prepare } from '../../../core/commands/transactions/commands.ts'
import type { Replica } from '../../shard/replica/replica.ts'

/** A piece that waits for another failed shard, or for the lease of a silent coordinator, must not stop this shard too. */
const deferredMsMax = 250
/** A new leader searches this much of its unapplied log for pieces, and assumes that a longer one has some. */
const searchedBytesMax = 256 * 1024

interface Succession {
  readonly term: number
  /** The inherited transactions. Null until the leader has applied the entries of earlier terms. */
  ids: readonly string[] | null
  /** Null once it is over. */
  deferred: (() => void)[] | null
}

/** A new leader may have prepared pieces in its log that it has not applied yet. */
export const isCaughtUp = (replica: Replica): boolean => replica.appliedTerm === replica.raft.term

export class InheritedPieces {
  private readonly clock: Clock
  private readonly successions = new WeakMap<Replica, Succession>()

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Called when the replica has applied entries, or its role has changed. */
  progressed(replica: Replica): void {
    const succession = this.successionOf(replica)
    if (succession?.deferred == null) return
    if (isCaughtUp(replica)) succession.ids ??= replica.locks.holders.keys()
    if (!replica.isLeader || succession.ids?.every(id => !replica.locks.holders.has(id)) === true)
      void Promise.resolve().then(() => end(succession))
  }

  isDeferring(replica: Replica): boolean {
    return this.successionOf(replica)?.deferred != null
  }

  /** Returns false if the change may proceed now. `id` is its transaction, or ''. */
  defer(replica: Replica, id: string, resume: () => void): boolean {
    const succession = this.successionOf(replica)
    if (succession?.deferred == null) return false
    const isInherited = succession.ids?.includes(id) ?? replica.locks.holders.has(id)
    if (!isInherited) succession.deferred.push(resume)
    return !isInherited
  }

  private successionOf(replica: Replica): Succession | undefined {
    const known = this.successions.get(replica)
    const { term } = replica.raft
    if (!replica.isLeader || known?.term === term) return known
    if (known !== undefined) end(known)
    // Each PREPARE of this term passes here first. A shard without pieces pays no round trip for a change of leader.
    const mayInherit = replica.locks.size > 0 || mayHaveUnappliedPiece(replica)
    const succession: Succession = { term, ids: null, deferred: mayInherit ? [] : null }
    this.successions.set(replica, succession)
    if (mayInherit) this.clock.after(deferredMsMax, () => end(succession))
    return succession
  }
}

/** A follower applies entries late, so its locks do not show all pieces. A value that contains the name only costs a round trip. */
function mayHaveUnappliedPiece(replica: Replica): boolean {
  if (isCaughtUp(replica)) return false
  const { log } = replica.raft.raft
  const entries = log.slice(replica.appliedIndex + 1, log.lastIndex() + 1, searchedBytesMax)
  if (entries?.at(-1)?.index !== log.lastIndex()) return true
  return entries.some(({ data }) => bufferOf(data).includes(prepare.name))
}

function end(succession: Succession): void {
  const { deferred } = succession
  succession.deferred = null
  for (const resume of deferred ?? []) resume()
}
