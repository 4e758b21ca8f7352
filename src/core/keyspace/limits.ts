import { featureLevels } from '../../base/feature-levels.ts'

/**
 * Size and count limits that clients can reach. Exceeding one results in an error such as TOO_LARGE, OVERLOADED or
 * SESSION_FULL.
 *
 * The limits on sessions, groups, values and elements, as well as `rowsVisitedMax`, `replyBytesMax`, `movedBytesMax`
 * and `sweepBytesMax`, are enforced while entries are applied. Changing one changes the state machine and needs a
 * feature level.
 */
export const limits = {
  keyBytesMax: 1024,
  /** The name of a geo namespace. */
  namespaceBytesMax: 512,
  /** Applies below feature level 3. See `largeLimits` for later levels. */
  valueBytesMax: 1024 * 1024,
  /** The reply of a write command, and of any command below feature level 5. */
  replyBytesMax: 8 * 1024 * 1024,
  /** The elements of a reply. Each is an object, which costs far more than the 8 bytes that are counted for it. */
  replyElementsMax: 1024 * 1024,
  /** In one entry. A sorted set command of this size blocks a busy node for half an election timeout. */
  argumentsMax: 65_536,
  /** The records of one packed call. */
  firstArgumentsMax: 20_001,
  /** Total size of a command's arguments: one maximum-size value with its key and options. */
  argumentBytesMax: 8 * 1024 * 1024 + 64 * 1024,
  /** The size of one packed call. */
  callBytesMax: 8 * 1024 * 1024,
  /** Operations per entry. */
  operationsMax: 10_000,
  rowsVisitedMax: 10_000,
  /** Elements per collection. */
  elementsMax: 2 ** 32 - 1,
  /** Total size of the elements that one command moves (LREM, COPY). */
  movedBytesMax: 32 * 1024 * 1024,
  /**
   * A reply whose size the node chooses, unless its first item is larger. With the framing of 10,000 items, it stays below the
   * 4 MiB that gRPC clients accept by default.
   */
  pageBytesMax: 3 * 1024 * 1024,
  /** Below `featureLevels.smallPages`, a scan page ends after visiting this many bytes. */
  scanBytesMax: 4 * 1024 * 1024,
  /** A scan page ends after this many steps of pattern matching. */
  scanStepsMax: 2_000_000,
  patternBytesMax: 1024,
  /** How long WATCH of a missing key stays valid; after that, EXEC aborts. Entries depend on it. */
  missingKeyWatchMs: 600_000,
  sweepRowsMax: 1_000,
  /** A sweep stops after reading this many bytes, because individual elements can be large. */
  sweepBytesMax: 8 * 1024 * 1024,
  /** Total size of the records in one read. The first record may exceed it. */
  recordReadBytesMax: 4 * 1024 * 1024,
  /** One entry of a stream key, as `entryBytes` counts it. It leaves space for the rest of a reply or a KEY.LOAD. */
  streamEntryBytesMax: 7 * 1024 * 1024,
  /** The name of a stream key's group or consumer. */
  streamNameBytesMax: 512,
  /** The entries that one XREAD, XREADGROUP or XAUTOCLAIM returns from a shard. */
  streamPageMax: 10_000,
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
  /** The same for a write that removes data or runs a script. It holds `replyBytesMax` of reply and of published messages. */
  takenReplyBytesMax: 20 * 1024 * 1024,
  sessionIdleMs: 3_600_000,
  /**
   * How far a session's creation time may be ahead of the log clock. The hour in which a shard accepts a new session is
   * shortened by the same amount.
   */
  sessionAheadMs: 300_000,
  /** Consumer groups per shard, followed by the limits of one group. See `largeGroupLimits` for later levels. */
  groupsMax: 1_000,
  groupNameBytesMax: 255,
  groupMembersMax: 256,
  /** Streams per member, and partitions across all members of a group. */
  groupStreamsMax: 64,
  groupPartitionsMax: 4_096,
  /** Larger than `groupPartitionsMax`, because a group keeps offsets of streams that it no longer reads. */
  groupOffsetsMax: 8_192,
  groupTimeoutMsMin: 1_000,
  groupTimeoutMsMax: 3_600_000,
  /** How long a member may take to acknowledge a revocation: five minutes. */
  groupRevokeMs: 300_000,
  /** How long a group without members retains its offsets: 30 days. */
  groupEmptyMs: 30 * 24 * 3_600_000,
  /** A sweep that is later than this assumes an outage and gives silent members a grace period. */
  groupSweepLateMs: 5_000,
  groupGraceMs: 10_000,
  /** The metadata that a Kafka client stores with an offset. */
  offsetMetadataBytesMax: 4_096,
  /** The limits of a group of Kafka clients. Reserved member IDs count as members. */
  kafkaMembersMax: 1_024,
  kafkaProtocolsMax: 32,
  kafkaStreamsMax: 2_000,
  /** The metadata of all members, and separately their assignments. Both fit into one reply in base64. */
  kafkaGroupBytesMax: 2 * 1024 * 1024,
  /** The regular expression of a subscription. */
  kafkaPatternBytesMax: 8_192,
  kafkaRebalanceMsMin: 100,
  /** A request that waited longer than this has met a stalled shard. It exceeds the difference between the nodes' clocks. */
  kafkaStallMs: 1_000,
  /** A rebalancing group is written this often, which bounds the time that an election adds beyond its own. */
  kafkaRebalanceWriteMs: 2_000,
  /** A Kafka client notices a new topic within this time, which is twice the default interval of its metadata requests. */
  kafkaDiscoveryMs: 600_000,
  /** How long a Kafka group without members and offsets is retained. */
  kafkaUnusedGroupMs: 600_000,
  /** The least time between two searches for a group's expired offsets. */
  offsetScanMs: 600_000,
} as const

