import { isError, RoundhouseError } from '../../../base/errors.ts'
import { assert, BrokenInvariant } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Command, Reply } from '../../../core/commands/command.ts'
import {
  type Applied,
  clockEnvelope,
  StateMachine,
  verifyEnvelope,
} from '../../../core/commands/machine/machine.ts'
import type { ChildMembers } from '../../../core/keyspace/doubling/steps.ts'
import type { DatabaseSizes } from '../../../core/keyspace/eviction/size.ts'
import { MovementRing } from '../../../core/keyspace/geo/movements.ts'
import type { SessionUsage } from '../../../core/keyspace/sessions.ts'
import type { Locks } from '../../../core/keyspace/transactions/locks.ts'
import { ChangeRing } from '../../../core/keyspace/watch/changes.ts'
import { productionConfig } from '../../../core/raft/raft.ts'
import { RawNode } from '../../../core/raft/raw-node.ts'
import {
  type ConfChange,
  type Entry,
  type HardState,
  isStorageKind,
  type Message,
} from '../../../core/raft/types.ts'
import type { SpanSink } from '../loop/delays.ts'
import { RaftStorage } from '../loop/raft-storage.ts'
import type { CheckpointMeta, ReplicaState } from '../ports.ts'
import { Reads } from '../reads/reads.ts'
import { type StaleRead, StaleReads } from '../reads/stale-reads.ts'
import type { BackgroundBudget } from '../upkeep/background.ts'
import { Sweeps } from '../upkeep/sweeps.ts'
import { type Read, reject, type Settled, type UncommittedBudget, type Write } from '../writes/proposal.ts'
import { Writes } from '../writes/writes.ts'
import { ApplyQueue } from './apply-queue.ts'
import {
  type Configuration,
  decodeChange,
  decodeConfiguration,
  encodeConfiguration,
  isJoint,
  nextConfiguration,
  nodesOf,
} from './configuration.ts'
import { ImageEntries } from './image-entries.ts'
import { Marks } from './marks.ts'
import { type Event, hasSeries, nextPhase, open, type Phase, type Rules, rules } from './phases.ts'
import type { ReplicaOptions } from './replica-options.ts'
import { Work } from './work.ts'

/** The most writes, and separately the most reads, queued at one replica. Further ones are rejected. */
export const queuedMax = 50_000
/** The most senders outside the configuration that a replica remembers. */
export const sendersMax = 64
/** After `noteBusy`, a leader counts as busy for at least this long, so that the calls that have waited can finish. */
export const busyMs = 2_000

/** A replica that is this far behind its leader no longer waits for listeners, because its journal would grow without limit. */
export const listenersLagMsMax = 30_000

const noResults: readonly Applied[] = []
const divergedReason = 'the leader contradicts entries that were committed here'

/**
 * One replica: its Raft node, its state machine, and the requests that wait for either.
 *
 * A replica does no I/O and never blocks. The host loop steps messages into it, takes its Ready, and reports what has
 * become durable. phases.ts decides what it may do next. Writes are in writes.ts, linearizable reads in reads.ts, and the
 * others in stale-reads.ts. Committed entries wait in apply-queue.ts. sweeps.ts proposes sweeps, marks.ts tracks VERIFY
 * entries, and image-entries.ts those of images. Every request is settled exactly once.
 */
