/**
 * The states of a Kafka group, its transitions and its deadlines. groups.ts decides which of them a request causes.
 *
 * ```
 *            a member joins                     all have joined, or the rebalance timeout has passed
 *   Empty ───────────────────▶ PreparingRebalance ─────────────────────────────────▶ CompletingRebalance
 *     ▲                          │      ▲                   (next generation)           │        │ the leader syncs
 *     └─── no member is left ────┘      │                                               │        ▼
 *                                       └──── a member joins, leaves, expires ──────────┴───── Stable
 *                                             or changes its protocols
 * ```
 */
import { featureLevels } from '../../../../base/feature-levels.ts'
import { assert } from '../../../../base/lib/assert.ts'
import type { Keys } from '../../keys.ts'
import { limits } from '../../limits.ts'
import { noteLeftStreams } from '../offset-retention.ts'
import type { GroupRow, Subscription } from '../rows.ts'
import type { GroupStore } from '../store.ts'
import type { Assignment, KafkaGroupRow, KafkaMember, KafkaRows, Tally } from './rows.ts'
import { noteSubscription } from './subscription-times.ts'

/** A group with at most this many members has no tally. It decides how an entry is applied, so a change needs a feature level. */
export const tallyLimits = { untalliedMembersMax: 32 } as const

/** One group while an entry changes it. Nothing but heartbeats and opaque bytes is stored before `save`. */
export class KafkaGroup {
  readonly row: KafkaGroupRow
  readonly members: Map<string, KafkaMember>
  private readonly name: string
  private readonly shared: GroupRow
  private readonly rows: KafkaRows
  private readonly store: GroupStore
  private readonly keys: Keys
  private readonly nowMs: number

  constructor(
    keys: Keys,
    store: GroupStore,
    name: string,
    shared: GroupRow,
    rows: KafkaRows,
    row: KafkaGroupRow,
  ) {
    this.name = name
    this.shared = shared
    this.rows = rows
    this.row = row
    this.store = store
    this.keys = keys
    this.nowMs = keys.logNowMs
    this.members = new Map(rows.members.all().map(member => [member.id, member]))
    if (row.savedMs === undefined) noteTerm(row, keys)
    else if (row.term !== keys.term) this.noteElection(row.savedMs, keys.term)
    // An old sweep records level 1, so the field says which rule applies.
    if (keys.level >= featureLevels.groupElections) row.savedMs ??= this.nowMs
  }

  /** Adds or replaces a member. */
  put(member: KafkaMember, metadata: readonly string[]): void {
    if (this.members.size === 0) this.row.leader = member.id
    this.members.set(member.id, member)
    this.rows.metadata.put(metadata, member.id)
    this.renew(member)
  }

  /** See subscription-times.ts. */
  subscribe({ reads }: KafkaMember, sinceMs: number): void {
    noteSubscription(this.keys, this.store, this.name, this.shared, reads, sinceMs)
  }

  /** The caller must rebalance, or put another member in its place. */
  remove(id: string): void {
    this.members.delete(id)
    for (const each of [this.rows.members, this.rows.metadata, this.rows.assignments]) each.delete(id)
    this.store.removeMember(this.name, id)
  }

  /** Restarts the member's session. */
  renew({ id, sessionMs }: KafkaMember): void {
    this.store.beat(this.name, id, sessionMs)
  }

  /** Starts a rebalance unless one is in progress, and completes its join phase if no member is missing. */
  rebalance(): void {
    const { row } = this
    if (row.state !== 'PreparingRebalance') {
      row.state = 'PreparingRebalance'
      row.sinceMs = this.nowMs
      this.endSyncWaits()
    }
    this.completeJoinIfReady()
  }

  /** Makes a rebalance of an empty group wait, so that members that start together share its first generation. */
  delay(delayMs: number): void {
    const { row } = this
    if (row.state === 'Empty' || row.delayedUntilMs !== 0) row.delayedUntilMs = this.nowMs + delayMs
  }

  completeJoinIfReady(): void {
    const { row, members } = this
    if (row.state !== 'PreparingRebalance') return
    const isWaiting = row.pending.length > 0 || row.delayedUntilMs > this.nowMs
    const haveAllJoined = [...members.values()].every(({ phase }) => phase === 'joining')
    if (members.size === 0 || (haveAllJoined && !isWaiting)) this.startGeneration()
  }

