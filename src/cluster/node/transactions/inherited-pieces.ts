/**
 * A leader proposes the FINISH of an acknowledged batch ahead of later writes (finisher.ts), but its successor does not know which
 * of the pieces that it inherits were acknowledged. It therefore finishes those pieces first, and defers all other changes of keys. That
 * takes a few round trips, also if their coordinator has crashed (resolver.ts). Only the order of changes depends on this.
 *
 * The pieces are finished in the order of their PREPAREs: a batch that was acknowledged before another was sent was also prepared first.
 */
import { bufferOf } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { prepare } from '../../../core/commands/transactions/commands.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component } from '../part.ts'

/** A piece that waits for another failed shard, or for the lease of a silent coordinator, must not stop this shard too. */
const deferredMsMax = 250
/** A new leader searches this much of its unapplied log for pieces, and assumes that a longer one has some. */
const searchedBytesMax = 256 * 1024

interface Succession {
  readonly term: number
  /** The inherited transactions that are still to be finished, in order. Null until the leader has applied the entries of earlier terms. */
  ids: string[] | null
  /** In order of arrival. Null once the succession is over. */
  deferred: Deferred[] | null
}

interface Deferred {
  /** The change's transaction, or ''. */
  readonly id: string
  readonly resume: () => void
}

/** A new leader may have prepared pieces in its log that it has not applied yet. */
export const isCaughtUp = (replica: Replica): boolean => replica.appliedTerm === replica.raft.term

export class InheritedPieces extends Component<{ readonly clock: Clock }> {
  private readonly successions = new WeakMap<Replica, Succession>()

  /** Called when the replica has applied entries, or its role has changed. */
  progressed(replica: Replica): void {
    const succession = this.successionOf(replica)
    if (succession?.deferred != null) void Promise.resolve().then(() => advance(replica, succession))
  }

  isDeferring(replica: Replica): boolean {
    return this.successionOf(replica)?.deferred != null
  }

  /** Calls `resume` when it is the change's turn, which may be at once. The replica must be deferring. */
  defer(replica: Replica, change: Deferred): void {
    const succession = this.successionOf(replica)!
    succession.deferred!.push(change)
    if (change.id !== '') advance(replica, succession)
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
    if (mayInherit) this.options.clock.after(deferredMsMax, () => end(succession))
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

function advance(replica: Replica, succession: Succession): void {
  if (!replica.isLeader) end(succession)
  if (succession.deferred === null || !isCaughtUp(replica)) return
  const { holders } = replica.locks
  succession.ids ??= holders
    .entries()
    .filter(([, { writeBytes }]) => writeBytes > 0)
    .sort(([, a], [, b]) => a.revision - b.revision)
    .map(([id]) => id)
  const { ids } = succession
  // A FINISH that has been resumed precedes all later requests in the log.
  while (ids.length > 0 && (!holders.has(ids[0]!) || hasRequest(succession, ids[0]!)))
    resume(succession, ids.shift()!)
  if (ids.length === 0) end(succession)
}

const hasRequest = ({ deferred }: Succession, id: string) => deferred?.some(each => each.id === id) === true

function resume(succession: Succession, id: string): void {
  const { deferred } = succession
  if (deferred === null) return
  succession.deferred = deferred.filter(each => each.id !== id)
  for (const each of deferred) if (each.id === id) each.resume()
}

function end(succession: Succession): void {
  for (const id of succession.ids?.splice(0) ?? []) resume(succession, id)
  const { deferred } = succession
  succession.deferred = null
  for (const each of deferred ?? []) each.resume()
}
