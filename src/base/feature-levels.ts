/**
 * Feature levels. Log entries are permanent, and a replica stops at an entry that it does not understand, so nothing new
 * may be written before every member can read it. A release supports all levels up to its own. The cluster's level is in
 * the cluster metadata, rises when every member supports a higher one, and never falls (`META.LEVEL`).
 *
 * There are four ways to depend on a level:
 * - A new command sets `since`. Below that level the leader rejects it with LEVEL_TOO_LOW and proposes nothing.
 * - A new option of an existing command makes `since` a function of the arguments, with the same effect.
 * - A change in how an existing command is applied tests `keyspace.level`. That is the level recorded in the entry, so
 *   all replicas decide alike, also on replay. Reads always run at the newest level. The piece of a transaction carries
 *   a level of its own.
 * - Code outside the state machine tests `metadata.level`. A stale copy reports a lower level, never a higher one.
 */
export const supportedLevel = 16

/**
 * The level of the previous release, which is the oldest release that a peer may run. Code outside the state machine never sees a lower
 * level, even while the metadata still records one. So a node opens the data of any release, and applies each old entry at the level that
 * the entry records. It writes at `levelMin` from its first entry, without waiting for the other members.
 */
export const levelMin = 15

/** The level that introduced each feature. Up to `levelMin`, the table lists only the features on which stored entries depend. */
export const featureLevels = {
  /** `largeLimits`, long element names and more than 20,001 arguments. */
  largeLimits: 3,

  /** Several envelopes in one entry. */
  batches: 4,
  /** The databases other than 0. */
  databases: 4,
  /** Transactions across shards, and of more than 1,000 commands. */
  transactions: 4,
  /** Sessions have receipts and origins. */
  sessionReceipts: 4,
  /** A small collection is deleted at once instead of by a sweep. */
  smallDeletions: 4,
  /** OBJECT IDLETIME is rejected. */
  idleTimeRejected: 4,

  /** The leader runs a script once and replicates its effects. */
  effects: 5,
  /** `commandLimits` and `largestLimits`. */
  largestLimits: 5,
  /** A limit rejects the whole entry or piece. */
  limitsRejectAll: 5,
  /** A piece conflicts only with changes of what it has observed. */
  exactConflicts: 5,
  /** Sweeps pass over locked keys. */
  sweepsSkipLocked: 5,
  /** The receipts that a new row adopts count toward the session's limit of replies. */
  adoptionLimit: 5,
  /** A scan ignores COUNT only where Redis does: in a collection with a flat encoding. */
  scanCount: 5,
  /** OBJECT ENCODING reads only the rows that it needs. */
  lazyEncoding: 5,
  /** The calls of a script get the errors of Redis 7.4. */
  scriptErrors: 5,
  /** Writes keep the counters of a stream key's groups as Redis 8 does, instead of Redis 7.0. */
  streamKeyCounters: 5,

  /** VERIFY and TXN.RESOLVE keep the chunks of effects that precede them, and a stalled shard rejects steps. */
  passingEntries: 6,
  /** FLUSHDB and FLUSHALL take one entry. */
  flushes: 6,
  /** STREAM.PRODUCE reports the time of the append. */
  appendTime: 6,
  /** An idempotent producer is remembered until its shard needs the space. */
  producerEviction: 6,
  /** `largeGroupLimits`: a group can read every stream of a cluster, and empty groups give way to new ones. */
  largeGroups: 6,
  /** Stalls extend the timeouts of Kafka groups. */
  groupStalls: 6,
  pagedCatalog: 6,
  eventLog: 6,

  /** A copy with gaps keeps every record, even if a later one has the same key. */
  exactCopies: 7,
  /** META.STATE checks the members that its request was based on, and META.STAY cancels a leave. */
  canceledLeaves: 7,
  /** A new cluster can reject clients until a restore has finished, and a restore makes a backup due. */
  awaitedRestores: 7,
  /** A committed offset has its leader epoch, and SyncGroup checks the protocol. */
  kafkaFields: 7,
  /** DAMAGED_KEY, also for damage that an earlier release passes over. A deletion spares the rows of other owners. */
  damagedKeys: 7,
  /** An image has a kind: only keys, or partitions for any shard. */
  imageKinds: 7,
  /** A restore has an ID, cannot continue once it has ended, and fills streams before it publishes them. */
  stagedStreams: 7,
  /** An event has the time to restore to, and the outcome of a script reports its flush. */
  restoreTimes: 7,
  /** META.OPEN ignores a plan that names a removed replica, and META.REPORT ends an operation that its group ignores. */
  latePlans: 7,
  /** META.JOIN rejects the lost store of a node that was replaced and has left since. */
  lostStores: 7,
  /** Replica IDs, stream IDs and revisions, fence IDs and fence versions skip those that a forced meta shard may have lost. */
  recoveredIds: 7,
  /** GROUP.START renews the retention of an empty group. */
  renewingStarts: 7,
  /** The meta shard ignores a late copy of a request (metadata/late-requests.ts). */
  guardedRequests: 7,

  /** A small hash, set, sorted set or list is packed into its header row. */
  packedCollections: 8,
  /** Searches in lists and set operations move cursors, a union is sorted, and a list shifts its shorter side. */
  orderedReads: 8,
  /** Many random elements are chosen in order, and a count that fits in no reply is rejected at once. */
  orderedChoices: 8,
  /** A scan returns a set whole that Redis 7.4 would keep in a listpack. */
  listpackSets: 8,

  /** An election extends the timeouts of Kafka groups instead of restarting them. */
  groupElections: 9,
  /** XREAD takes `+`, and BLOCK in a script. A distant expiry is accepted, and malformed calls get the errors of Redis 7.4. */
  redis74Forms: 9,
  /** Set operations look members up, draws go by rank, and long strings and HyperLogLogs are edited instead of rebuilt. */
  proportionalCosts: 9,

  /** `changedBytesMax`, and checkpoints and snapshots within a batch (commands/machine/split-batch.ts). */
  boundedWrites: 10,
  /** Size limits of databases, and eviction. */
  databaseLimits: 10,
  /** A piece carries the elements that one replica has drawn for it (TXN.DRAW). */
  givenDraws: 10,

  /** Envelopes and pieces record how much memory a write may take (keyspace/rows/write-size.ts). */
  writeMemory: 11,

  /** The error of OBJECT FREQ names `roundhouse top`. */
  hotKeysHint: 12,
  /** The offsets of a stream that a group no longer uses expire. */
  offsetExpiry: 12,
  /** An ended Kafka transaction keeps one partition per shard. */
  shortEndedTransactions: 12,
  /** PRODUCER.ADD returns the number of the transaction, by which a node recognizes a late EndTxn. */
  transactionNumbers: 12,
  /** A command with many elements is applied in slices, in a piece or in an entry of its own. */
  elementSlices: 12,

  /** A member of Kafka's consumer protocol gets no other assignment until it has confirmed its revocations. */
  revocationsFirst: 13,
  /** A large group of that protocol rebalances once for many joins, leaves and releases. */
  postponedRebalances: 13,
  /** A large classic group has a tally of its members, so that a join need not read them all. */
  memberTallies: 13,
  /** The event log recognizes the reports of one silence by their time, even if their keys differ. */
  oneEventPerSilence: 13,

  /** META.REWIND.*, SHARD.HOLD, SHARD.RELEASE and IMAGE.PRUNE. */
  rewinds: 14,
  /** Long members with equal scores are in the order of all their bytes (keyspace/types/tied-members.ts). */
  tiedMembers: 14,
  /** Scores have the digits of Redis 7.4, and a bound may be beyond the range of a double. */
  redisScores: 14,
  /** A member of a geo set can be on the northern or eastern edge of the map. */
  geoEdges: 14,
  /** Bits beyond the size limit of a value can be read, and the error of a write names that limit. */
  highBitOffsets: 14,
  /** The pages of scans and stream keys fit the default limit of gRPC clients. */
  smallPages: 14,
  /** A flush takes constant time even if its script or transaction has already written. */
  flushAfterWrites: 14,
  /** Watches see each command of a batch as a change of its own (KEY.STEPWISE, `Piece.isStepwise`). */
  stepwiseChanges: 14,
  /** A transaction commits when all its pieces are prepared (TXN.DECIDE), and leaders hold FINISH back. */
  parallelCommits: 14,
  /** PREPARE does not run a piece whose replies and locks are known without that. */
  blindPieces: 14,
  /** STREAM.DROP RANGES names the deleted streams instead of all others. */
  droppedRanges: 14,
  /** A group records when it was created, so that it reads a partition that was added later from the first record. */
  groupAges: 14,
  /** A full shard evicts only groups without offsets. */
  keptOffsets: 14,
  /** A Kafka transaction stores the number of the previous transaction, by which a node recognizes a request that may be late. */
  priorTransactions: 14,

  /** A stream that a rewind replaces keeps its topic ID, and nodes report what the preview of a rewind needs. */
  liveRewinds: 15,
  /** XREAD and XREADGROUP return their COUNT of entries or fail. */
  exactCounts: 15,
  /** A group records when its Kafka members subscribed to each stream. */
  subscriptionTimes: 15,
  /** KEY.MARK, KEY.MARKED, GEO.MATCH, and the loads that replace only marked keys. */
  markedCopies: 15,
  /** Each call of a batch has a revision of its own, also a script or MULTI, and precedes later writes in the log (TXN.PLACED). */
  stepRevisions: 15,
  /** The coordinator of a parallel commit can abort it without the primary shard. */
  withdrawals: 15,
  /** The calls of a script may have a redundant option where Redis allows that. */
  repeatedOptions: 15,
  /** The meta shard rejects compaction together with added partitions, unless it is forced. */
  keysStay: 15,
  /** META.SHARD_COUNT, META.DOUBLING.* and the entries that close and split a shard. */
  doubling: 15,

  /** KEY.LIST, which every shard's leader must know. */
  keyLists: 16,
  /** META.LEAVE. */
  jointLeaves: 16,
  /** An event lists the shards that it concerns. */
  eventShards: 16,
  /** The meta leader gathers the leaders of a small cluster on one node. */
  gatheredLeaders: 16,
  /** A fence has ranges of slots, which keep an object's events in one partition (metadata/fence-ranges.ts). */
  fenceRanges: 16,
  /** `SET … IFREV 0` creates a missing key. */
  revisionZero: 16,
  /** The slot map of Redis Cluster gives a shard to each node that leads none. */
  lentShards: 16,
  /** A doubling is decided again if a forced recovery has lost the decision (`split` in META.DOUBLING.HOLD). */
  repeatedDecisions: 16,
  /** A session does not store a rejection that tells its caller to try again, such as DOUBLING. */
  transientRejections: 16,
} as const
