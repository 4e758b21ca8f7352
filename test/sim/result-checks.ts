/**
 * Checks results at the point where callers receive them:
 *
 * - A linearizable read reflects every commit that preceded it (Raft thesis §6.4). No replica serves older rows than it
 *   has served before, even across restarts.
 * - A read is confirmed by a quorum of the leader's configuration that was in the leader's term after the read arrived.
 *   Earlier responses do not prove current leadership.
 * - A follower expires keys by a time that its leader's clock has shown since the read arrived, or a later one.
 * - A write that was reported as rejected is never committed, whichever replica leads next.
 */

import { toLatin1 } from '../../src/base/lib/bytes.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import { queryCells, type RoundFrame } from '../../src/cluster/shard/ports.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import type { Read, Write } from '../../src/cluster/shard/writes/proposal.ts'
import type { StateMachine } from '../../src/core/commands/machine/machine.ts'
import type { ConfState, Message } from '../../src/core/raft/types.ts'
import { groupIdOf, isQuorum } from './ledger.ts'
import type { Ledgers } from './ledgers.ts'

/** What a replica has received that can confirm its reads. Times are positions in the order of events. */
class Evidence {
  private term = 0
  /** When the first heartbeat with each context was sent. */
  private readonly started = new Map<string, number>()
  /** For each voter, the start of the latest heartbeat that it has responded to. */
  readonly byHeartbeat = new Map<number, number>()
  /** For each voter, when it last agreed to a query of a round. */
  readonly byRound = new Map<number, number>()
  /** When a leader last sent a confirmation, for each configuration that it had. */
  readonly grants = new Map<ConfState, number>()
  /** The leader's clock at each confirmation. */
  readonly clocks: { readonly order: number; readonly ms: number }[] = []

  start({ term, context }: Message, order: number): void {
    if (term !== this.term) {
      this.started.clear()
      this.byHeartbeat.clear()
    }
    this.term = term
    const round = toLatin1(context)
    if (!this.started.has(round)) this.started.set(round, order)
  }

  respond({ from, term, context }: Message): void {
    const started = this.started.get(toLatin1(context))
    if (term === this.term && started !== undefined) raise(this.byHeartbeat, from, started)
  }
}

function raise<Key>(times: Map<Key, number>, key: Key, order: number): void {
  times.set(key, Math.max(order, times.get(key) ?? 0))
}

interface ReadsInside {
  readonly requested: readonly { readonly number: number; readonly reads: readonly Read[] }[]
}

/** The private fields of a replica's writes. */
interface WritesInside {
  noteProposed: (index: number, writes: Write[], computed?: unknown) => void
}

export class ResultChecks {
  private readonly ledgers: Ledgers
  /** The evidence of each replica in its current process. */
  private readonly evidence = new Map<number, Evidence>()
  private order = 0
  private readonly arrivals = new WeakMap<Read, number>()
  /** These reads use their replica's own clock, even if it was a follower when they arrived and is one again by now. */
  private readonly confirmedAsLeader = new WeakSet<Read>()
  private readonly nodes = new WeakSet<Node>()
  /** The queries of each request that was received, by route and round. */
  private readonly queries = new Map<string, readonly number[]>()
  /** What each response proves to its receiver. */
  private readonly proofs = new WeakMap<RoundFrame, (() => void)[]>()

  constructor(ledgers: Ledgers) {
    this.ledgers = ledgers
  }

  /** Intercepts the calls to a replica. Called once per replica. */
  watch(node: string, replica: Replica): void {
    this.watchReads(node, replica)
    this.watchRounds(node, replica)
    this.watchWrites(node, replica)
  }

  /** Called when a leader sends a heartbeat. */
  beating(message: Message): void {
    if (message.context.byteLength > 0) this.evidence.get(message.from)?.start(message, ++this.order)
  }

  /** Intercepts the rounds that a node receives. */
  watchNode(node: Node): void {
    if (this.nodes.has(node)) return
    this.nodes.add(node)
    const receive = node.receiveRound.bind(node)
    node.receiveRound = (from, frame) => {
      const route = `${from}>${node.nodeId} ${frame.epoch} ${frame.number}`
      if (frame.kind === 'request') {
        // After a change of addresses, a node can also receive the request that the same round sent to another node.
        const isForNode = frame.cells.some((id, at) => at % queryCells === 0 && node.host.replicas.has(id))
        if (isForNode || !this.queries.has(route)) this.queries.set(route, frame.cells)
      }
      for (const prove of this.proofs.get(frame) ?? []) prove()
      receive(from, frame)
    }
  }

