import type { HostOptions, Loop } from './host-options.ts'
import type { JournalWriter } from './journal-writer.ts'
import type { Replicas } from './replicas.ts'
import type { Transfers } from './transfers.ts'

/** The most entries by which a successor may lag. It receives them before it campaigns. */
const successorLagMax = 1_000

/**
 * A node with a hung disk cannot acknowledge writes, so it transfers leadership to a caught-up follower. The transfer
 * needs no local write. If it has not completed after an election timeout, the leader steps down. A sole voter keeps
 * leading, so that committed data stays readable.
 */
export class HungDisk {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly replicas: Replicas
  private readonly journal: JournalWriter
  private readonly transfers: Transfers

  constructor(
    options: HostOptions,
    loop: Loop,
    replicas: Replicas,
    journal: JournalWriter,
    transfers: Transfers,
  ) {
    this.options = options
    this.loop = loop
    this.replicas = replicas
    this.journal = journal
    this.transfers = transfers
  }

  tick(): void {
    const { journal } = this
    if (!journal.isWriting) return
    journal.ticks++
    const { electionTicks } = this.options.raft
    if (!journal.isHung || journal.ticks > electionTicks) return
    const isFirst = journal.ticks === journal.hungTicks
    const isLast = !isFirst && journal.ticks === electionTicks
    if (isFirst)
      this.options.log.warn('the disk is hung: a journal write has stalled, transferring leadership', {
        ticks: journal.ticks,
      })
    for (const replica of this.replicas.all()) {
      if (!replica.isLeader || replica.otherVoters().length === 0) continue
      const successors = () => replica.otherVoters().filter(id => replica.isCaughtUp(id, successorLagMax))
      if (isLast || (isFirst && successors().length === 0)) replica.raft.stepDown()
      // The request is repeated, so that another follower takes over if the transfer to the first one is aborted.
      else this.transfers.request(replica, successors, true)
      this.loop.dirty.add(replica)
    }
  }
}
