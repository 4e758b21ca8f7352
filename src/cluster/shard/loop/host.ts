import { RoundhouseError } from '../../../base/errors.ts'
import { Durations, longDurationBoundsMs } from '../../../base/lib/durations.ts'
import { shortList } from '../../../base/lib/short-list.ts'
import { type TurnBudget, turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { isIdleHeartbeat, type Message } from '../../../core/raft/types.ts'
import { CatchUp } from '../catch-up/catch-up.ts'
import { Images } from '../catch-up/images.ts'
import { SnapshotReceiver } from '../catch-up/snapshot-receiver.ts'
import { Snapshotter } from '../catch-up/snapshotter.ts'
import { Children } from '../doubling/children.ts'
import type { PeerMessage, RoundFrame } from '../ports.ts'
import { ReadRounds } from '../reads/read-rounds.ts'
import { Applier } from '../replica/applier.ts'
import type { Replica } from '../replica/replica.ts'
import { BackgroundBudget } from '../upkeep/background.ts'
import { Checkpointer } from '../upkeep/checkpointer.ts'
import { Compactor } from '../upkeep/compactor.ts'
import { SweepScheduler } from '../upkeep/sweep-scheduler.ts'
import { nodeUncommittedBytesMax, type UncommittedBudget } from '../writes/proposal.ts'
import { Delays } from './delays.ts'
import { DirtyReplicas } from './dirty-replicas.ts'
import { Elections, electionKinds } from './elections.ts'
import { acceptsAppend } from './full-disk.ts'
import { type HostLimits, type HostOptions, hostLimits, type Loop } from './host-options.ts'
import { HungDisk } from './hung-disk.ts'
import { JournalWriter } from './journal-writer.ts'
import { Prefetcher } from './prefetcher.ts'
import { ReadyHandler } from './ready.ts'
import { Recovery } from './recovery.ts'
import { Replicas } from './replicas.ts'
import { isProbe, Transfers } from './transfers.ts'

const isSeriesDue = (replica: Replica) => replica.writes.isSeriesDue

/** A follower without readers learns of a commit with the next append, or after this long. */
const lateCommitMs = 20
/** The messages buffered for a child that has yet to start. An election and the first append take three. */
const earlyMessagesMax = 8

/**
 * The loop that drives all replicas of a node. It has no clock or I/O of its own. Its inputs are frames, completions,
 * requests and ticks, and its effects go through ports. Every turn runs in the same order:
 *
 *   inbound frames → completions → proposals → at most one tick → the Ready of every dirty replica → frames out
 *   → one journal batch → apply → reads → background work
 *
 * Scripts, entries, reads and background work stop when their share of the turn is spent (lib/turn-budget.ts). Raft's messages never wait
 * for a budget.
 *
 * Appends are sent to followers immediately, before the leader's own write is durable.
 *
 * Timers and idle heartbeats do not make a replica dirty unless they cause work. One that has not been dirty for a heartbeat
 * interval is *idle*: its Raft node gets every tick and message, but ticks do not search it for deadlines or deferred work.
 * While all replicas are idle, only the ticks that send heartbeats need a turn.
 */
export class Host implements Loop {
  readonly snapshotter: Snapshotter
  readonly snapshotReceiver: SnapshotReceiver
  readonly images: Images
  readonly catchUp: CatchUp
  readonly checkpointer: Checkpointer
  readonly applier: Applier
  readonly prefetcher: Prefetcher
  readonly background: BackgroundBudget
  readonly dirty = new DirtyReplicas()
  readonly delays: Delays
  isStopped = false
  private readonly options: HostOptions
  private readonly limits: HostLimits
  private readonly budget: TurnBudget
  private readonly journal: JournalWriter
  /** Destroy a replica with the host's `destroy`, which also makes the other components forget it. */
  readonly replicas: Replicas
  readonly compactor: Compactor
  readonly recovery: Recovery
  readonly elections: Elections
  readonly transfers: Transfers
  private readonly hungDisk: HungDisk
  readonly sweeps: SweepScheduler
  private readonly ready: ReadyHandler
  private readonly rounds: ReadRounds
  private progressed = new Set<Replica>()
  private inbox: { readonly from: string; readonly message: Message }[] = []
  /** The messages for the children of a doubling that have yet to start. To Raft, they are merely late. */
  private readonly early = new Map<number, Host['inbox']>()
  private completions: (() => void)[] = []
  private isTickDue = false
  /** If set, the next tick sends heartbeats. Otherwise a few long turns in a row, with one tick each, would cause elections. */
  private isAfterStall = false
  private isScheduled = false
  private isAnnouncementDue = false
  /** Replicas with requests that wait for `release`. */
  private readonly held = new Set<Replica>()
  private endHold: (() => void) | null = null
  /** The ticks so far, without those that were missed during a stall. */
  ticks = 0
  /** The remaining budget at the last full count, minus the bytes proposed since. */
  private readonly uncommitted: UncommittedBudget = { bytesLeft: 0 }
  private onQuiet: (() => void) | null = null
  readonly counters = {
    turns: 0,
    messagesIn: 0,
    messagesDropped: 0,
    /** Entries and snapshots dropped because the disk is full. */
    messagesWithoutSpace: 0,
    /** The times that a replica became a leader. */
    leaderChanges: 0,
  }
  /** Snapshot durations by step: make, receive, install. */
  readonly snapshotDurations = new Durations(longDurationBoundsMs)

  constructor(options: HostOptions) {
    this.options = options
    this.limits = { ...hostLimits, ...options.limits }
    this.budget = turnBudgetOf(options.clock)
    this.delays = new Delays(options.clock)
    const complete = (work: () => void) => this.complete(work)
    const touch = (replica: Replica) => this.touch(replica)
    const durations = this.snapshotDurations
    this.snapshotter = new Snapshotter({ ...options, touch, durations }, complete)
    this.snapshotReceiver = new SnapshotReceiver({ ...options, touch, durations }, complete)
    const { snapshotter } = this
    const journal = new JournalWriter(options, this, batch => this.ready.written(batch))
    const onProgress = (replica: Replica) => void this.progressed.add(replica)
    this.prefetcher = new Prefetcher(options)
    const replicas = new Replicas({
      prefetcher: this.prefetcher,
      host: options,
      loop: this,
      journal,
      snapshotFor: (replica, to) => snapshotter.offer(replica, to),
      loadImage: (replica, load, entry) => this.images.load(replica, load, entry),
      onHalt: replica => {
        this.ready.dropMessagesOf(replica)
        onProgress(replica)
      },
    })
    this.journal = journal
    this.replicas = replicas
    this.background = new BackgroundBudget(options.clock, () => this.wake())
    this.sweeps = new SweepScheduler(options.clock, this)
    this.elections = new Elections(options, this, replicas, journal)
    this.transfers = new Transfers(options, this, journal, this.elections)
    this.hungDisk = new HungDisk(options, this, replicas, journal, this.transfers)
    this.rounds = new ReadRounds(options, this.limits, this, replicas)
    this.catchUp = new CatchUp(options, this.limits, replicas, snapshotter, this.uncommitted)
    this.compactor = new Compactor(options, this.limits, replicas, this.catchUp)
    this.checkpointer = new Checkpointer(options, this.limits, this, replicas, snapshotter, this.compactor)
    this.applier = new Applier(options, this, this.background, this.checkpointer, onProgress)
    this.images = new Images(options, this, replicas, this.compactor)
    this.ready = new ReadyHandler({
      host: options,
      loop: this,
      journal,
      replicas,
      snapshotReceiver: this.snapshotReceiver,
      onInstalled: onProgress,
    })
    this.recovery = new Recovery(options, this, journal, replicas, replica => {
      // A sole voter has no leader to wait for.
      const { voters, votersOutgoing } = replica.configuration.confState
      if (votersOutgoing.length === 0 && voters.length === 1 && voters[0] === replica.id)
        this.elections.campaign(replica)
      this.compactor.compact(replica)
      this.snapshotReceiver.recovered(replica)
      this.images.recovered(replica)
    })
  }

  // --- Replicas -----------------------------------------------------------------------------------------------------

  replica(id: number): Replica | undefined {
    return this.replicas.get(id)
  }

  /** This node's replica of a group, the newest if there are two. */
  group(group: number): Replica | undefined {
    return this.replicas.ofGroup(group)
  }

  /**
   * Like `group`, but catches up for a local read of rows or changes: now, or in the next turn if `mayApply` is false.
   * Returns null if the replica has halted.
   */
  readable(group: number, mayApply = true): Replica | null {
    const replica = this.group(group)
    if (replica === undefined) return null
    if (mayApply) this.applier.catchUp(replica)
    else {
      replica.readAtMs = this.options.clock.now()
      if (replica.hasCommitted) this.touch(replica)
    }
    return replica.halted === null ? replica : null
  }

  /** Whether this node's follower of the group can serve linearizable reads now. */
  readsAtFollower(group: number): boolean {
    return this.group(group)?.reads.mayFollow === true && this.rounds.isAvailable
  }

  /** The replicas under the node's shard count. */
  all(): Iterable<Replica> {
    return this.replicas.current()
  }

  childrenOf(parent: Replica, firstId: number, sinceMs: number, onFilled: () => void): Children {
    const { replicas, background, checkpointer } = this
    const expect = (id: number) => {
      const messages: Host['inbox'] = []
      this.early.set(id, messages)
      return () => {
        this.early.delete(id)
        this.inbox.unshift(...messages)
        this.wake()
      }
    }
    return new Children(
      { ...this.options, loop: this, replicas, background, checkpointer, expect, sinceMs, onFilled },
      parent,
      firstId,
    )
  }

  destroy(id: number): Promise<void> {
    const replica = this.replicas.get(id)
    const destroyed = this.replicas.destroy(id)
    if (replica !== undefined) {
      this.elections.forget(replica)
      this.transfers.forget(replica)
      this.sweeps.forget(replica)
      this.applier.forget(replica)
      this.snapshotter.forget(replica)
      this.snapshotReceiver.forget(replica)
    }
    return destroyed
  }

  /** Handles a journal entry that was found unreadable. */
  entryLost(id: number, index: number, reason: string): void {
    const replica = this.replicas.get(id)
    // A checkpoint can preserve the entry once it is applied.
    if (replica !== undefined) this.applier.catchUp(replica)
    if (replica?.halted === null) this.checkpointer.entryLost(replica, index, reason)
  }

  /** The latest timestamp applied on this node, in Unix milliseconds, or 0. */
  get stampedMs(): number {
    let latestMs = 0
    for (const { logClockMs } of this.replicas.all()) latestMs = Math.max(latestMs, logClockMs)
    return latestMs
  }

  get isDiskHung(): boolean {
    return this.journal.isHung
  }

  /** The current journal write latency, or 0 if there was no recent write. */
  get syncMs(): number {
    return this.journal.syncMs
  }

  // --- Inputs -------------------------------------------------------------------------------------------------------

  /** Queues messages from a peer. */
  receive(from: string, messages: readonly PeerMessage[]): void {
    for (const { message } of messages) {
      if (this.inbox.length >= this.limits.inboxMax) {
        this.counters.messagesDropped++
        continue
      }
      this.inbox.push({ from, message })
    }
    this.wake()
  }

  receiveRound(from: string, frame: RoundFrame): void {
    if (this.rounds.receive(from, frame)) this.wake()
    else this.counters.messagesDropped++
  }

  /** Schedules a tick. Ticks missed during a stall are dropped, because a burst would trigger elections. */
  tick(missedTicks = 0): void {
    const { heartbeatTicks, electionTicks } = this.options.raft
    // After a stall of two election timeouts, the followers no longer wait for this node's heartbeats.
    this.isAfterStall ||= 2 * missedTicks >= heartbeatTicks && missedTicks < 2 * electionTicks
    this.isTickDue = true
    this.wake()
  }

  /** Accounts for ticks that the ticker has left out. */
  skipTicks(count: number): void {
    this.ticks += count
    for (const replica of this.replicas.all()) if (replica.halted === null) replica.raft.raft.skipTicks(count)
  }

  touch(replica: Replica): void {
    this.dirty.add(replica)
    this.wake()
  }

  acknowledged(replica: Replica): void {
    const { raft } = replica
    replica.writes.acknowledged()
    if (raft.hasReady() || replica.isRoleNew) this.dirty.add(replica)
    if (!raft.raft.hasUnannouncedCommit || this.isAnnouncementDue) return
    this.isAnnouncementDue = true
    this.options.clock.after(lateCommitMs, () => this.announceCommits())
  }

  private announceCommits(): void {
    this.isAnnouncementDue = false
    for (const replica of this.replicas.all()) {
      if (!replica.raft.raft.hasUnannouncedCommit || replica.halted !== null) continue
      replica.raft.raft.announceCommits()
      this.touch(replica)
    }
  }

  /** Holds new requests to user shards in order, until `release` or for at most `ms`. Requests in progress continue. */
  hold(ms: number): void {
    this.release()
    const cancel = this.options.clock.after(ms, () => this.release())
    const endSpan = this.delays.start('backup', null)
    this.endHold = () => {
      cancel()
      endSpan()
    }
  }

  release(): void {
    this.endHold?.()
    this.endHold = null
    const held = [...this.held]
    this.held.clear()
    for (const replica of held) this.touch(replica)
  }

  get isHolding(): boolean {
    return this.endHold !== null
  }

  /** Makes every leader sweep until nothing is due. Called once per cleanup_interval. */
  sweep(): void {
    for (const replica of this.replicas.all()) if (replica.isLeader) this.sweeps.request(replica)
  }

  /** The longest time that a row has been waiting for a sweep, in the shards that this node leads. */
  sweepBacklogMs(): number {
    let longestMs = 0
    for (const replica of this.replicas.all())
      longestMs = Math.max(longestMs, replica.sweeps.backlogMs() ?? 0)
    return longestMs
  }

  /** Fails all pending requests. Resolves when no write is in flight, after which the ports may be closed. */
  async stop(): Promise<void> {
    this.isStopped = true
    const error = new RoundhouseError('SHUTTING_DOWN', {})
    for (const replica of this.replicas.all()) replica.close(error)
    this.background.stop()
    this.budget.setWaiting('shards', false)
    this.budget.setWaiting('background', false)
    // There are no more turns, so run the pending completions now.
    for (const work of this.completions.splice(0)) work()
    if (this.isWriting) await new Promise<void>(resolve => (this.onQuiet = resolve))
  }

  private get isWriting(): boolean {
    return this.journal.isWriting || this.checkpointer.isRunning
  }

  complete(work: () => void): void {
    if (!this.isStopped) {
      this.completions.push(work)
      this.wake()
      return
    }
    work()
    if (!this.isWriting) this.onQuiet?.()
  }

  wake(): void {
    if (this.isScheduled || this.isStopped) return
    this.isScheduled = true
    this.options.schedule(this.runTurn)
  }

  private readonly runTurn = () => {
    this.isScheduled = false
    if (!this.isStopped) this.turn()
  }

  // --- A turn -------------------------------------------------------------------------------------------------------

  private turn(): void {
    const { ticker } = this.options
    this.counters.turns++
    // The ticks of a rest came before this turn's messages.
    ticker?.catchUp()
    this.delays.startTurn()
    this.background.startTurn()
    this.stepInbox()
    this.rounds.stepInbox()
    this.runCompletions()
    this.elections.replaceDeadLeaders()
    const isTick = this.isTickDue
    const { isAfterStall } = this
    this.isAfterStall = false
    if (isAfterStall) this.alignHeartbeats(this.options.raft.heartbeatTicks - 1)
    if (isTick) this.tickAll()
    if (isAfterStall) this.alignHeartbeats(this.ticks % this.options.raft.heartbeatTicks)
    this.sweeps.propose(this.applier.isBehind)
    const dirty = this.dirty.take(this.replicas)
    if (dirty.some(replica => replica.hasQueuedWrites)) this.countUncommitted()
    const { isHolding: isHeld } = this
    const { freeSpace } = this.options
    for (const replica of dirty) {
      replica.activeTick = this.ticks
      this.noticeLeadership(replica)
      if (isHeld && replica.hasQueued && freeSpace?.isOfUsers(replica.group) !== false) this.held.add(replica)
      else {
        replica.proposeQueued(this.catchUp.budgetOf(replica))
        this.rounds.add(replica)
      }
    }
    const isHeartbeat = isTick && this.ticks % this.options.raft.heartbeatTicks === 0
    const untilMs = this.budget.take('shards')
    if (dirty.some(isSeriesDue)) {
      // A script can take a whole turn, and heartbeats must not wait for it.
      if (isHeartbeat || isAfterStall) this.ready.sendFrames(true)
      this.runDueSeries(
        dirty.filter(each => isSeriesDue(each) && !this.held.has(each)),
        untilMs,
      )
    }
    this.rounds.start()
    for (const replica of dirty) {
      this.ready.take(replica)
      this.noticeLeadership(replica)
    }
    this.ready.sendFrames(isHeartbeat || isAfterStall)
    this.journal.write()
    this.applier.run(dirty, replica => isTick && this.isTickOf(replica), untilMs)
    this.runBackground()
    this.budget.setWaiting('shards', this.applier.hasBacklog)
    this.sweeps.collect()
    for (const replica of dirty) if (replica.hasQueued && !this.held.has(replica)) this.touch(replica)
    if (isHeartbeat && this.catchUp.review()) this.reviewed()
    this.checkpointer.startNext(isHeartbeat, dirty)
    if (this.progressed.size > 0) {
      const progressed = this.progressed
      this.progressed = new Set()
      this.options.onProgress(progressed)
    }
    if (dirty.length > 0 || this.journal.isWriting) ticker?.resume()
    else if (isTick) ticker?.rest(this.quietTicks())
  }

  /** Called after each review of the followers' lag. */
  private reviewed(): void {
    this.compactor.retry()
    this.snapshotReceiver.discardLeftovers()
    this.images.review()
    const isSending = this.catchUp.lags.some(({ state, isHurried }) => state === 'snapshot' && isHurried)
    const { state, pace } = this.options
    const isHurried =
      isSending || this.snapshotReceiver.isHurried || this.checkpointer.isCopyUrgent || !pace.yieldsToClients
    state.setBulkShare(isHurried ? 1 : pace.shareOf())
  }

  /** The number of following ticks that would only advance timers, if no replica gets any work meanwhile. */
  private quietTicks(): number {
    if (this.isScheduled || !this.elections.isIdle || !this.transfers.isIdle) return 0
    const { heartbeatTicks } = this.options.raft
    let ticks = heartbeatTicks - 1 - (this.ticks % heartbeatTicks)
    for (const replica of this.replicas.all()) {
      if (replica.halted !== null) continue
      if (!this.isIdle(replica)) return 0
      ticks = Math.min(ticks, replica.raft.raft.quietTicks)
    }
    return ticks
  }

  private runCompletions(): void {
    const { completions } = this
    if (completions.length === 0) return
    this.completions = shortList()
    for (const work of completions) work()
  }

  private runBackground(): void {
    const { applier, background, budget } = this
    if (applier.isBehind || background.hasIncrements) {
      const untilMs = budget.take('background')
      background.runIncrements(untilMs)
      if (applier.isBehind) applier.applyDeferred(untilMs)
    }
    budget.setWaiting('background', (applier.isBehind || background.hasIncrements) && !background.isSpent)
  }

  /**
   * Runs the series of jobs that are due (docs/internals/scripts.md). They may use the whole time until `untilMs`, because even a short
   * series costs its shard a round trip. The shards that get no time go first in the next turn.
   */
  private runDueSeries(due: Replica[], untilMs: number): void {
    const { clock } = this.options
    for (const replica of due.sort((a, b) => a.writes.seriesStartedMs - b.writes.seriesStartedMs)) {
      replica.runSeries(untilMs, this.catchUp.budgetOf(replica))
      if (clock.now() >= untilMs) return
    }
  }

  /** Recounts the budget. Commits only increase it, so the scan is skipped while it is nearly unused. */
  private countUncommitted(): void {
    let bytesLeft = this.options.uncommittedBytesMax ?? nodeUncommittedBytesMax
    if (this.uncommitted.bytesLeft > (bytesLeft * 63) / 64) return
    // A parent or a halted replica applies nothing more. Its proposals would count until it is removed, and that removal needs
    // this budget for a write to the meta shard.
    for (const { raft, children, halted } of this.replicas.all())
      if (children === null && halted === null) bytesLeft -= raft.uncommittedBytes
    this.uncommitted.bytesLeft = bytesLeft
  }

  /** Each replica does its deferred work on one tick per heartbeat, which spreads that work over the ticks. */
  private isTickOf(replica: Replica): boolean {
    return (this.ticks + replica.id) % this.options.raft.heartbeatTicks === 0
  }

  private stepInbox(): void {
    if (this.inbox.length === 0) return
    const { freeSpace, nodeId, tableOf } = this.options
    const inbox = this.inbox
    this.inbox = shortList()
    this.counters.messagesIn += inbox.length
    const isFull = freeSpace?.isFull() === true
    const nowMs = this.delays.turnMs
    for (const { from, message } of inbox) {
      const replica = this.replicas.get(message.to)
      const early = replica === undefined ? this.early.get(message.to) : undefined
      if (early !== undefined && early.length < earlyMessagesMax) early.push({ from, message })
      // Drop messages for unknown or halted replicas. A message never creates a replica.
      if (replica === undefined || replica.halted !== null) continue
      if (this.elections.isStandingDown && message.kind === 'MsgTimeoutNow') continue
      if (
        isFull &&
        message.kind === 'MsgApp' &&
        freeSpace.isOfUsers(replica.group) &&
        !acceptsAppend(message, replica.configuration, { freeSpace, nodeId }, tableOf(replica.group))
      ) {
        this.counters.messagesWithoutSpace++
        continue
      }
      replica.noteSender(message.from, from)
      if (message.kind === 'MsgAppResp') {
        replica.step(message)
        this.acknowledged(replica)
        continue
      }
      if (message.kind === 'MsgApp') {
        if (!this.images.admits(replica, message, from)) continue
        replica.raft.raft.acceptsLateCommits =
          this.applier.isUnread(replica, nowMs) && !replica.waitsForDeadlines
      }
      if (message.kind === 'MsgPreVote' && !this.elections.admitsPreVote(replica, message)) continue
      if (message.kind === 'MsgHeartbeat' && isProbe(message) && !this.transfers.admitsProbe(replica))
        continue
      if (message.kind === 'MsgSnap') this.snapshotReceiver.receive(replica, message)
      else replica.step(message)
      if (message.kind === 'MsgHeartbeatResp' && isProbe(message)) this.transfers.responded(replica, message)
      // A leader that has stepped down campaigns while its followers still take it for their leader. It is not silent.
      if (message.from === replica.raft.lead && !electionKinds.has(message.kind)) {
        replica.lastLeader = from
        replica.lastLeaderTick = this.ticks
        replica.lastLeaderTerm = replica.raft.term
      } else if (from === replica.lastLeader && electionKinds.has(message.kind)) replica.lastLeader = null
      if (isIdleHeartbeat(message)) this.takeNow(replica)
      else this.dirty.add(replica)
    }
  }

  private tickAll(): void {
    this.isTickDue = false
    this.ticks++
    this.hungDisk.tick()
    this.elections.tick()
    this.transfers.tick()
    this.sweeps.tick()
    this.rounds.tick()
    const nowMs = this.options.clock.now()
    const { mayCampaign } = this.elections
    for (const replica of this.replicas.all()) {
      if (replica.halted !== null) continue
      if ((mayCampaign || replica.isLeader) && replica.raft.tick()) this.takeNow(replica)
      if (!this.isIdle(replica)) this.tickActive(replica, nowMs)
    }
    this.snapshotter.tick()
    this.prefetcher.tick(this.replicas, nowMs)
  }

  private tickActive(replica: Replica, nowMs: number): void {
    if (replica.waitsForDeadlines) {
      replica.activeTick = this.ticks
      replica.expire(nowMs)
    }
    if (replica.raft.hasReady()) this.dirty.add(replica)
    if (!this.isTickOf(replica)) return
    this.ready.writeCommit(replica)
    if (replica.hasCommitted) this.dirty.add(replica)
  }

  /** Whether the replica has had its tick for deferred work since it was last dirty. New work always makes it dirty. */
  private isIdle(replica: Replica): boolean {
    return this.ticks - replica.activeTick > this.options.raft.heartbeatTicks
  }

  /** Handles the replica's Ready now. A Ready with more than messages makes the replica dirty, at once or when its write is durable. */
  private takeNow(replica: Replica): void {
    this.ready.take(replica)
    const hasRequests = !this.isIdle(replica) && replica.hasPendingRequests
    // A leader that loses its quorum steps down without producing a Ready.
    const isLeaderNew = replica.isRoleNew || replica.raft.lead !== replica.noticedLead
    if (hasRequests || isLeaderNew || replica.unwritten !== null) this.dirty.add(replica)
  }

  private alignHeartbeats(elapsedTicks: number): void {
    for (const replica of this.replicas.all()) if (replica.isLeader) replica.raft.alignHeartbeat(elapsedTicks)
  }

  private noticeLeadership(replica: Replica): void {
    if (replica.noticeLeadership()) this.roleChanged(replica)
    const { noticedLead: before, raft } = replica
    const isVacated = replica.vacatedTerm === raft.term
    // A message that the leader sent before it stepped down may have arrived since.
    if (isVacated) raft.forgetLeader()
    if (raft.lead === before || replica.halted !== null) return
    replica.noticedLead = raft.lead
    replica.hasKnownLeader = true
    if (raft.lead !== 0) this.elections.forget(replica)
    // A follower's reads wait for a confirmation from the former leader.
    else replica.reads.failWaiting()
    if (isVacated) this.elections.campaign(replica)
    else if (raft.raft.role === 'preCandidate')
      this.elections.followTimeout(replica, this.ticks - this.options.raft.electionTicks)
    this.transfers.leaderChanged(replica, before)
    this.options.onLeader?.(replica)
  }

  private roleChanged(replica: Replica): void {
    this.progressed.add(replica)
    if (!replica.isLeader) return
    this.counters.leaderChanges++
    // Align the heartbeats of all local leaders, or a node with many groups would send a frame to every peer on nearly
    // every tick. This is safe because it never delays the next heartbeat.
    replica.raft.alignHeartbeat(this.ticks % this.options.raft.heartbeatTicks)
    const { group, lastLeader: silent } = replica
    replica.lastLeader = null
    if (silent !== null) {
      const silentMs = (this.ticks - replica.lastLeaderTick) * this.options.tickMs
      this.options.onNotice?.({
        kind: 'election',
        group,
        silent,
        silentMs,
        silentTerm: replica.lastLeaderTerm,
      })
    }
    this.options.log.info('became leader', {
      group: replica.group,
      replica: replica.id,
      term: replica.raft.term,
    })
  }
}
