/**
 * The simulator's own record of what each replica has promised and each group has agreed on, built by observing
 * journals and messages. A log is stored as a rolling hash. Two logs with the same hash at an index are equal up to it,
 * so a prefix is compared in one step (log matching, Raft §5.3).
 */
import { crc32 } from '../../src/base/lib/crc.ts'
import type { Entry } from '../../src/core/raft/types.ts'

export function mix(hash: number, value: number): number {
  const mixed = Math.imul(hash ^ value, 0x85ebca6b)
  return (mixed ^ (mixed >>> 15)) >>> 0
}

/** The hash of a log without entries. Every group starts with a log that ends at (1, 1). */
export function bornHash(index: number, term: number): number {
  return mix(mix(0x811c9dc5, index), term)
}

export function entryHash(previous: number, { term, kind, data }: Entry): number {
  return mix(mix(mix(previous, term), kind === 'normal' ? 1 : 2), crc32(data))
}

/** The ledger of one replica, which outlives its process. */
export class ReplicaLedger {
  readonly id: number
  readonly node: string
  group: number | null = null
  /** The log starts after this index, whose hash is the first of `hashes`. */
  base = 0
  hashes: number[] = [bornHash(0, 0)]
  terms: number[] = [0]
  /** The indexes of configuration changes, in ascending order. */
  changes: number[] = []
  /** The state that was last given to the journal, durable or not. */
  term = 0
  vote = 0
  commit = 0
  /** The state that the journal has confirmed. Entries up to `durableLast` must always survive. */
  durableTerm = 0
  durableVote = 0
  durableLast = 0
  isWriteInFlight = false
  /** Whether its journal has had a record other than the mark of a child that is being built. */
  hasStarted = false
  /** The highest index that was ever durable. */
  highestDurable = 0
  /** Whether its disk was removed or damaged, so that no guarantee applies. */
  isLost = false
  /** The last durable index before that loss. An acknowledgment of it may still be in flight. */
  lostLast = 0
  isRemoved = false
  /** Whether it may be removed, because its tombstone is being written. */
  isRemoving = false
  /** Whether its node keeps it silent. */
  isQuarantined = false
  /** Whether the quarantine is durably recorded, so that no later process may forget it. */
  isQuarantineNoted = false
  /** Entries before this index were damaged when the journal was last opened. Zero if none were. */
  damagedTo = 0
  /** The values last observed in the process, or -1 if none were since it started. */
  seenTerm = -1
  seenVote = 0
  seenCommit = -1
  /** The observed commit index, excluding that of a snapshot that is not installed yet. */
  shownCommit = -1
  seenApplied = -1
  seenConfiguration = -1
  seenRole = ''
  /** The applied index of the last read that it served, in any process. */
  shownApplied = 0
  /** Whether it is receiving a snapshot. */
  isPulling = false
  /** Whether it hit an entry that its release does not understand. */
  hasMisread = false

  constructor(id: number, node: string) {
    this.id = id
    this.node = node
  }

  get last(): number {
    return this.base + this.hashes.length - 1
  }

  hashAt(index: number): number | undefined {
    return index < this.base ? undefined : this.hashes[index - this.base]
  }

  termAt(index: number): number | undefined {
    return index < this.base ? undefined : this.terms[index - this.base]
  }

  reset(index: number, hash: number, term: number): void {
    this.base = index
    this.hashes = [hash]
    this.terms = [term]
    this.changes = []
  }

  /** Keeps entries up to `last`. */
  truncate(last: number): void {
    this.hashes.length = Math.min(this.hashes.length, last - this.base + 1)
    this.terms.length = this.hashes.length
    while (this.changes.length > 0 && this.changes.at(-1)! > last) this.changes.pop()
  }

  append(entry: Entry): number {
    const hash = entryHash(this.hashes.at(-1)!, entry)
    this.hashes.push(hash)
    this.terms.push(entry.term)
    if (entry.kind === 'confChange') this.changes.push(entry.index)
    return hash
  }

  /** Resets the state of a process that has ended. */
  forgetProcess(): void {
    this.seenTerm = -1
    this.seenCommit = -1
    this.shownCommit = -1
    this.seenApplied = -1
    this.seenConfiguration = -1
    this.seenRole = ''
    this.isPulling = false
    this.hasMisread = false
  }
}

/** The children of a shard have the numbers of other shards, but are groups of their own. */
export const groupIdOf = (of: { group: number; shardEpoch?: number; doublings?: number | undefined }) =>
  of.group + 10_000 * (of.shardEpoch ?? of.doublings ?? 0)

/** What is known of a group as a whole. */
export class GroupTruth {
  readonly id: number
  /** The hashes and terms of committed entries by index, with holes where observation started late. */
  readonly committed: number[] = []
  readonly committedTerms: number[] = []
  /** The term of the leader that committed each index, which may be later than the entry's term. */
  readonly countedTerms: number[] = []
  commit = 0
  /** The leader of each term. */
  readonly leaders = new Map<number, number>()
  /** The only hash that a log may have at each `index * 2^20 + term`. */
  readonly hashes = new Map<number, number>()
  /** The digest of all rows at each applied index. */
  readonly digests = new Map<number, { readonly digest: number; readonly by: string }>()
  /** The configuration at each index. */
  readonly configurations = new Map<number, { readonly text: string; readonly voters: VoterSets }>()
  lastConfiguration = 0
  /** The index of a parent's last entry. */
  lastApplied: number | null = null
  /** The first configuration of each of its children, once one replica has started them. */
  readonly children = new Map<number, { readonly index: number; readonly voters: readonly number[] }>()
  /** The latest timestamp that a leader has assigned. */
  stampMs = 0
  /** The log positions of writes that were reported as rejected. */
  readonly rejected = new Set<number>()
  /** The replicas that have been removed from the configuration, each with the operation that did so. */
  readonly removed = new Map<number, number>()

  constructor(id: number) {
    this.id = id
  }

  entryHash(index: number, term: number): number {
    return index * 2 ** 20 + term
  }
}

export interface VoterSets {
  readonly voters: readonly number[]
  readonly votersOutgoing: readonly number[]
  readonly members: readonly number[]
}

/** Whether `have` holds a majority of the voters, and of the outgoing ones in a joint configuration. */
export function isQuorum({ voters, votersOutgoing }: VoterSets, have: (id: number) => boolean): boolean {
  const isMajority = (ids: readonly number[]) =>
    ids.length === 0 || ids.filter(have).length > Math.floor(ids.length / 2)
  return isMajority(voters) && isMajority(votersOutgoing)
}

/** Whether every quorum of one configuration intersects every quorum of the other. */
export function doIntersect(one: VoterSets, other: VoterSets): boolean {
  const ids = [...new Set([one, other].flatMap(each => [...each.voters, ...each.votersOutgoing]))]
  // Two quorums are disjoint if a set is a quorum of one configuration and its complement a quorum of the other.
  for (let some = 0; some < 1 << ids.length; some++) {
    const isIn = (id: number) => ((some >> ids.indexOf(id)) & 1) === 1
    if (isQuorum(one, isIn) && isQuorum(other, id => !isIn(id))) return false
  }
  return true
}
