/**
 * Planned transfers of leadership. Raft's transfer blocks writes until the successor leads (thesis §3.10), so it starts only
 * once that is a matter of round trips, and is aborted when it is not:
 *
 *   probing ──a successor responds and can serve──▶ transferring ──it leads──▶ done
 *   (writes continue)                               (writes wait) ──it is silent──▶ aborted, and writes continue
 *                                                                 └─it deposes the leader but does not lead──▶ reclaimed
 *
 * A probe is a heartbeat whose context is the time at which it was sent. Every release echoes the context, and Raft confirms
 * no read with one of this length. Nothing here affects safety, because Raft tolerates a campaign at any time.
 */
import { type Message, none } from '../../../core/raft/types.ts'
import type { Replica } from '../replica/replica.ts'
import type { Elections } from './elections.ts'
import type { HostOptions, Loop } from './host-options.ts'
import type { JournalWriter } from './journal-writer.ts'

const probeBytes = 6
/** A successor can serve if it has applied what was committed this many ticks ago. */
const lagTicksMax = 2
/** How long a request waits for such a successor. After that, one that only stores the log in time will do. */
const choiceMs = { usual: 2_000, urgent: 100 }
/** A request that no successor has responded to ends after this long. */
const probingMsMax = 4_000
/** A transfer gets this time, which covers a collection or a long turn, plus these round trips and journal syncs. */
const patience = { ms: 100, trips: 4, syncs: 2 }
/** A transfer to the same successor within this time has twice the patience, so that a slow one can lead in the end. */
const repeatMs = 10_000

export const isProbe = ({ context }: Message): boolean => context.length === probeBytes

interface Request {
  /** The replicas that may take over. It is evaluated again before each step. */
  readonly successors: () => readonly number[]
  readonly isUrgent: boolean
  readonly term: number
  readonly sinceMs: number
  readonly firstCommit: number
  /** The commit index at the last few probes, oldest first. */
  readonly commits: number[]
}

interface Transfer {
  readonly to: number
  readonly startedMs: number
  readonly patienceMs: number
  isAborted: boolean
}

export class Transfers {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly journal: JournalWriter
  private readonly elections: Elections
  private readonly requests = new Map<Replica, Request>()
  /** Each replica's latest transfer, until another replica leads. Even an aborted one can still start an election. */
  private readonly latest = new WeakMap<Replica, Transfer>()

  constructor(options: HostOptions, loop: Loop, journal: JournalWriter, elections: Elections) {
    this.options = options
    this.loop = loop
    this.journal = journal
    this.elections = elections
  }

  get isIdle(): boolean {
    return this.requests.size === 0
  }

  /** Transfers the leadership to the first of the successors that proves ready. Callers repeat this until it has happened. */
  request(replica: Replica, successors: Request['successors'], isUrgent = false): void {
    const { raft } = replica.raft
    if (!replica.isLeader || raft.leadTransferee !== none || successors().length === 0) return
    const pending = this.requests.get(replica)
    if (pending?.term === raft.term && (pending.isUrgent || !isUrgent)) {
      if (pending.isUrgent === isUrgent) this.requests.set(replica, { ...pending, successors })
      return
    }
    const sinceMs = Math.floor(this.options.clock.now())
    const request = {
      successors,
      isUrgent,
      term: raft.term,
      sinceMs,
      firstCommit: raft.log.committed,
      commits: [],
    }
    this.requests.set(replica, request)
    this.probe(replica, request)
  }

  forget(replica: Replica): void {
    this.requests.delete(replica)
  }

  tick(): void {
    for (const [replica, request] of this.requests) this.probe(replica, request)
  }

