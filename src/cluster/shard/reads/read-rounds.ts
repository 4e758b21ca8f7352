/**
 * Confirms the waiting reads of all groups with one frame per peer, without stepping Raft and without clocks. It is
 * ReadIndex (thesis §6.4) for a whole node, and it serves followers as well as leaders.
 *
 * A request lists (replica, term) for each group, and the response has a bit for each replica that is still in that
 * term. If a quorum was in term T after a read arrived, no later leader had been elected when it arrived. The commit
 * index of the leader of T then covers every write that was acknowledged before the read. A leader knows that index. A
 * follower gets it as a *confirmation* in the leader's response, so with three voters it needs only that one response.
 *
 * A leader queries only a quorum: the fastest voters, and preferably nodes that the round goes to anyway. If that takes longer
 * than expected, a second round queries all voters.
 *
 * Rounds are not retransmitted. Reads that a round fails to confirm fall back to Raft or to forwarding (reads.ts).
 *
 * Rounds are not paced, because pipelines and area queries need several in flight. A follower does not commit up to the
 * index in a confirmation, so only Raft's messages change a log.
 */

import { appended } from '../../../base/lib/short-list.ts'
import { isJointQuorum } from '../../../core/raft/quorum.ts'
import type { ConfState } from '../../../core/raft/types.ts'
import type { HostLimits, HostOptions, Loop } from '../loop/host-options.ts'
import type { Replicas } from '../loop/replicas.ts'
import {
  type Confirmation,
  queryCells,
  type RoundFrame,
  type RoundRequest,
  type RoundResponse,
} from '../ports.ts'
import type { Replica } from '../replica/replica.ts'
import { PeerLatencies } from './peer-latencies.ts'
import { RoundTable } from './round-table.ts'

/** A round is forgotten after this many ticks. Its reads have fallen back by then. */
const roundTicksMax = 4
/** A follower that lacks more committed entries than this gets no confirmation, because forwarding is faster. */
const lagEntriesMax = 1_000
/** A node that the round goes to anyway is preferred unless it is this much slower than another. */
const tolerance = { factor: 1.25, ms: 1 }
/** A quorum is overdue after this multiple of its expected time, plus the interval of the check. */
const overdue = { factor: 3, checkMs: 5 }

/** One group's part of a round. */
interface ReadQuery {
  readonly replica: Replica
  /** The last wave of reads that had arrived when the round started. */
  readonly wave: number
  readonly term: number
  /** The replicas that were in the term after the round had started. */
  readonly agreed: number[]
  /** The leader's commit index, or 0 until its confirmation arrives. */
  index: number
  /** Only a follower gets one. */
  confirmation: Confirmation | null
  /** The number of outstanding responses, or 0 once the query is decided. */
  awaited: number
}

/** The part of a round that goes to one node. */
interface NodeRequest {
  readonly node: string
  readonly queries: ReadQuery[]
  readonly cells: number[]
  hasResponse: boolean
}

interface Round {
  requests: NodeRequest[]
  /** The number of queries that wait for responses. */
  undecided: number
  /** The latency of the slowest node that a leader relies on, or 0 if all voters are queried. */
  expectedMs: number
  readonly startedMs: number
}

export class ReadRounds {
  private readonly options: HostOptions
  private readonly limits: HostLimits
  private readonly loop: Loop
  private readonly replicas: Replicas
  /** Identifies this process, so that a response to an earlier one cannot match a round with the same number. */
  private epoch: number | null = null
  private readonly rounds: RoundTable<Round>
  /** The round that this turn fills. */
  private next: Round | null = null
  /** The leaders that join it. They choose last, when the nodes that the followers need are known. */
  private leaders: Replica[] = []
  private readonly latencies = new PeerLatencies()
  /** The rounds in which a leader has left voters out, until they are decided or overdue. A check is scheduled if there is one. */
  private narrow: number[] = []
  private inbox: { readonly from: string; readonly frame: RoundFrame }[] = []
  private inboxCells = 0

  constructor(options: HostOptions, limits: HostLimits, loop: Loop, replicas: Replicas) {
    this.options = options
    this.limits = limits
    this.loop = loop
    this.replicas = replicas
    this.rounds = new RoundTable(limits.readRoundsMax, roundTicksMax)
  }

  get isAvailable(): boolean {
    return !this.rounds.isFull
  }

  /** Takes the replica's queued reads. They join the round of this turn, never one that has already been sent. */
  add(replica: Replica): void {
    if (!replica.reads.closeWave()) return
    if (!this.isAvailable || replica.raft.isSoleVoter) replica.reads.fallBack()
    else if (replica.isLeader) this.leaders = appended(this.leaders, replica)
    else this.enqueue(replica, false)
  }