export class Replica {
  readonly id: number
  readonly group: number
  /** See `Configuration`. */
  readonly shardEpoch: number
  readonly state: ReplicaState
  /** Recent changes of keys, as of `revision`. */
  readonly changes = new ChangeRing()
  /** Recent movements of geo objects. */
  readonly movements = new MovementRing()
  readonly reads: Reads
  readonly writes: Writes
  readonly sweeps: Sweeps
  readonly marks = new Marks()
  readonly applyQueue: ApplyQueue
  readonly images: ImageEntries
  raft: RawNode
  configuration: Configuration
  appliedIndex: number
  appliedTerm: number
  /** When the last checkpoint started, on the monotonic clock. */
  checkpointedAtMs: number
  /** The size of the entries applied since then. */
  appliedBytes = 0
  /** The writes applied since then that were not the last of their entry. */
  sharingWrites = 0
  work = new Work()
  /** Only `advance` changes these two. */
  phase: Phase = open
  rules: Rules = rules.open
  /** The leader's log contradicts entries that are committed here. The rows may be the only copy of acknowledged writes. */
  isDiverged = false
  /** A caller is waiting for a checkpoint that covers this index. */
  checkpointWantedAt = 0
  /** The index of a checkpoint that will be copied. No newer checkpoint replaces it while memory allows. */
  copiedAt: number | null = null
  /** `unwrittenBytes` as the checkpointer last saw it. */
  countedBytes = 0
  /** Owned by dirty-replicas.ts. */
  isDirty = false
  readonly heldForInstall: Message[] = []
  /** A hard state whose commit index has not been passed to the journal yet. */
  unwritten: HardState | null = null
  /** The host's last tick at which this replica was dirty or had a waiting request. */
  activeTick = 0
  /** The node of the last leader, and the tick and term of its last message. Null if that leader has stepped down on its own. */
  lastLeader: string | null = null
  lastLeaderTick = 0
  lastLeaderTerm = 0
  /** The ID of the known leader as the host last saw it. */
  noticedLead = 0
  /** If the latest configuration change removed the leader from the voters, the term in which it stepped down. Otherwise null. */
  vacatedTerm: number | null = null
  /** Whether the replica has known a leader at any time since it was opened. */
  hasKnownLeader = false
  /** The time of the last local read that bypassed the leader, on the monotonic clock. */
  readAtMs = Number.NEGATIVE_INFINITY

  private readonly options: ReplicaOptions<Replica>
  private readonly machine: StateMachine
  private readonly staleReads: StaleReads
  private busyUntilMs = Number.NEGATIVE_INFINITY
  /** Term and vote as they were last handed to the journal. */
  private written: { readonly term: number; readonly vote: number }
  /** Set when the replica is closed. New requests are rejected with this error. */
  private closed: RoundhouseError | null = null
  private readonly senders = new Map<number, string>()
  private voters: { readonly of: Configuration; readonly nodes: readonly string[] } | null = null
  private wasLeader = false

  constructor(options: ReplicaOptions<Replica>) {
    this.options = options
    this.id = options.id
    this.group = options.configuration.group
    this.shardEpoch = options.configuration.doublings ?? 0
    this.state = options.state
    this.checkpointedAtMs = options.clock.now()
    this.configuration = options.configuration
    this.appliedIndex = options.applied.index
    this.appliedTerm = options.applied.term
    this.written = options.hardState
    this.machine = new StateMachine(options.state, options.table, this.changes, this.movements)
    const { table, random, spaceOf, subscribers, clock, log, longRunner, prefetcher, delays } = options
    const touch = () => options.touch(this)
    const common = { machine: this.machine, clock, log, longRunner, prefetcher, delays, touch }
    // No literal here starts with a spread, so that all replicas share their hidden classes (lib/extended.ts).
    this.writes = new Writes(this, {
      table,
      random,
      spaceOf,
      subscribers,
      backlog: options.backlog,
      stampMs: () => this.stampMs(),
      ...common,
    })
    this.reads = new Reads(this, {
      proposeClock: stampMs => this.proposeClock(stampMs),
      shardCount: options.shardCount,
      ...common,
    })
    this.sweeps = new Sweeps(this, this.machine, this.writes, options.level)
    this.applyQueue = new ApplyQueue(this, {
      journal: options.journal,
      apply: entry => this.applyEntry(entry),
      ...common,
    })
    this.images = new ImageEntries(this, this.machine)
    const storage = new RaftStorage(
      options.journal,
      options.id,
      { hardState: options.hardState, confState: options.configuration.confState },
      to => options.snapshotFor(this, to),
      reason => this.halt(reason),
      () => this.resumeAppends(),
    )
    this.raft = new RawNode(
      {
        id: options.id,
        ...productionConfig,
        ...options.raft.limits,
        electionTick: options.raft.electionTicks,
        heartbeatTick: options.raft.heartbeatTicks,
        applied: options.applied.index,
        random: options.random,
      },
      storage,
    )
    const { lastIndex } = this.raft
    this.staleReads = new StaleReads(this, {
      machine: this.machine,
      clock,
      short: this.reads.short,
      long: this.reads.long,
      clusterMs: () => this.clusterMs(),
      electionMs: options.raft.electionTicks * options.tickMs,
      lastAtStart: { index: lastIndex, term: storage.term(lastIndex) ?? options.applied.term },
    })
    this.noticeSplit()
  }