/**
 * A collection stays packed (types/forms.ts) up to these limits. They decide which rows an entry writes. With its header and
 * checksum, the largest one still fits into one page of LMDB.
 */
export const packedLimits = { elementsMax: 128, bytesMax: 4_000 } as const

/** The limits from `featureLevels.largeGroups` on. */
export const largeGroupLimits = {
  groupsMax: 10_000,
  /** The empty groups that a full shard deletes at once. Finding them takes a scan of all its groups. */
  evictedGroups: 100,
  groupOffsetsMax: 65_536,
  kafkaStreamsMax: 20_000,
  /** For Kafka's consumer protocol: a group's partitions, which exceed those of a cluster, and the sum of its members' streams. */
  consumerPartitionsMax: 65_536,
  consumerReadsMax: 250_000,
} as const

/**
 * The times of a member of Kafka's consumer protocol. Its heartbeats are recorded only every `renewMs`, so it is removed that much
 * later than its session ends by the record, and never before its session has really ended.
 */
export function consumerTimes(sessionMs: number) {
  const renewMs = Math.floor(sessionMs / 3)
  return { intervalMs: Math.min(5_000, Math.floor(sessionMs / 9)), renewMs, timeoutMs: sessionMs + renewMs }
}

/** The limits of a Redis command, or of a transaction as a whole. Beyond `limits`, it is a large write (large-writes.ts). */
export const commandLimits = {
  argumentsMax: 1024 * 1024,
  /** 64 MiB of values with their keys and options. */
  argumentBytesMax: 65 * 1024 * 1024,
  operationsMax: 100_000,
  /** The least limit on the rows that it changes in one shard (rows/write-size.ts). Entries depend on it. */
  changedBytesMax: 65 * 1024 * 1024,
  /** A transaction is passed as one call, with a key and two more arguments per command (server/atomic.ts). */
  framedArgumentsMax: 1024 * 1024 + 200_001,
} as const

/**
 * Limits that depend on stored data, so they can be enforced only while an entry is applied. All replicas must use the
 * same values, and a release at feature level 2 knows only `firstLimits`, so each entry records which set applies
 * (commands/machine/envelope.ts).
 */
export interface ApplyLimits {
  readonly valueBytesMax: number
  readonly rowsVisitedMax: number
  /** The reply of a read command, and all replies of a transaction together. */
  readonly replyBytesMax: number
  readonly movedBytesMax: number
  /**
   * Redis stores collections up to this size as flat lists, and clients rely on the effects: a lexicographic range over
   * mixed scores follows the sorted set's order and, below feature level 5, a scan returns the whole collection.
   */
  readonly listedMax: number
}

/** The limits for entries below feature level 3. */
export const firstLimits: ApplyLimits = { ...limits, listedMax: 0 }
export const largeLimits: ApplyLimits = {
  valueBytesMax: 8 * 1024 * 1024,
  rowsVisitedMax: 100_000,
  replyBytesMax: limits.replyBytesMax,
  movedBytesMax: limits.movedBytesMax,
  listedMax: 128,
}
/** A reply can have 64 MiB of values in up to 131,072 elements. */
export const largestLimits: ApplyLimits = { ...largeLimits, replyBytesMax: 65 * 1024 * 1024 }

export function limitsOf(level: number): ApplyLimits {
  return level >= featureLevels.largestLimits
    ? largestLimits
    : level >= featureLevels.largeLimits
      ? largeLimits
      : firstLimits
}

/** Reads may visit more rows, because a read blocks only one replica. */
export const readLimits: ApplyLimits = { ...largestLimits, rowsVisitedMax: 1_000_000 }
/** For a call that one node runs under a limit on time and memory, which is reached long before these. */
export function withoutWorkLimits(given: ApplyLimits): ApplyLimits {
  return { ...given, rowsVisitedMax: 2 ** 30 - 1, movedBytesMax: 2 ** 30 - 1 }
}
/** Reads are not replicated, so they always behave as at the newest feature level. */
export const readLevel = 255