  /** Checks a response against the replicas that it speaks for. */
  sentRound({ nodeId, host }: Node, to: string, frame: RoundFrame): void {
    if (frame.kind === 'request') return
    const cells = this.queries.get(`${to}>${nodeId} ${frame.epoch} ${frame.number}`) ?? []
    const order = ++this.order
    const proofs: (() => void)[] = []
    for (let position = 0; position * queryCells < cells.length; position++) {
      if (((frame.agreed[position >> 3]! >> (position & 7)) & 1) === 0) continue
      const [id = 0, requester = 0, term] = cells.slice(position * queryCells)
      const replica = host.replica(id)
      if (replica?.halted !== null || replica.raft.term !== term) {
        this.ledgers.violated(`${nodeId}: replica ${id} confirms term ${term}, and does not run in that term`)
        continue
      }
      const { log, tracker } = replica.raft.raft
      const { config } = tracker
      const isConfirmation = frame.confirmations.some(each => each.position === position)
      if (isConfirmation && (!replica.isLeader || log.term(log.committed) !== term))
        this.ledgers.violated(
          `${nodeId}: replica ${id} grants a read, and has not committed as leader of ${term}`,
        )
      const ms = isConfirmation ? replica.stampMs()! : 0
      proofs.push(() => {
        const evidence = this.evidence.get(requester)
        if (evidence === undefined) return
        raise(evidence.byRound, id, order)
        if (!isConfirmation) return
        raise(evidence.grants, config, order)
        evidence.clocks.push({ order, ms })
      })
    }
    this.proofs.set(frame, proofs)
  }

  private watchReads(node: string, replica: Replica): void {
    const group = groupIdOf(replica)
    const enqueue = replica.enqueueRead.bind(replica)
    const stale = replica.readStale.bind(replica)
    const { machine } = replica as unknown as { machine: StateMachine }
    const run = machine.read.bind(machine)
    let usedMs = 0
    machine.read = (command, args, options) => {
      usedMs = options.wallNowMs ?? 0
      return run(command, args, options)
    }
    // A long read ends after later ones, and may never have run on the main thread.
    const { long } = replica.reads
    const start = long.start.bind(long)
    const longMs = new WeakMap<object, number>()
    long.start = (read, wallNowMs, role) => {
      longMs.set(read, wallNowMs)
      start(read, wallNowMs, role)
    }
    replica.enqueueRead = read => {
      // Everything that was acknowledged so far is committed up to this index.
      const due = this.ledgers.group(group).commit
      const { log, term } = replica.raft.raft
      if (replica.isLeader && log.term(log.committed) !== term)
        this.ledgers.coverage.see('readBeforeFirstCommit')
      const isAtFollower = read.mayFollow === true && replica.reads.mayFollow
      const arrival = ++this.order
      const settle: typeof read.settle = result => {
        if (result.ok && isAtFollower && !this.confirmedAsLeader.has(watched))
          this.checkClock(node, replica, arrival, longMs.get(watched) ?? usedMs)
        if (result.ok) this.showed(node, replica, due)
        if (isAtFollower) this.ledgers.coverage.see(result.ok ? 'readAtFollower' : 'followerAbandonedRead')
        read.settle(result)
      }
      const watched = { ...read, settle }
      this.arrivals.set(watched, arrival)
      enqueue(watched)
    }
    replica.readStale = (command, args) => {
      const response = stale(command, args)
      this.showed(node, replica, 0)
      return response
    }
  }

  private checkClock(node: string, { id }: Replica, arrival: number, usedMs: number): void {
    const clocks = this.evidence.get(id)?.clocks ?? []
    if (clocks.findLast(({ order, ms }) => order > arrival && ms <= usedMs) === undefined)
      this.ledgers.violated(
        `${node}: replica ${id} serves a read as of ${usedMs} ms, before its leader's clock`,
      )
  }