  advance(event: Event): void {
    this.phase = nextPhase(this.phase, event)
    this.rules = rules[this.phase.kind]
  }

  /** Why this replica has halted, or null while it runs. */
  get halted(): string | null {
    const { phase } = this
    return phase.kind === 'halted' ? phase.reason : null
  }

  /** Whether a snapshot is being installed. Raft's storage messages wait in `heldForInstall` meanwhile. */
  get isInstalling(): boolean {
    return this.phase.kind === 'installing'
  }

  get isLeader(): boolean {
    return this.halted === null && this.raft.isLeader
  }

  /** The node of the known leader, or null. */
  get leaderNode(): string | null {
    const { lead } = this.raft
    if (lead === 0 || this.halted !== null) return null
    return this.nodeOf(lead)
  }

  /** The locks of prepared transactions, as of `revision`. */
  get locks(): Locks {
    return this.machine.locks
  }

  /** See `StateMachine.hasChanged`. A key that cannot be read may have changed. */
  hasChanged(key: string, sinceRevision: number, sinceMs: number): boolean {
    try {
      return this.machine.hasChanged(key, sinceRevision, sinceMs)
    } catch (error) {
      if (!isError(error)) throw error
      if (error.code === 'CORRUPT') this.halt(error.message)
      return true
    }
  }

  /** The hold of a doubling that keeps new transactions out, or null. */
  get closedBy(): number | null {
    return this.machine.closedBy
  }

  /** The members of the children, if this replica is a parent that has applied its last entry. Otherwise null. */
  get children(): ChildMembers | null {
    return this.machine.children
  }

  /** Closes a parent after its last entry. The children would miss a later write, and a later read would miss the children's writes. */
  private noticeSplit(): void {
    if (this.machine.children === null) return
    this.close(new RoundhouseError('DOUBLING', {}))
    this.advance({ kind: 'split' })
  }

  get sizes(): DatabaseSizes {
    return this.machine.sizes
  }

  get logClockMs(): number {
    return this.machine.logClockMs
  }

  endOfGap(from: string): string {
    return this.machine.endOfGap(from)
  }

  /** The revision of the last applied write (commands/machine/machine.ts). */
  get revision(): number {
    return this.machine.revision
  }

  get isPartial(): boolean {
    return this.phase.kind === 'partlyApplied'
  }

  /** Whether the rows also have the first writes of the entry after `appliedIndex` (commands/machine/split-batch.ts). */
  get isSplit(): boolean {
    return this.machine.isSplit
  }

  /** Reads the local rows, however stale. For callers that must not wait for a leader. */
  peek(command: Command, args: readonly Uint8Array[]): Reply | null {
    if (this.rules.read !== 'go') return null
    const result = this.machine.read(command, args, { wallNowMs: null })
    if (result.kind === 'rejected' && result.error.code === 'CORRUPT') this.halt(result.error.message)
    return result.kind === 'reply' ? result.reply : null
  }

  /** A leader that has applied an entry of its own term has applied everything committed earlier (Raft §8). */
  get isCaughtUpLeader(): boolean {
    return this.isLeader && this.appliedTerm === this.raft.term
  }

  /** Whether this is the leader, and every write that has a timestamp is applied. */
  get isSettledLeader(): boolean {
    return this.appliedIndex === this.raft.lastIndex && this.isCaughtUpLeader && !hasSeries(this.phase)
  }

  get isStalled(): boolean {
    return this.writes.isStalled
  }

  /** See stale-reads.ts. */
  get isFresh(): boolean {
    return this.staleReads.isFresh
  }

  /** The time since this replica last had everything that a leader reported as committed. Infinity if it never had. */
  get lagMs(): number {
    return this.staleReads.lagMsAt(this.options.clock.now())
  }

  /** Whether its next entry waits until listeners have read earlier changes (node/watch/retention.ts). */
  get awaitsListeners(): boolean {
    const isFull = this.changes.isFull || this.movements.isFull
    return isFull && this.rules.apply === 'go' && !this.isPartial && !this.isTooLateToWait
  }