  /** Sends the round of this turn. */
  start(): void {
    const { leaders } = this
    if (leaders.length > 0) {
      this.leaders = []
      for (const replica of leaders) this.enqueue(replica, true)
    }
    const round = this.next
    this.next = null
    if (round === null || round.undecided === 0) return
    this.epoch ??= this.options.random.bytes(7).reduce((sum, byte) => (sum % 2 ** 44) * 256 + byte, 0)
    const number = this.rounds.add(round)
    for (const { node, cells } of round.requests) {
      this.latencies.queried(node, number, round.startedMs)
      this.options.outbox.sendRound(node, { kind: 'request', epoch: this.epoch, number, cells })
    }
    if (round.expectedMs > 0 && this.narrow.push(number) === 1) this.scheduleCheck()
  }

  private enqueue(replica: Replica, isNarrow: boolean): void {
    this.next ??= { requests: [], undecided: 0, expectedMs: 0, startedMs: this.options.clock.now() }
    const round = this.next
    const { id, raft, reads, configuration } = replica
    const { confState } = configuration
    const index = raft.completeCommit
    const query: ReadQuery = {
      replica,
      wave: reads.lastWave,
      term: raft.term,
      agreed: [id],
      index,
      confirmation: null,
      awaited: 0,
    }
    if (replica.isLeader ? index > 0 : reads.mayFollow) {
      const isLeaderEnough = !replica.isLeader && isJointQuorum(confState, [id, raft.lead])
      const quorum = isNarrow ? this.chooseQuorum(round, replica) : null
      for (const { replica: to, node } of configuration.members) {
        const isAsked = isLeaderEnough ? to === raft.lead : isVoter(confState, to)
        if (to === id || !isAsked) continue
        if (quorum?.includes(to) === false && !this.latencies.isOutdated(node, round.startedMs)) continue
        const request = requestTo(round, node)
        if (request === undefined)
          round.requests = appended(round.requests, {
            node,
            queries: [query],
            cells: [to, id, raft.term],
            hasResponse: false,
          })
        else {
          request.queries.push(query)
          request.cells.push(to, id, raft.term)
        }
        query.awaited++
      }
    }
    if (query.awaited > 0) round.undecided++
    else reads.fallBack()
  }

  /** Returns the leader and the voters that complete its quorum, or null if too few are known to respond. */
  private chooseQuorum(round: Round, { id, configuration }: Replica): number[] | null {
    const { confState, members } = configuration
    let quorum = [id]
    while (!isJointQuorum(confState, quorum)) {
      let best = 0
      let bestMs = Number.POSITIVE_INFINITY
      for (const { replica, node } of members) {
        if (quorum.includes(replica) || !isVoter(confState, replica)) continue
        const latencyMs = this.latencies.latencyMs(node, round.startedMs)
        const ms =
          requestTo(round, node) === undefined ? tolerance.factor * latencyMs + tolerance.ms : latencyMs
        if (ms >= bestMs) continue
        best = replica
        bestMs = ms
      }
      if (best === 0) return null
      quorum = quorum.length === 1 ? [id, best] : [...quorum, best]
      round.expectedMs = Math.max(round.expectedMs, bestMs)
    }
    return quorum
  }

  /** The check runs in a turn, after the responses that have arrived. A busy node would otherwise blame its peers. */
  private scheduleCheck(): void {
    this.options.clock.after(overdue.checkMs, () => {
      this.narrow = this.narrow.filter(number => this.rounds.get(number) !== undefined)
      if (this.narrow.length > 0) this.loop.complete(() => this.repeatOverdue())
    })
  }

  private repeatOverdue(): void {
    if (this.loop.isStopped) return
    const nowMs = this.options.clock.now()
    const waiting = new Set<Replica>()
    this.narrow = this.narrow.filter(number => {
      const round = this.rounds.get(number)
      if (round === undefined) return false
      if (nowMs < round.startedMs + overdue.factor * round.expectedMs + overdue.checkMs) return true
      for (const { replica, wave } of round.requests.flatMap(({ queries }) => queries))
        if (replica.isLeader && replica.reads.isUnconfirmed(wave)) waiting.add(replica)
      return false
    })
    // The new round starts after all closed waves have arrived, so it may confirm them like any other.
    if (this.isAvailable) for (const replica of waiting) this.enqueue(replica, false)
    if (this.narrow.length > 0) this.scheduleCheck()
  }

  /** Queues a frame for the next turn. Returns false if it ends within a query or the queue is full. */
  receive(from: string, frame: RoundFrame): boolean {
    if (frame.kind === 'request' && frame.cells.length % queryCells !== 0) return false
    if (this.inboxCells >= queryCells * this.limits.inboxMax) return false
    this.inboxCells += queryCells + cellsOf(frame)
    this.inbox = appended(this.inbox, { from, frame })
    return true
  }

