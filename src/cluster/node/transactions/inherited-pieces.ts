/**
 * A leader proposes the FINISH of an acknowledged batch ahead of later writes (finisher.ts), but its successor does not know which
 * of the pieces that it inherits were acknowledged. It therefore defers all changes of keys until those pieces are finished. That
 * takes a few round trips, also if their coordinator has crashed (resolver.ts). Only the order of changes depends on this.
 */
import type { Clock } from '../../../base/lib/clock.ts'
import type { Replica } from '../../shard/replica/replica.ts'

/** A piece that waits for another failed shard, or for the lease of a silent coordinator, must not stop this shard too. */
const deferredMsMax = 250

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
  /** Only replicas that have held a piece are here. The others do not pay a round trip for each change of leader. */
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
    if (known === undefined && replica.locks.size === 0) return undefined
    const term = replica.isLeader ? replica.raft.term : 0
    if (known !== undefined && (known.term === term || term === 0)) return known
    if (known !== undefined) end(known)
    // A leader that has not held a piece before has prepared its first one itself.
    const isNew = term > 0 && (known !== undefined || !isCaughtUp(replica))
    const succession: Succession = { term, ids: null, deferred: isNew ? [] : null }
    this.successions.set(replica, succession)
    if (isNew) this.clock.after(deferredMsMax, () => end(succession))
    return succession
  }
}

function end(succession: Succession): void {
  const { deferred } = succession
  succession.deferred = null
  for (const resume of deferred ?? []) resume()
}
