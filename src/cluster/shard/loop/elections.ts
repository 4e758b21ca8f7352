import type { MessageKind } from '../../../core/raft/types.ts'
import type { Replica } from '../replica/replica.ts'
import type { HostOptions, Loop } from './host-options.ts'
import type { JournalWriter } from './journal-writer.ts'
import type { Replicas } from './replicas.ts'

/** The most entries by which a transfer target may lag. It receives them before it campaigns. */
const successorLagMax = 1_000

/** A former leader that sends one of these has handed over or stepped down, so its silence did not cause the election. */
export const electionKinds: ReadonlySet<MessageKind> = new Set([
  'MsgTimeoutNow',
  'MsgPreVote',
  'MsgPreVoteResp',
  'MsgVote',
  'MsgVoteResp',
])

/**
 * Triggers elections and leadership transfers ahead of Raft's own timeouts: when a leader's process is known to be
 * dead, when this node is shutting down, or when its disk hangs.
 */
export class Elections {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly replicas: Replicas
  private readonly journal: JournalWriter
  /** Ticks until the replica campaigns. */
  private readonly campaigns = new Map<Replica, number>()
  private deadNodes: string[] = []
  /**
   * Stops all campaigns, including requested transfers, because this node is shutting down and leadership would only
   * move again. Current leaders keep leading, and a sole voter leads until the end.
   */
  isStandingDown = false

  constructor(options: HostOptions, loop: Loop, replicas: Replicas, journal: JournalWriter) {
    this.options = options
    this.loop = loop
    this.replicas = replicas
    this.journal = journal
  }

  /** Schedules a campaign for the next tick. */
  campaign(replica: Replica): void {
    this.campaigns.set(replica, 0)
  }

  forget(replica: Replica): void {
    this.campaigns.delete(replica)
  }

  /** Records that the process of `node` is down, so that its followers need not wait for a timeout. */
  noteDead(node: string): void {
    this.deadNodes.push(node)
    this.loop.wake()
  }

  /** Followers of a dead process forget their leader and campaign after a random delay, to avoid split votes. */
  replaceDeadLeaders(): void {
    const nodes = this.deadNodes
    if (nodes.length === 0) return
    this.deadNodes = []
    for (const node of nodes)
      for (const replica of this.replicas.all()) {
        if (replica.isLeader || replica.leaderNode !== node || replica.halted !== null) continue
        replica.raft.forgetLeader()
        this.campaigns.set(replica, 1 + this.options.random.below(6))
        this.loop.dirty.add(replica)
      }
  }

  tick(): void {
    this.onDiskState()
    if (this.isStandingDown) this.campaigns.clear()
    for (const [replica, ticks] of this.campaigns) {
      if (ticks > 0) this.campaigns.set(replica, ticks - 1)
      else {
        this.campaigns.delete(replica)
        if (replica.raft.lead === 0) replica.raft.campaign()
        this.loop.dirty.add(replica)
      }
    }
  }

  /** Whether `tick` has nothing to do, and all election timers run. */
  get isIdle(): boolean {
    return this.campaigns.size === 0 && !this.journal.isWriting && !this.isStandingDown
  }

  /** Whether election timers may run. They pause while the disk hangs, since a candidate must persist its vote. */
  get mayCampaign(): boolean {
    return !this.journal.isHung && !this.isStandingDown
  }

  /**
   * A node with a hung disk cannot acknowledge writes, so it transfers leadership to a caught-up follower. The transfer
   * needs no local write. If it has not completed after an election timeout, the leader steps down. A sole voter keeps
   * leading, so that committed data stays readable.
   */
  private onDiskState(): void {
    const { journal } = this
    if (!journal.isWriting) return
    journal.ticks++
    const isFirst = journal.ticks === journal.hungTicks
    if (!isFirst && journal.ticks !== this.options.raft.electionTicks) return
    if (isFirst)
      this.options.log.warn('the disk is hung: a journal write has stalled, transferring leadership', {
        ticks: journal.ticks,
      })
    for (const replica of this.replicas.all()) {
      const others = replica.otherVoters()
      if (!replica.isLeader || others.length === 0) continue
      const successor = others.find(id => replica.isCaughtUp(id, successorLagMax))
      if (isFirst && successor !== undefined) replica.raft.transferLeader(successor)
      else replica.raft.stepDown()
      this.loop.dirty.add(replica)
    }
  }
}