  /** Stores the leader's assignments. A member that it omits gets an empty one. */
  assign(assignmentOf: (id: string) => Assignment): void {
    for (const id of this.members.keys()) this.rows.assignments.put(assignmentOf(id), id)
    this.row.state = 'Stable'
    this.row.isAssigned = true
    this.endSyncWaits()
  }

  /** Returns the common protocol that most members prefer. The leader's preference breaks a tie. */
  selectProtocol(): string {
    const members = [...this.members.values()]
    const { protocols } = this.members.get(this.row.leader) ?? members[0]!
    const common = protocols.filter(name => members.every(member => member.protocols.includes(name)))
    assert(common.length > 0, 'the members of a Kafka group have no common protocol')
    const votes = members.map(member => member.protocols.find(name => common.includes(name)))
    const counts = common.map(name => votes.filter(vote => vote === name).length)
    return common[counts.indexOf(Math.max(...counts))]!
  }

  /** Applies every deadline that has passed. */
  expire(): void {
    const { row, nowMs } = this
    const count = this.members.size
    row.pending = row.pending.filter(each => this.deadline(each.sinceMs, each.sessionMs) > nowMs)
    const phaseEndMs = this.phaseEndMs()
    for (const member of [...this.members.values()])
      if (this.deadlineOf(member, phaseEndMs) <= nowMs) this.remove(member.id)
    if (row.delayedUntilMs <= nowMs) row.delayedUntilMs = 0
    if (row.state === 'PreparingRebalance' && phaseEndMs <= nowMs) this.endJoinPhase()
    else if (this.members.size < count) this.rebalance()
    else this.completeJoinIfReady()
  }

  /** Extends every timeout, because the members could not reach the shard for this long. */
  extendTimeouts(stalledMs: number): void {
    const { name, row, store, nowMs } = this
    const later = (sinceMs: number) => Math.min(nowMs, sinceMs + stalledMs)
    row.sinceMs = later(row.sinceMs)
    row.resumedMs = later(row.resumedMs)
    row.pending = row.pending.map(each => ({ ...each, sinceMs: later(each.sinceMs) }))
    for (const { id, sessionMs } of this.members.values())
      store.beat(name, id, sessionMs, later(store.beatOf(name, id).lastMs))
  }

  /**
   * Heartbeats fail during an election, which began after the group's last write. Only the time since then is added to the
   * timeouts. Restarting them would let frequent elections keep a dead member in the group, and block a rebalance forever.
   */
  private noteElection(savedMs: number, term: number): void {
    const { name, row, store, nowMs } = this
    const beatsMs = Array.from(this.members.keys(), id => store.beatOf(name, id).lastMs)
    this.extendTimeouts(nowMs - Math.max(savedMs, ...beatsMs))
    row.term = term
    row.stalledUntilMs = nowMs
  }

  /** Whether a deadline has passed. */
  get isOverdue(): boolean {
    return this.nextDeadlineMs() <= this.nowMs
  }

  /** Stores the group and schedules its next sweep. */
  save(): void {
    const { name, shared, row, members, store } = this
    for (const member of members.values()) this.rows.members.put(member, member.id)
    if (row.savedMs !== undefined) row.savedMs = this.nowMs
    // An old sweep records level 1. The next request then takes the full path, and restores the tally.
    if (this.keys.level >= featureLevels.memberTallies && members.size > tallyLimits.untalliedMembersMax)
      row.tally = tallyOf([...members.values()])
    else delete row.tally
    this.rows.group.put(row)
    shared.members = members.size
    const before = shared.streams
    shared.streams = unionOf([...members.values()].flatMap(({ reads }) => reads))
    noteLeftStreams(this.keys, name, shared, before)
    shared.emptySinceMs = members.size > 0 ? null : (shared.emptySinceMs ?? this.nowMs)
    const dueMs = row.isGraced === true ? this.nowMs + limits.groupGraceMs : this.nextWriteMs()
    if (dueMs !== shared.filedMs) store.file(name, shared, dueMs)
    store.save(name, shared)
  }

  /** Members that wait for a rebalance send no heartbeats, so only these writes show that the shard is available. */
  private nextWriteMs(): number {
    const { state, savedMs } = this.row
    const isWatched = savedMs !== undefined && state !== 'Stable' && state !== 'Empty'
    return Math.min(this.nextDeadlineMs(), isWatched ? savedMs + limits.kafkaRebalanceWriteMs : Infinity)
  }