  private showed(node: string, replica: Replica, due: number): void {
    const { id, appliedIndex } = replica
    const { ledgers } = this
    if (appliedIndex < due)
      ledgers.violated(
        `${node}: replica ${id} answers a read as of ${appliedIndex}; ${due} was committed in group ${replica.group} when it was asked`,
      )
    const ledger = ledgers.ledgers.get(id)
    if (ledger === undefined) return
    if (appliedIndex < ledger.shownApplied)
      ledgers.violated(
        `${node}: replica ${id} answers a read as of ${appliedIndex}, after one as of ${ledger.shownApplied}`,
      )
    ledger.shownApplied = Math.max(ledger.shownApplied, appliedIndex)
  }

  private watchRounds(node: string, replica: Replica): void {
    const { id, group, raft, reads } = replica
    const evidence = new Evidence()
    this.evidence.set(id, evidence)
    const step = replica.step.bind(replica)
    const confirm = reads.confirm.bind(reads)
    replica.step = message => {
      if (message.kind === 'MsgHeartbeatResp' && message.context.byteLength > 0) evidence.respond(message)
      step(message)
    }
    reads.confirm = (number, index, leaderMs = null) => {
      const confirmed = (reads as unknown as ReadsInside).requested
        .filter(batch => batch.number <= number)
        .flatMap(batch => batch.reads)
      if (replica.isLeader) for (const read of confirmed) this.confirmedAsLeader.add(read)
      const last = confirmed.at(-1)
      const arrival = last && this.arrivals.get(last)
      if (arrival !== undefined) {
        const granted = [...evidence.grants].flatMap(([config, order]) => (order > arrival ? [config] : []))
        const configs = leaderMs === null ? [raft.raft.tracker.config] : granted
        const isProof = (times: Map<number, number>) =>
          configs.some(config =>
            isQuorum({ ...config, members: [] }, voter => voter === id || (times.get(voter) ?? 0) > arrival),
          )
        if (isProof(evidence.byHeartbeat)) this.ledgers.coverage.see('readByHeartbeat')
        else if (isProof(evidence.byRound)) this.ledgers.coverage.see('readByRound')
        else
          this.ledgers.violated(
            `${node}: replica ${id} confirms a read of group ${group}, and no quorum of its leader's configuration has responded since it arrived`,
          )
      }
      confirm(number, index, leaderMs)
    }
  }

  private watchWrites(node: string, replica: Replica): void {
    const { id } = replica
    const group = this.ledgers.group(groupIdOf(replica))
    const inside = replica.writes as unknown as WritesInside
    const note = inside.noteProposed.bind(inside)
    const owners = new Map<number, Write | string>()
    // A write whose effects were outdated runs again, and its result then says nothing about that entry.
    const outdated = new Set<string>()
    const applied = replica.writes.applied.bind(replica.writes)
    replica.writes.applied = (entry, results) => {
      for (const [at, { effects }] of results.entries())
        if (effects === 'outdated') outdated.add(`${entry.index} ${entry.term} ${at}`)
      applied(entry, results)
    }
    let splitEntry = ''
    const appliedFirst = replica.writes.appliedFirst.bind(replica.writes)
    replica.writes.appliedFirst = (entry, results) => {
      splitEntry = `${entry.index} ${entry.term}`
      appliedFirst(entry, results)
      splitEntry = ''
    }
    const watched = (index: number, term: number, at: number, write: Write): Write => ({
      ...write,
      settle: result => {
        if (outdated.has(`${index} ${term} ${at}`)) return write.settle(result)
        // An entry that the state machine rejects is committed but changes nothing.
        const isApplied =
          (replica.appliedIndex === index && replica.appliedTerm === term) ||
          splitEntry === `${index} ${term}`
        if (!result.ok && result.isDefinite && !isApplied) {
          group.rejected.add(group.entryHash(index, term))
          if (group.committedTerms[index] === term)
            this.ledgers.violated(
              `${node}: replica ${id} calls a write refused that is committed at ${index} in group ${group.id}`,
            )
        }
        if (result.ok) {
          // Only a retry under the same session may report a revision again.
          const { session } = write
          const owner = session === null ? write : `${toLatin1(session.id)} ${session.sequence}`
          if ((owners.get(result.index) ?? owner) !== owner)
            this.ledgers.violated(`${node}: replica ${id} gives revision ${result.index} to two writes`)
          owners.set(result.index, owner)
        }
        write.settle(result)
      },
    })
    inside.noteProposed = (index, writes, computed) => {
      if (writes.length > 1) this.ledgers.coverage.see('writesShareEntry')
      note(
        index,
        writes.map((write, at) => watched(index, replica.raft.term, at, write)),
        computed,
      )
    }
  }
}
