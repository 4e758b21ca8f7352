/**
 * Sizes in bytes and counts that clients meet; the error that names one is TOO_LARGE, OVERLOADED or SESSION_FULL.
 *
 * Those of sessions and groups, of values and elements, and `rowsVisitedMax`, `replyBytesMax`, `movedBytesMax`,
 * `sweepBytesMax` are judged while entries are applied: another number is another state machine, and needs a feature
 * level.
 */
export const limits = {
  keyBytesMax: 1024,
  /** Of located things. */
  namespaceBytesMax: 512,
  /** Below feature level 3; then see `wideLimits`. */
  valueBytesMax: 1024 * 1024,
  replyBytesMax: 8 * 1024 * 1024,
  /** So many pairs for a sorted set hold a busy node up for half of an election timeout. */
  argumentsMax: 65_536,
  /** Below feature level 3, and the records of one STREAM.BATCH: 10,000 pairs. */
  firstArgumentsMax: 20_001,
  /** All arguments of one command together: one of the longest values, with its key and options. */
  argumentBytesMax: 8 * 1024 * 1024 + 64 * 1024,
  /** Of a packed one. */
  callBytesMax: 8 * 1024 * 1024,
  /** Of one entry. */
  operationsMax: 1_000,
  rowsVisitedMax: 10_000,
  /** Of one collection. */
  elementsMax: 2 ** 32 - 1,
  /** Elements that one command moves (LREM, COPY), all together. */
  movedBytesMax: 32 * 1024 * 1024,
  /** A page of a scan ends once it has visited so many, and has steps of pattern matching behind it. */
  scanBytesMax: 4 * 1024 * 1024,
  scanStepsMax: 2_000_000,
  patternBytesMax: 1024,
  /** How long WATCH of a missing key stays valid; after that, EXEC aborts. Entries depend on it. */
  missingKeyWatchMs: 600_000,
  sweepRowsMax: 1_000,
  /** A sweep ends once it has read so many: elements may be a mebibyte each. */
  sweepBytesMax: 8 * 1024 * 1024,
  /** Records of one read, together; the first may be longer. */
  recordReadBytesMax: 4 * 1024 * 1024,
  /** Sessions per shard below feature level 4. From then on the next two limits apply. */
  sessionsMax: 10_000,
  sessionsPerOriginMax: 100_000,
  sessionsTotalMax: 1_000_000,
  /** Receipts per shard (receipts.ts). Beyond this number the oldest are removed early. */
  receiptsMax: 250_000,
  /** How far a new receipt may be ahead of the log clock once the table is half full. */
  receiptAheadMs: 5_000,
  sessionSequencesMax: 1_024,
  sessionReplyBytesMax: 4 * 1024,
  sessionIdleMs: 3_600_000,
  /** How far the creation of a session may lie ahead of the log clock; a shard takes it for new for so much less than the hour. */
  sessionAheadMs: 300_000,
  /** Consumer groups: of a shard, and what one may have. */
  groupsMax: 1_000,
  groupNameBytesMax: 255,
  groupMembersMax: 256,
  /** Streams that one member reads; partitions that all members of a group read together. */
  groupStreamsMax: 64,
  groupPartitionsMax: 4_096,
  /** Streams come and go: more than what is read at a time. */
  groupOffsetsMax: 8_192,
  groupTimeoutMsMin: 1_000,
  groupTimeoutMsMax: 3_600_000,
  /** How long a member may take to acknowledge that it gave partitions up: five minutes. */
  groupRevokeMs: 300_000,
  /** A group without members keeps its offsets for so long: 30 days. */
  groupEmptyMs: 30 * 24 * 3_600_000,
  /** How late a sweep may be before it takes silence for its own fault, and the time that members then get. */
  groupSweepLateMs: 5_000,
  groupGraceMs: 10_000,
} as const

/**
 * Those that depend on what is there already, so that no door can judge them: entries do, all replicas by the same
 * numbers. An entry says which (commands/machine/envelope.ts), since a release of feature level 2 knows the first
 * alone.
 */
export interface JudgedLimits {
  readonly valueBytesMax: number
  readonly rowsVisitedMax: number
  /**
   * Redis keeps collections of so many elements as plain lists, and clients know them by it: a scan answers them whole, and a
   * range by name goes through a sorted set of several scores in its order.
   */
  readonly listedMax: number
}

/** The feature level that introduced `wideLimits`, long element names and more than 20,001 arguments. */
export const wideLevel = 3

/** Of entries below feature level 3. */
export const firstLimits: JudgedLimits = { ...limits, listedMax: 0 }
export const wideLimits: JudgedLimits = {
  valueBytesMax: 8 * 1024 * 1024,
  rowsVisitedMax: 100_000,
  listedMax: 128,
}
/** A read holds up one replica and not all. */
export const readLimits: JudgedLimits = { ...wideLimits, rowsVisitedMax: 1_000_000 }
/** Reads are not replicated, so they always behave as at the newest feature level. */
export const readLevel = 255
