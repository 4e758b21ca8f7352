/**
 * Checks results at the point where callers receive them:
 *
 * - A linearizable read reflects every commit that preceded it (Raft thesis §6.4). No replica serves older rows than it
 *   has served before, even across restarts.
 * - A read is confirmed by a quorum that responded to heartbeats sent after it arrived. Earlier heartbeats do not prove
 *   current leadership.
 * - A write that was reported as rejected is never committed, whichever replica leads next.
 */
import { toLatin1 } from '../../src/lib/bytes.ts'
import type { Message } from '../../src/raft/types.ts'
import type { Write } from '../../src/shard/proposal.ts'
import type { Replica } from '../../src/shard/replica.ts'
import type { Books } from './books.ts'
import { isQuorum } from './ledger.ts'

/** The heartbeat rounds that confirm a leader's reads, in event order. */
class Rounds {
  private term = 0
  private order = 0
  /** When each read was requested, by its context. */
  private readonly asked = new Map<string, number>()
  /** When the first heartbeat of each round was sent, by round number. */
  private readonly begun = new Map<string, number>()
  /** For each voter, the start of the latest round that it has responded to. */
  private readonly answered = new Map<number, number>()

  ask(context: string): void {
    this.asked.set(context, ++this.order)
  }

  begin({ term, context }: Message): void {
    if (term !== this.term) {
      this.begun.clear()
      this.answered.clear()
    }
    this.term = term
    const round = toLatin1(context)
    if (!this.begun.has(round)) this.begun.set(round, ++this.order)
  }

  answer({ from, term, context }: Message): void {
    const begun = this.begun.get(toLatin1(context))
    if (term === this.term && begun !== undefined)
      this.answered.set(from, Math.max(begun, this.answered.get(from) ?? 0))
  }

  /** Tests whether a voter has responded to a round that started after the read was requested. */
  confirm(context: string): (voter: number) => boolean {
    const asked = this.asked.get(context) ?? Number.POSITIVE_INFINITY
    this.asked.delete(context)
    return voter => (this.answered.get(voter) ?? 0) > asked
  }
}

/** The private fields of a replica's writes. */
interface WritesInside {
  noteProposed: (index: number, writes: Write[]) => void
}

export class Answers {
  private readonly books: Books
  /** The rounds of each replica in its current process. */
  private readonly rounds = new Map<number, Rounds>()

  constructor(books: Books) {
    this.books = books
  }

  /** Intercepts the calls to a replica. Called once per replica. */
  watch(node: string, replica: Replica): void {
    this.watchReads(node, replica)
    this.watchRounds(node, replica)
    this.watchWrites(node, replica)
  }

  /** Called when a leader sends a heartbeat. */
  beating(message: Message): void {
    if (message.context.byteLength > 0) this.rounds.get(message.from)?.begin(message)
  }

  private watchReads(node: string, replica: Replica): void {
    const { group } = replica
    const enqueue = replica.enqueueRead.bind(replica)
    const stale = replica.readStale.bind(replica)
    replica.enqueueRead = read => {
      // Everything that was acknowledged so far is committed up to this index.
      const due = this.books.group(group).commit
      const { log, term } = replica.raft.raft
      if (replica.isLeader && log.term(log.committed) !== term)
        this.books.sightings.see('readBeforeFirstCommit')
      const settle: typeof read.settle = result => {
        if (result.ok) this.showed(node, replica, due)
        read.settle(result)
      }
      enqueue({ ...read, settle })
    }
    replica.readStale = (command, args) => {
      const answer = stale(command, args)
      this.showed(node, replica, 0)
      return answer
    }
  }

  private showed(node: string, replica: Replica, due: number): void {
    const { id, appliedIndex } = replica
    const { books } = this
    if (appliedIndex < due)
      books.violated(
        `${node}: replica ${id} answers a read as of ${appliedIndex}; ${due} was committed in group ${replica.group} when it was asked`,
      )
    const ledger = books.ledgers.get(id)
    if (ledger === undefined) return
    if (appliedIndex < ledger.shownApplied)
      books.violated(
        `${node}: replica ${id} answers a read as of ${appliedIndex}, after one as of ${ledger.shownApplied}`,
      )
    ledger.shownApplied = Math.max(ledger.shownApplied, appliedIndex)
  }

  private watchRounds(node: string, replica: Replica): void {
    const { id, group, raft } = replica
    const rounds = new Rounds()
    this.rounds.set(id, rounds)
    const readIndex = raft.readIndex.bind(raft)
    const step = replica.step.bind(replica)
    const confirm = replica.reads.confirm.bind(replica.reads)
    raft.readIndex = context => {
      rounds.ask(toLatin1(context))
      return readIndex(context)
    }
    replica.step = message => {
      if (message.kind === 'MsgHeartbeatResp' && message.context.byteLength > 0) rounds.answer(message)
      step(message)
    }
    replica.reads.confirm = (number, index) => {
      const hasResponded = rounds.confirm(String(number))
      const { config } = raft.raft.tracker
      if (!isQuorum({ ...config, members: [] }, voter => voter === id || hasResponded(voter)))
        this.books.violated(
          `${node}: replica ${id} confirms a read of group ${group}, and no quorum of ${config.voters} ${config.votersOutgoing} has answered it since it was asked`,
        )
      confirm(number, index)
    }
  }

  private watchWrites(node: string, replica: Replica): void {
    const { id } = replica
    const group = this.books.group(replica.group)
    const inside = replica.writes as unknown as WritesInside
    const note = inside.noteProposed.bind(inside)
    const owners = new Map<number, Write | string>()
    const watched = (index: number, term: number, write: Write): Write => ({
      ...write,
      settle: result => {
        // An entry that the state machine rejects is committed but changes nothing.
        const isApplied = replica.appliedIndex === index && replica.appliedTerm === term
        if (!result.ok && result.isDefinite && !isApplied) {
          group.refused.add(group.place(index, term))
          if (group.committedTerms[index] === term)
            this.books.violated(
              `${node}: replica ${id} calls a write refused that is committed at ${index} in group ${group.id}`,
            )
        }
        if (result.ok) {
          // Only a retry under the same session may report a revision again.
          const { session } = write
          const owner = session === null ? write : `${toLatin1(session.id)} ${session.sequence}`
          if ((owners.get(result.index) ?? owner) !== owner)
            this.books.violated(`${node}: replica ${id} gives revision ${result.index} to two writes`)
          owners.set(result.index, owner)
        }
        write.settle(result)
      },
    })
    inside.noteProposed = (index, writes) => {
      if (writes.length > 1) this.books.sightings.see('writesShareEntry')
      note(
        index,
        writes.map(write => watched(index, replica.raft.term, write)),
      )
    }
  }
}