  stepInbox(): void {
    if (this.inbox.length === 0) return
    const { inbox } = this
    this.inbox = []
    this.inboxCells = 0
    for (const { from, frame } of inbox) {
      if (frame.kind === 'request') this.options.outbox.sendRound(from, this.respond(frame))
      else this.count(from, frame)
    }
  }

  private respond({ epoch, number, cells: queries }: RoundRequest): RoundResponse {
    const count = queries.length / queryCells
    const agreed = new Array<number>(Math.ceil(count / 8))
    let confirmations: Confirmation[] = []
    for (let position = 0; position < count; position++) {
      if (position % 8 === 0) agreed[position >> 3] = 0
      const at = position * queryCells
      // Replica IDs are unique in the cluster, so a request that reaches the wrong node after a change of address gets no bit.
      const replica = this.replicas.get(queries[at]!)
      if (replica === undefined || replica.halted !== null || replica.isDiverged) continue
      const { raft } = replica
      // A replica that has not heard from the leader since it started may have lost its state without knowing it yet.
      if (raft.term !== queries[at + 2] || raft.lead === 0) continue
      agreed[position >> 3]! |= 1 << (position & 7)
      // A new leader's commit index may be behind its predecessor's (Raft §8).
      const commit = raft.completeCommit
      if (commit === 0) continue
      // In this state, the follower's log has been compared with the leader's, and it needs no snapshot.
      const progress = raft.progressOf(queries[at + 1]!)
      if (progress?.state !== 'replicate' || progress.match + lagEntriesMax < commit) continue
      const stampMs = replica.stampMs()
      if (stampMs === null) continue
      const configurationIndex = replica.configuration.index
      confirmations = appended(confirmations, { position, commit, configurationIndex, stampMs })
    }
    return { kind: 'response', epoch, number, agreed, confirmations }
  }

  private count(from: string, { epoch, number, agreed, confirmations }: RoundResponse): void {
    const nowMs = this.loop.delays.turnMs
    if (epoch === this.epoch) this.latencies.responded(from, number, nowMs)
    const round = epoch === this.epoch ? this.rounds.get(number) : undefined
    const request = round && requestTo(round, from)
    if (round === undefined || request === undefined || request.hasResponse) return
    request.hasResponse = true
    const { queries, cells } = request
    for (const confirmation of confirmations) {
      const query = queries[confirmation.position]
      if (query === undefined || query.index > 0) continue
      query.index = confirmation.commit
      query.confirmation = confirmation
      // The leader may announce this commit late. A complete commit index names an entry of the leader's own term.
      query.replica.raft.raft.commitPosition({ index: query.index, term: query.term })
      this.loop.dirty.add(query.replica)
    }
    for (let position = 0; position < queries.length; position++) {
      const query = queries[position]!
      if (query.awaited === 0) continue
      query.awaited--
      const isAgreed = ((agreed[position >> 3] ?? 0) & (1 << (position & 7))) !== 0
      if (isAgreed) query.agreed.push(cells[position * queryCells]!)
      else this.latencies.doubt(from, nowMs)
      if (isConfirmed(query)) {
        const { replica, wave, index, confirmation } = query
        query.awaited = 0
        replica.reads.confirm(wave, index, confirmation?.stampMs ?? null)
        this.loop.dirty.add(replica)
      } else if (query.awaited === 0) this.fallBack(query)
      if (query.awaited === 0) round.undecided--
    }
    if (round.undecided === 0) this.rounds.delete(number)
  }

  private fallBack({ replica, wave }: ReadQuery): void {
    if (!replica.reads.isUnconfirmed(wave)) return
    replica.reads.fallBack()
    this.loop.dirty.add(replica)
  }

  tick(): void {
    this.rounds.tick()
  }
}

function requestTo({ requests }: Round, node: string): NodeRequest | undefined {
  for (const request of requests) if (request.node === node) return request
  return undefined
}

const isVoter = ({ voters, votersOutgoing }: ConfState, id: number) =>
  voters.includes(id) || votersOutgoing.includes(id)

/** The size of a frame in numbers. */
function cellsOf(frame: RoundFrame): number {
  return frame.kind === 'request' ? frame.cells.length : frame.agreed.length + 4 * frame.confirmations.length
}

function isConfirmed({ replica, agreed, index, confirmation }: ReadQuery): boolean {
  const { configuration } = replica
  // Only the leader's configuration is certain to intersect that of any later leader (Raft §6).
  if (confirmation !== null && confirmation.configurationIndex !== configuration.index) return false
  return index > 0 && isJointQuorum(configuration.confState, agreed)
}