  /** Whether the replica lags too far to wait for listeners. Its change rings must then retain nothing for them. */
  get isTooLateToWait(): boolean {
    return this.lagMs >= listenersLagMsMax
  }

  get waitsForDeadlines(): boolean {
    return this.writes.isWaiting || this.reads.isWaiting
  }

  /** Whether any request is still pending, even after a loss of leadership. */
  get hasPendingRequests(): boolean {
    return this.hasQueued || this.waitsForDeadlines
  }

  get hasQueuedWrites(): boolean {
    return this.writes.isReady
  }

  get hasQueued(): boolean {
    return this.writes.isReady || this.reads.queuedCount > 0
  }

  nodeOf(replica: number): string | null {
    return (
      this.configuration.members.find(member => member.replica === replica)?.node ??
      this.senders.get(replica) ??
      null
    )
  }

  /**
   * Remembers the node of a sender that is missing from the configuration, because this replica is new or lags behind a
   * change. Without a route for the response, a new candidate could miss the deciding vote.
   */
  noteSender(replica: number, node: string): void {
    const { senders } = this
    if (this.configuration.members.some(member => member.replica === replica)) {
      if (senders.size > 0) senders.delete(replica)
    } else if (senders.size < sendersMax) senders.set(replica, node)
  }

  // --- Requests -----------------------------------------------------------------------------------------------------

  enqueueWrite(write: Write): void {
    const mayServe = this.raft.isLeader && this.rules.write !== 'reject'
    if (!this.reject(write, this.writes.queuedCount, mayServe)) this.writes.enqueue(write)
  }

  enqueueRead(read: Read): void {
    const mayServe = this.isLeader || (read.mayFollow === true && this.reads.mayFollow)
    if (!this.reject(read, this.reads.queuedCount + this.reads.loadingCount, mayServe))
      this.reads.enqueue(read)
  }

  private reject(caller: { settle(result: Settled): void }, queued: number, mayServe: boolean): boolean {
    if (this.closed !== null || !mayServe) {
      caller.settle({ ok: false, error: this.closed ?? this.notLeader(), isDefinite: true })
      return true
    }
    if (queued >= queuedMax) {
      const error = new RoundhouseError('OVERLOADED', {
        what: `requests waiting at shard ${this.group}`,
        max: queuedMax,
      })
      caller.settle({ ok: false, error, isDefinite: true })
      return true
    }
    return false
  }

  readStale(
    command: Command,
    args: readonly Bytes[],
    database = 0,
    writeMebibytes = 0,
    trace?: SpanSink,
  ): StaleRead | null {
    return this.staleReads.read(command, args, database, writeMebibytes, trace)
  }

  readStaleInThread(read: Omit<Read, 'settle'>): Promise<StaleRead> {
    return this.staleReads.readInThread(read)
  }

  // --- A turn of the loop, in its order -----------------------------------------------------------------------------

  step(message: Message): void {
    // A diverged replica ignores its peers. It only finishes its own writes, so that it can apply what it has committed.
    const isIgnored = this.isDiverged && !isStorageKind(message.kind)
    const result = isIgnored ? 'diverged' : this.raft.step(message)
    if (result === 'lostEntries') this.halt('a leader proved that it has lost entries it had acknowledged')
    else if (result === 'diverged') this.diverge()
    else if (message.from === this.raft.lead) this.staleReads.received(message)
  }

  private resumeAppends(): void {
    // The journal may no longer have the log of a replica that is closed.
    if (this.closed !== null && this.phase.kind !== 'split') return
    this.raft.raft.resumeAppends()
    this.options.touch(this)
  }

  /** The halt is not durable yet: after a crash, the replica opens again and finds the same conflict. */
  private diverge(): void {
    this.isDiverged = true
    if (this.appliedIndex >= this.raft.raft.log.committed) this.halt(divergedReason, false)
  }

  /** The rows of a diverged replica were saved, so it may be quarantined durably and replaced. */
  abandonDiverged(): void {
    assert(this.isDiverged && this.halted !== null, 'only a halted, diverged replica is abandoned')
    this.isDiverged = false
    this.options.onHalt(this, this.halted, true)
  }