  private probe(replica: Replica, { successors, term, sinceMs, commits }: Request): void {
    const { raft } = replica.raft
    const nowMs = this.options.clock.now()
    const isCurrent = replica.isLeader && raft.term === term && nowMs < sinceMs + probingMsMax
    const targets = isCurrent ? successors() : []
    if (targets.length === 0) {
      this.requests.delete(replica)
      return
    }
    if (commits.push(raft.log.committed) > lagTicksMax + 1) commits.shift()
    const context = Buffer.alloc(probeBytes)
    context.writeUIntBE(Math.floor(nowMs), 0, probeBytes)
    for (const id of targets) raft.sendHeartbeat(id, context)
    this.loop.touch(replica)
  }

  /** Called on a successor. It responds only if it could campaign, accept calls and timestamp writes. */
  admitsProbe(replica: Replica): boolean {
    // A follower without readers applies entries late.
    replica.readAtMs = this.options.clock.now()
    return this.elections.mayCampaign && this.options.hasMetadata?.() !== false && replica.stampMs() !== null
  }

  /** Called after Raft has stepped the response to a probe. */
  responded(replica: Replica, { from, term, context }: Message): void {
    const request = this.requests.get(replica)
    const progress = replica.raft.progressOf(from)
    if (request?.term !== term || !replica.isLeader || progress === undefined) return
    const sentMs = Buffer.from(context).readUIntBE(0, probeBytes)
    if (sentMs < request.sinceMs || !request.successors().includes(from)) return
    const nowMs = this.options.clock.now()
    const canServe = progress.match - progress.unapplied >= request.commits[0]!
    const isOverdue = nowMs >= request.sinceMs + (request.isUrgent ? choiceMs.urgent : choiceMs.usual)
    if (canServe || (isOverdue && progress.match >= request.firstCommit))
      this.start(replica, from, nowMs - sentMs)
  }

  private start(replica: Replica, to: number, tripMs: number): void {
    const { clock, raft, tickMs } = this.options
    const startedMs = clock.now()
    const before = this.latest.get(replica)
    const doubledMs = before?.to === to && startedMs < before.startedMs + repeatMs ? 2 * before.patienceMs : 0
    // The successor's disk is presumably like this one, unless this one hangs.
    const syncMs = this.journal.isHung ? 0 : this.journal.syncMs
    const expectedMs = patience.ms + patience.trips * tripMs + patience.syncs * syncMs
    const patienceMs = Math.min(Math.max(expectedMs, doubledMs), 2 * raft.electionTicks * tickMs)
    const transfer = { to, startedMs, patienceMs, isAborted: false }
    this.requests.delete(replica)
    this.latest.set(replica, transfer)
    replica.raft.transferLeader(to)
    this.watch(replica, transfer)
  }

  /** Aborts the transfer unless the successor keeps acknowledging the entries that it lacks. */
  private watch(replica: Replica, transfer: Transfer): void {
    const matchOf = () => replica.raft.progressOf(transfer.to)?.match ?? 0
    const match = matchOf()
    const check = () => {
      const { raft } = replica.raft
      if (this.loop.isStopped || this.latest.get(replica) !== transfer || !replica.isLeader) return
      if (raft.leadTransferee !== transfer.to) return
      if (matchOf() > match) return this.watch(replica, transfer)
      raft.abortTransfer()
      transfer.isAborted = true
      this.loop.dirty.add(replica)
      this.options.onLeader?.(replica)
    }
    // The check runs in a turn, after the responses that have arrived. A busy node would otherwise blame the successor.
    this.options.clock.after(transfer.patienceMs, () => this.loop.complete(check))
  }

  /** Called when the replica's known leader is no longer `before`. */
  leaderChanged(replica: Replica, before: number): void {
    const transfer = this.latest.get(replica)
    const { leader, vote } = replica.raft.raft
    if (transfer === undefined || leader === replica.id) return
    if (leader !== none) this.latest.delete(replica)
    else if (before === replica.id) {
      // Another voter's response can report the new term before the successor's request arrives, so a missing vote proves nothing.
      // But a successor that campaigns after the abort may lack entries by then, and is worth waiting for only if it got this vote.
      const mayWin = vote === transfer.to || !transfer.isAborted
      this.elections.reclaim(replica, mayWin ? transfer.patienceMs : 0)
    }
  }
}
