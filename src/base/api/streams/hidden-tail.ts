/** The records after a partition's visible end: aborted ones up to `stable`, then those that wait for a Kafka transaction. */
export interface HiddenTail {
  /** The first offset of the oldest open transaction, or `logEnd`. */
  readonly stable: number
  /** The offset that the next record will get. */
  readonly logEnd: number
  /** The transaction that holds back the consumers, or null if none is open. */
  readonly oldest: {
    /** The transactional ID. */
    readonly id: string
    /** The offset and the time of its first record in this partition. */
    readonly first: number
    readonly startedMs: number
    /** When it times out. */
    readonly deadlineMs: number
  } | null
}