  /**
   * Passes queued writes to Raft. Each write becomes an entry.
   * Proposed bytes are subtracted from `budget`, the node's remaining budget for uncommitted data.
   */
  proposeQueued(budget: UncommittedBudget): void {
    if (this.hasQueuedWrites) this.sweeps.proposeOwed(budget)
    this.writes.propose(budget)
  }

  runSeries(untilMs: number, budget: UncommittedBudget): void {
    this.writes.runSeries(untilMs, budget)
  }

  clockUnknown(): RoundhouseError {
    const why = `it has not yet received the clocks of the voters of shard ${this.group}, or they are further ahead than clock_jump_max`
    return new RoundhouseError('NOT_READY', { why })
  }

  notLeader(): RoundhouseError {
    return new RoundhouseError('NOT_LEADER', { shard: this.group, leader: this.leaderNode, address: null })
  }

  /** The timestamp for a new entry: the cluster time, but never before the log clock. Null if the time is unknown. */
  stampMs(): number | null {
    const clusterMs = this.clusterMs()
    if (this.isSettledLeader) this.staleReads.settledAsLeader(clusterMs)
    return Number.isNaN(clusterMs) ? null : Math.max(this.machine.logClockMs, Math.floor(clusterMs))
  }

  private clusterMs(): number {
    const { configuration } = this
    if (this.voters?.of !== configuration)
      this.voters = { of: configuration, nodes: nodesOf(configuration, configuration.confState.voters) }
    return this.options.clusterMs(this.voters.nodes)
  }

  private proposeClock(stampMs: number): number | null {
    const { upkeep } = this.rules
    // With an index that is already applied, the reads try again in the next turn.
    if (upkeep === 'wait') return this.appliedIndex
    return upkeep === 'go' ? this.writes.proposeOwn(clockEnvelope(stampMs)) : null
  }

  sessionUsage(level: number): SessionUsage {
    return this.machine.sessionUsage(level)
  }

  /** Whether the durable checkpoint is the one that a backup has yet to copy. */
  get awaitsCopy(): boolean {
    return this.halted === null && this.state.checkpointed?.index === this.copiedAt
  }

  get wantsCheckpoint(): boolean {
    return (this.state.checkpointed?.index ?? 0) < this.checkpointWantedAt
  }

  /** Proposes a VERIFY entry, at which all replicas compute a digest. Returns its index, or null if not proposed. */
  proposeVerify(): number | null {
    const stampMs = this.isLeader && this.rules.verify !== 'reject' ? this.stampMs() : null
    if (stampMs === null) return null
    const envelope = verifyEnvelope(stampMs, this.options.level())
    return this.rules.verify === 'pass' ? this.writes.pass(envelope) : this.writes.proposeOwn(envelope)
  }

  /** Whether `hardState` changes the term or the vote since the last write. */
  isVoteNew(hardState: HardState | null): boolean {
    if (hardState === null) return false
    const { term, vote } = hardState
    if (this.written.term === term && this.written.vote === vote) return false
    this.written = { term, vote }
    return true
  }

  /** Whether entries wait to be applied. */
  get hasCommitted(): boolean {
    return this.applyQueue.hasEntries
  }

  get isLoadingEntries(): boolean {
    return this.applyQueue.isLoading
  }

  /**
   * Drops the queued entries that a snapshot supersedes. Raft has already adopted the snapshot's configuration, so no
   * older configuration change may be applied.
   */
  startInstall(): void {
    // A leader may have stepped down in this very turn.
    this.writes.rejectQueued(this.notLeader())
    this.advance({ kind: 'installStarted' })
    this.applyQueue.drop()
  }

  /**
   * Applies committed entries until `untilMs`, and at least one. Returns true if no further entry can be applied now. It stops in front of
   * a background entry unless `budget` has time left. Raft is notified after each of its apply messages.
   */
  applyCommitted(untilMs: number, budget: BackgroundBudget | null): boolean {
    const { rowsWritten } = this.machine
    const isThrough = this.applyQueue.apply(untilMs, budget)
    this.work.rows += this.machine.rowsWritten - rowsWritten
    // This runs on every path, because this turn may freeze the rows for a checkpoint, which must include the last index.
    this.machine.writeClock()
    if (isThrough && this.isCaughtUpLeader) this.staleReads.caughtUpAsLeader()
    return isThrough
  }

