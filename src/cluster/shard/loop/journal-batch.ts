import type { Entry, Message } from '../../../core/raft/types.ts'
import type { JournalRecord } from '../ports.ts'

/**
 * The contents of the next journal write: one record per replica, merged from all Readies that arrived during the
 * previous write, and the messages to send once it is durable.
 */
export class JournalBatch {
  private readonly records: JournalRecord[] = []
  /** The replica of each record. Most batches have a few, for which a search is cheaper than a Map. */
  private readonly replicas: number[] = []
  private readonly waited: number[] = []
  private readonly waiting: { readonly replica: number; readonly responses: readonly Message[] }[] = []

  /** Whether anything waits for this batch. A commit index alone is not urgent: it may be written later or lost. */
  isUrgent = false

  get size(): number {
    return this.records.length
  }

  /** Adds a record. Its `responses` depend on it, and may be sent only once the batch is durable. */
  add(record: JournalRecord, responses: readonly Message[], isUrgent = true): void {
    this.isUrgent ||= isUrgent
    const { replica } = record
    if (isUrgent) this.waited.push(replica)
    const at = this.replicas.indexOf(replica)
    if (at === -1) {
      this.replicas.push(replica)
      this.records.push(record)
    } else this.records[at] = merge(this.records[at]!, record)
    if (responses.length > 0) this.waiting.push({ replica, responses })
  }

  /** Whether the batch has an urgent record for this replica. */
  isWaitedFor(replica: number): boolean {
    return this.waited.includes(replica)
  }

  /** Discards the replica's pending record. */
  drop(replica: number): void {
    const at = this.replicas.indexOf(replica)
    if (at === -1) return
    this.replicas.splice(at, 1)
    this.records.splice(at, 1)
  }

  allRecords(): readonly JournalRecord[] {
    return this.records
  }

  responses(): readonly { readonly replica: number; readonly responses: readonly Message[] }[] {
    return this.waiting
  }
}

function merge(earlier: JournalRecord, later: JournalRecord): JournalRecord {
  // A reset empties the log, including the entries that were about to be written.
  const retained = later.reset === undefined ? earlier.entries : []
  return {
    replica: later.replica,
    hardState: later.hardState ?? earlier.hardState,
    entries: join(retained, later.entries),
    configuration: later.configuration ?? earlier.configuration,
    reset: later.reset ?? earlier.reset,
  }
}

/** Later entries replace those at and after their first index. */
function join(earlier: readonly Entry[], later: readonly Entry[]): readonly Entry[] {
  const first = later[0]
  if (first === undefined || earlier.length === 0) return first === undefined ? earlier : later
  const firstEarlier = earlier[0]!.index
  const joined = earlier.slice(0, Math.max(0, first.index - firstEarlier))
  for (const entry of later) joined.push(entry)
  return joined
}
