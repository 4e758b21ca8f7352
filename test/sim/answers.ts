/**
 * What callers are told, judged where they are told it:
 *
 * - a linearizable answer is no older than any commit before its question (Raft §6.4, thesis), and no replica answers older rows
 *   than it has shown, over restarts too
 * - a read is confirmed by a quorum that answered heartbeats sent after it came: earlier ones say nothing of who leads now
 * - a write that was called refused is never committed, whoever leads next
 */
import { toLatin1 } from '../../src/lib/bytes.ts'
import type { Message } from '../../src/raft/types.ts'
import type { Write } from '../../src/shard/proposal.ts'
import type { Replica } from '../../src/shard/replica.ts'
import type { Books } from './books.ts'
import { isQuorum } from './ledger.ts'

/** The rounds of heartbeats that confirm a leader's reads, in the order in which things happened. */
class Rounds {
  private term = 0
  private order = 0
  /** When a read was asked, by its context. */
  private readonly asked = new Map<string, number>()
  /** When the first heartbeat of a round left, by the number that it carries. */
  private readonly begun = new Map<string, number>()
  /** The latest round that a voter has answered: when that began. */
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

  /** Who has answered a round that began after the read was asked. */
  confirm(context: string): (voter: number) => boolean {
    const asked = this.asked.get(context) ?? Number.POSITIVE_INFINITY
    this.asked.delete(context)
    return voter => (this.answered.get(voter) ?? 0) > asked
  }
}

/** What a replica keeps to itself. */
interface ReplicaInside {
  noteProposed: (index: number, write: Write | null) => void
}

export class Answers {
  private readonly books: Books
  /** By replica; of its process. */
  private readonly rounds = new Map<number, Rounds>()

  constructor(books: Books) {
    this.books = books
  }

  /** Once a replica: what callers ask of it goes by here. */
  watch(node: string, replica: Replica): void {
    this.watchReads(node, replica)
    this.watchRounds(node, replica)
    this.watchWrites(node, replica)
  }

  /** A leader's heartbeat leaves. */
  beating(message: Message): void {
    if (message.context.byteLength > 0) this.rounds.get(message.from)?.begin(message)
  }

  private watchReads(node: string, replica: Replica): void {
    const { group } = replica
    const enqueue = replica.enqueueRead.bind(replica)
    const stale = replica.readStale.bind(replica)
    replica.enqueueRead = read => {
      // All that was ever answered was committed by then.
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
    const confirm = replica.confirm.bind(replica)
    raft.readIndex = context => {
      rounds.ask(toLatin1(context))
      return readIndex(context)
    }
    replica.step = message => {
      if (message.kind === 'MsgHeartbeatResp' && message.context.byteLength > 0) rounds.answer(message)
      step(message)
    }
    replica.confirm = (context, index) => {
      const hasResponded = rounds.confirm(context)
      const { config } = raft.raft.tracker
      if (!isQuorum({ ...config, members: [] }, voter => voter === id || hasResponded(voter)))
        this.books.violated(
          `${node}: replica ${id} confirms a read of group ${group}, and no quorum of ${config.voters} ${config.votersOutgoing} has answered it since it was asked`,
        )
      confirm(context, index)
    }
  }

  private watchWrites(node: string, replica: Replica): void {
    const { id } = replica
    const group = this.books.group(replica.group)
    const inside = replica as unknown as ReplicaInside
    const note = inside.noteProposed.bind(replica)
    inside.noteProposed = (index, write) => {
      if (write === null) return note(index, null)
      const { term } = replica.raft
      const settle: Write['settle'] = result => {
        // What the state machine refuses is committed, and changes nothing.
        const isApplied = replica.appliedIndex === index && replica.appliedTerm === term
        if (!result.ok && result.isDefinite && !isApplied) {
          group.refused.add(group.place(index, term))
          if (group.committedTerms[index] === term)
            this.books.violated(
              `${node}: replica ${id} calls a write refused that is committed at ${index} in group ${group.id}`,
            )
        }
        write.settle(result)
      }
      note(index, { ...write, settle })
    }
  }
}