  private applyEntry(entry: Entry): void {
    // Avoids `assert`, so that the hot path does not build a message.
    if (entry.index !== this.appliedIndex + 1)
      throw new BrokenInvariant(`apply ${entry.index} after ${this.appliedIndex}`)
    let results = noResults
    const { rowsWritten } = this.machine
    try {
      if (entry.kind === 'normal') results = this.machine.applyEntry(entry.index, entry.data, entry.term)
      else this.applyChange(entry)
    } catch (error) {
      // A disk error stops the process, as a failed write does. The next start retries the read.
      if (!isError(error) || error.code === 'STORAGE_FAILED') throw error
      // The entry is unknown to this version, or rows failed their checksum. Continuing would make the replica diverge,
      // so it halts. An unknown entry loses no data, and an upgrade resolves it.
      this.halt(error.message, error.code !== 'UNSUPPORTED_ENTRY')
      return
    }
    this.writes.noteRows(entry, this.machine.rowsWritten - rowsWritten)
    if (this.machine.isPartial) {
      this.advance({ kind: 'applyPaused' })
      if (this.machine.awaitedLoad !== null) this.options.loadImage(this, this.machine.awaitedLoad, entry)
      return
    }
    if (this.machine.isPaused) return
    if (this.isPartial) this.advance({ kind: 'applyCompleted' })
    if (entry.kind === 'normal' && this.isSplit) {
      this.sharingWrites += results.length
      this.writes.appliedFirst(entry, results)
      return
    }
    const isNewTerm = entry.term !== this.appliedTerm
    this.appliedIndex = entry.index
    this.appliedTerm = entry.term
    this.appliedBytes += entry.data.length
    this.work.entries++
    this.work.entryBytes += entry.data.length
    if (results.length > 1) this.sharingWrites += results.length - 1
    if (this.machine.marked === entry.index) this.marks.pausedAt = entry.index
    this.staleReads.applied(this.appliedIndex)
    this.sweeps.applied(entry.index, results)
    if (isNewTerm) this.writes.rejectOvertaken(entry)
    this.writes.applied(entry, results)
    this.noticeSplit()
  }

  private applyChange(entry: Entry): void {
    const change = this.raft.decodeConfChange(entry)
    const context = decodeChange(change.context)
    // A change names the configuration that it expects. A stale one (another leader completed the step, or the target
    // changed) is a no-op. Leaving a joint configuration has no context and skips this check.
    const { index, operation } = this.configuration
    if (context !== null && (context.expectedIndex !== index || context.operation < operation)) {
      return
    }
    // A forced configuration (forced.ts) replaced the joint one that this entry would leave.
    if (context === null && !isJoint(this.configuration)) return
    const { tracker, leader, term } = this.raft.raft
    const wasVoter = tracker.isVoter(leader)
    const confState = this.raft.applyConfChange(change)
    this.vacatedTerm = wasVoter && !tracker.isVoter(leader) ? term : null
    if (this.vacatedTerm !== null) this.raft.forgetLeader()
    this.configuration = nextConfiguration(this.configuration, entry.index, confState, context)
  }

  // --- State changes ------------------------------------------------------------------------------------------------

  /** True if leadership changed since the last `noticeLeadership`. */
  get isRoleNew(): boolean {
    return this.isLeader !== this.wasLeader
  }

  /** Returns true if leadership was gained or lost. On a loss, fails the requests that need a leader. */
  noticeLeadership(): boolean {
    if (!this.isRoleNew) return false
    this.wasLeader = this.isLeader
    this.sweeps.reset()
    if (!this.isLeader) {
      this.writes.rejectQueued(this.notLeader())
      this.reads.failAll()
    }
    return true
  }

  /** Fails requests whose deadline has passed. A proposed write may still be applied, so its outcome is unknown. */
  expire(nowMs: number): void {
    if (this.phase.kind === 'running') this.noteBusy()
    const dueMs = this.suspendsDeadlines ? Number.NEGATIVE_INFINITY : nowMs - this.backlogMs
    this.writes.expire(dueMs)
    this.reads.tick(dueMs)
  }

  /** Reports that requests wait only for work that is making progress. They do not time out meanwhile. */
  noteBusy(): void {
    const { clock, timeoutMsMax = 0 } = this.options
    if (this.isLeader) this.busyUntilMs = clock.now() + Math.max(busyMs, timeoutMsMax)
  }