  private nextDeadlineMs(): number {
    const { shared, row, members } = this
    const phaseEndMs = this.phaseEndMs()
    return Math.min(
      kafkaExpiryMs(shared, row) ?? Infinity,
      row.state === 'PreparingRebalance' ? phaseEndMs : Infinity,
      row.delayedUntilMs > this.nowMs ? row.delayedUntilMs : Infinity,
      ...row.pending.map(each => this.deadline(each.sinceMs, each.sessionMs)),
      ...Array.from(members.values(), member => this.deadlineOf(member, phaseEndMs)),
    )
  }

  /** The rebalance timeout has passed. A static member that has not rejoined stays until its session ends (KIP-345). */
  private endJoinPhase(): void {
    const members = [...this.members.values()]
    if (members.length === 0 || members.some(({ phase }) => phase === 'joining')) this.startGeneration()
    // No member could lead the generation.
    else this.row.sinceMs = this.nowMs
  }

  private startGeneration(): void {
    const { row, members } = this
    row.generation++
    this.shared.generation++
    row.isAssigned = false
    row.sinceMs = this.nowMs
    row.delayedUntilMs = 0
    if (members.size === 0) {
      row.state = 'Empty'
      row.protocol = ''
      row.leader = ''
      return
    }
    const joining = [...members.values()].filter(({ phase }) => phase === 'joining')
    if (members.get(row.leader)?.phase !== 'joining')
      row.leader = joining.reduce((oldest, each) => (each.joinedMs < oldest.joinedMs ? each : oldest)).id
    row.state = 'CompletingRebalance'
    row.protocol = this.selectProtocol()
    for (const member of joining) this.renew(member)
    for (const member of members.values()) member.phase = 'joined'
  }

  private endSyncWaits(): void {
    for (const member of this.members.values()) {
      if (member.phase !== 'syncing') continue
      member.phase = 'synced'
      this.renew(member)
    }
  }

  /** The time by which members must rejoin or, once the generation has started, send SyncGroup. */
  private phaseEndMs(): number {
    const timeoutMs = Math.max(0, ...Array.from(this.members.values(), member => member.rebalanceMs))
    return this.deadline(this.row.sinceMs, timeoutMs)
  }

  /** Returns when the member is removed unless it acts. */
  private deadlineOf({ id, instance, phase, sessionMs }: KafkaMember, phaseEndMs: number): number {
    // A client sends no heartbeats while it waits for a response. The end of the phase limits that wait.
    if (phase === 'joining' || phase === 'syncing') return Infinity
    const sessionEndMs = this.deadline(this.store.beatOf(this.name, id).lastMs, sessionMs)
    const mustAct = this.row.state === 'PreparingRebalance' ? instance === null : phase === 'joined'
    return mustAct ? Math.min(sessionEndMs, phaseEndMs) : sessionEndMs
  }

  private deadline(sinceMs: number, timeoutMs: number): number {
    return Math.max(sinceMs, this.row.resumedMs) + timeoutMs
  }
}

function tallyOf(members: readonly KafkaMember[]): Tally {
  return {
    joining: members.filter(({ phase }) => phase === 'joining').length,
    metadataLength: members.reduce((sum, each) => sum + each.metadataLength, 0),
    protocols: members[0]!.protocols.filter(name => members.every(each => each.protocols.includes(name))),
  }
}

/**
 * Below `featureLevels.groupElections`, the first write of a new leader restarts all timeouts. Returns true if the row has changed.
 */
export function noteTerm(row: KafkaGroupRow, { term, logNowMs }: Keys): boolean {
  if (row.term === term) return false
  row.term = term
  row.resumedMs = logNowMs
  return true
}

/** Returns when the group is deleted, or null while it is in use. Clients often invent a group and never commit. */
export function kafkaExpiryMs(
  { emptySinceMs, offsets }: GroupRow,
  { pending }: KafkaGroupRow,
): number | null {
  if (emptySinceMs === null || pending.length > 0) return null
  return emptySinceMs + (offsets > 0 ? limits.groupEmptyMs : limits.kafkaUnusedGroupMs)
}

/** Sorts by stream and removes duplicates. */
export function unionOf(reads: readonly Subscription[]): Subscription[] {
  const sizes = new Map<number, number>()
  for (const { stream, partitions } of reads) sizes.set(stream, Math.max(sizes.get(stream) ?? 0, partitions))
  return [...sizes].sort(([a], [b]) => a - b).map(([stream, partitions]) => ({ stream, partitions }))
}
