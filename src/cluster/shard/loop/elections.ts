import { type Message, type MessageKind, none } from '../../../core/raft/types.ts'
import type { Replica } from '../replica/replica.ts'
import type { HostOptions, Loop } from './host-options.ts'
import type { JournalWriter } from './journal-writer.ts'
import type { Replicas } from './replicas.ts'

/** A campaign that has produced no leader is repeated after this many ticks, and then after twice as many each time. */
const firstRetryTicks = 4

/** A former leader that sends one of these has handed over or stepped down, so its silence did not cause the election. */
export const electionKinds: ReadonlySet<MessageKind> = new Set([
  'MsgTimeoutNow',
  'MsgPreVote',
  'MsgPreVoteResp',
  'MsgVote',
  'MsgVoteResp',
])

/** A replica's knowledge that its group has no leader. It lasts until there is one, or until Raft's timeout is as quick. */
interface Vacancy {
  /** Ticks until the next campaign, and from that one to the next. */
  ticks: number
  retryTicks: number
  /** Ticks since the vacancy was opened. */
  ageTicks: number
  term: number
  /** Whether the replica has left the current attempt to a better candidate. */
  hasYielded: boolean
  /** Whether this replica's own transfer has caused the vacancy. */
  readonly isOwn: boolean
}

/**
 * Starts elections ahead of Raft's own timeouts: when a leader is known to be dead or demoted, or a transfer has failed.
 *
 * All survivors request pre-votes at once. To avoid a split vote, they grant them only to a better candidate, and respond to a
 * worse one with their own request, so the order in which they notice the death does not matter. Withholding a pre-vote is like
 * losing a message, and an early campaign is like a short timeout, so neither affects safety.
 */
export class Elections {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly replicas: Replicas
  private readonly journal: JournalWriter
  private readonly vacancies = new Map<Replica, Vacancy>()
  private deadNodes: string[] = []
  /**
   * Stops all campaigns, including requested transfers, because this node is shutting down and leadership would only
   * move again. Current leaders keep leading, a sole voter leads until the end, and a failed transfer is reclaimed.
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
    this.open(replica, 0, false)
  }

  /** Makes a leader that was deposed by its own transfer campaign again, unless the group has a leader within `ms`. */
  reclaim(replica: Replica, ms: number): void {
    const vacancy = this.open(replica, Math.ceil(ms / this.options.tickMs), true)
    if (ms === 0) this.attempt(replica, vacancy)
  }

  private open(replica: Replica, ticks: number, isOwn: boolean): Vacancy {
    const retryTicks = Math.max(ticks, firstRetryTicks)
    const vacancy = { ticks, retryTicks, ageTicks: 0, term: replica.raft.term, hasYielded: false, isOwn }
    this.vacancies.set(replica, vacancy)
    return vacancy
  }

  isReclaiming(replica: Replica): boolean {
    return this.vacancies.get(replica)?.isOwn === true
  }

  forget(replica: Replica): void {
    this.vacancies.delete(replica)
  }

  /** Records that the process of `node` is down, so that its followers need not wait for a timeout. */
  noteDead(node: string): void {
    this.deadNodes.push(node)
    this.loop.wake()
  }

  replaceDeadLeaders(): void {
    const nodes = this.deadNodes
    if (nodes.length === 0) return
    this.deadNodes = []
    for (const node of nodes)
      for (const replica of this.replicas.all()) if (replica.leaderNode === node) this.replaceLeader(replica)
  }

  /**
   * Called when the election timeout of `first` has passed. While the leaders gather on one node, separate timeouts would make clients wait
   * for the longest of them, and would elect successors on several nodes. So every other replica that has received nothing from the same
   * leader's node since `tick` campaigns now too.
   */
  followTimeout(first: Replica, tick: number): void {
    const node = first.lastLeader
    if (node === null || this.vacancies.has(first) || (this.options.successorOrder?.() ?? []).length === 0)
      return
    this.open(first, firstRetryTicks, false)
    for (const replica of this.replicas.all())
      if (replica.leaderNode === node && replica.lastLeaderTick <= tick) this.replaceLeader(replica)
  }

  private replaceLeader(replica: Replica): void {
    if (replica.isLeader) return
    replica.raft.forgetLeader()
    this.attempt(replica, this.open(replica, 0, false))
  }

  private attempt(replica: Replica, vacancy: Vacancy): void {
    vacancy.ticks = vacancy.retryTicks
    vacancy.hasYielded = false
    if (vacancy.isOwn ? !this.journal.isHung : this.mayCampaign) replica.raft.campaign()
    this.loop.touch(replica)
  }

  /** Whether Raft should step this pre-vote request. */
  admitsPreVote(replica: Replica, request: Message): boolean {
    const { raft } = replica.raft
    if (request.term !== raft.term + 1) return true
    // A leader that campaigns has stepped down, so there is no reason to protect it from candidates.
    if (request.from === raft.leader) raft.forgetLeader()
    const vacancy = this.vacancies.get(replica)
    if (vacancy === undefined || raft.leader !== none) return true
    // The order comes from gossip, so two survivors may each rank itself first. The order of IDs ends that stalemate.
    const order = vacancy.ageTicks < firstRetryTicks ? this.options.successorOrder?.() : undefined
    if (isBetter(request, replica, order ?? [])) {
      raft.withdraw()
      vacancy.hasYielded = true
      return true
    }
    if (vacancy.hasYielded) return false
    // A replica that cannot campaign must not stand in the way.
    if (raft.role !== 'preCandidate') return true
    // This replica is the better candidate, so it repeats its request. The sender may have ignored the first, before it knew of the death.
    raft.campaign()
    this.loop.dirty.add(replica)
    return false
  }

  tick(): void {
    for (const [replica, vacancy] of this.vacancies) {
      const { lead, term } = replica.raft
      vacancy.ageTicks++
      if (lead !== none || replica.halted !== null) this.vacancies.delete(replica)
      else if (term !== vacancy.term) {
        // The vote itself has started, and another campaign would only interrupt it.
        vacancy.term = term
        vacancy.ticks = vacancy.retryTicks
      } else if (vacancy.ticks > 0) {
        if (!this.journal.isPending(replica.id)) vacancy.ticks--
      } else if (vacancy.retryTicks >= 2 * this.options.raft.electionTicks) this.vacancies.delete(replica)
      else {
        vacancy.retryTicks *= 2
        this.attempt(replica, vacancy)
      }
    }
  }

  /** Whether `tick` has nothing to do, and all election timers run. */
  get isIdle(): boolean {
    return this.vacancies.size === 0 && !this.journal.isWriting && !this.isStandingDown
  }

  /** Whether election timers may run. They pause while the disk hangs, since a candidate must persist its vote. */
  get mayCampaign(): boolean {
    return !this.journal.isHung && !this.isStandingDown
  }
}

/**
 * Orders candidates by their logs (Raft §5.4.1), and then by `order`, so that gathered leaders get one successor. Without that order,
 * a permutation of their IDs spreads the leaders over the nodes.
 */
function isBetter({ from, logTerm, index }: Message, replica: Replica, order: readonly string[]): boolean {
  const { id, log } = replica.raft.raft
  const rankOf = (each: number) => order.indexOf(replica.nodeOf(each) ?? '')
  const scrambled = (each: number) => Math.imul(each, 0x9e3779b1)
  const byLog = logTerm - log.lastTerm() || index - log.lastIndex()
  return (byLog || rankOf(id) - rankOf(from) || scrambled(from) - scrambled(id)) > 0
}