  /** Stays true after a loss of leadership. Otherwise a handover would time out every write that has waited, with an unknown outcome. */
  get suspendsDeadlines(): boolean {
    return this.options.clock.now() < this.busyUntilMs
  }

  /** How much the node's backlog extends deadlines. It is 0 at a former leader, whose writes wait for an election, not for other shards. */
  private get backlogMs(): number {
    return this.isLeader && this.writes.isWaiting ? this.options.backlog.delayMs : 0
  }

  /** Whether callers should wait beyond their timeouts. A long read delays nothing else, so it suspends no deadline at the replica. */
  get isBusyLeader(): boolean {
    return this.suspendsDeadlines || this.backlogMs > 0 || this.reads.long.isBusy
  }

  /** Reloads the replica after a snapshot has replaced its rows. */
  installed(): void {
    const meta = this.state.checkpointed
    assert(meta !== null, 'a snapshot was installed and left no checkpoint')
    this.advance({ kind: 'installCompleted' })
    this.marks.clear()
    this.machine.reload()
    this.configuration = decodeConfiguration(meta.configuration)
    this.appliedIndex = meta.index
    this.appliedTerm = meta.term
    this.staleReads.applied(this.appliedIndex)
    // The snapshot covers these entries but does not reveal the outcome of their writes. It may also have the first writes of the next
    // entry, whose callers would otherwise get the results of that entry's remaining writes.
    this.writes.abandonUpTo(meta.index + Number(this.isSplit), 'a snapshot replaced the entry')
    this.noticeSplit()
  }

  /** Whether the replica has applied anything that its last checkpoint lacks, even if only the first writes of a batch. */
  get isAheadOfCheckpoint(): boolean {
    return this.appliedIndex > (this.state.checkpointed?.index ?? 0) || this.sharingWrites > 0
  }

  /** The memory that a checkpoint frees. */
  get unwrittenBytes(): number {
    return this.state.memtableBytes + this.machine.unwrittenBytes
  }

  /** Completes the rows and returns their metadata. The caller must freeze them before another entry is applied. */
  prepareCheckpoint(): CheckpointMeta {
    assert(!this.machine.isPartial, 'a checkpoint of a partly applied entry')
    // Without its sessions, a checkpoint would let a retried write apply again after a restart or in a snapshot.
    this.machine.flush()
    if (this.isSplit) this.marks.overtake(this.appliedIndex)
    return this.checkpointMetaAt({ index: this.appliedIndex, term: this.appliedTerm })
  }

  checkpointMetaAt({ index, term }: Pick<Entry, 'index' | 'term'>): CheckpointMeta {
    return { index, term, configuration: encodeConfiguration(this.configuration) }
  }

  /** Stops participating. The halt must be permanent if votes or acknowledged entries may be lost. */
  halt(why: string, isPermanent = true): void {
    if (this.halted !== null) return
    const error = new RoundhouseError('QUARANTINED', { shard: this.group, why })
    const writes = this.writes.takeQueued()
    this.advance({ kind: 'halted', reason: why })
    this.options.onHalt(this, why, isPermanent)
    this.close(error)
    reject(writes, error)
  }

  /** Fails all pending requests. */
  close(error: RoundhouseError): void {
    this.closed ??= error
    this.writes.rejectQueued(error)
    this.writes.abandonUpTo(Number.POSITIVE_INFINITY, error.message)
    this.reads.failAll()
  }

  /** Whether this leader is replicating to an active replica that lags by at most `lagEntriesMax` entries. */
  isCaughtUp(replica: number, lagEntriesMax: number): boolean {
    const progress = this.raft.progressOf(replica)
    if (progress?.state !== 'replicate') return false
    // Accept activity in either of the last two election timeouts. CheckQuorum resets `isRecentlyActive`, so a caller
    // that polls at the same interval could otherwise see false forever.
    if (!progress.isRecentlyActive && !progress.wasActiveBefore) return false
    return progress.match + lagEntriesMax >= this.raft.lastIndex
  }

  otherVoters(): readonly number[] {
    return this.configuration.confState.voters.filter(id => id !== this.id)
  }

  proposeChange(change: ConfChange): boolean {
    return this.isLeader && this.raft.proposeConfChange(change) === 'ok'
  }
}
