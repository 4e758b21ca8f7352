/**
 * The table of all expected errors. Each code has a kind and a function that builds the message from the error's facts.
 * Every protocol maps the kind to its own status codes, and no code matches on message text. A missing key is a reply,
 * not an error, and a broken invariant is an assertion failure.
 */
export type ErrorKind =
  | 'invalid'
  | 'precondition'
  | 'out_of_range'
  | 'unavailable'
  | 'outcome_unknown'
  | 'exhausted'
  | 'unauthenticated'
  | 'denied'
  | 'data_loss'

interface Definition<Facts> {
  readonly kind: ErrorKind
  readonly text: (facts: Facts) => string
}

const define = <Facts>(kind: ErrorKind, text: (facts: Facts) => string): Definition<Facts> => ({ kind, text })

const scriptLimits = {
  steps: 'it used up its budget of steps; do less work per call',
  memory: 'it needs too much memory; handle less data per call',
  stack: 'its calls or patterns are nested too deeply',
  reply:
    'its reply or its messages are too large (the limits are 65 MiB and 8 MiB); return less data per call',
  rights: 'it uses too many keys that it does not declare; pass them in KEYS',
  time: 'it ran for longer than --script-timeout; do less work per call',
  fault: 'it failed unexpectedly; see the logs of the nodes that have the shard',
} as const

/** Where Redis has the same error, the message starts with Redis's exact text, followed by ": " and the details. */
const definitions = {
  UNKNOWN_COMMAND: define<{ command: string; meant?: string }>(
    'invalid',
    f => `ERR unknown command '${f.command}'${f.meant === undefined ? '' : `: did you mean ${f.meant}?`}`,
  ),
  WRONG_ARITY: define<{ command: string; usage: string }>(
    'invalid',
    f => `ERR wrong number of arguments for '${f.command.toLowerCase()}' command: usage ${f.usage}`,
  ),
  /** `words` is the exact text of a more specific Redis error. */
  SYNTAX: define<{ detail: string } | { words: string }>('invalid', f =>
    'words' in f ? `ERR ${f.words}` : `ERR syntax error: ${f.detail}`,
  ),
  WRONG_TYPE: define<{ actual: string; wanted: string; words?: string }>(
    'precondition',
    f =>
      `WRONGTYPE ${f.words ?? 'Operation against a key holding the wrong kind of value'}: it holds a ${f.actual}, not a ${f.wanted}`,
  ),
  NOT_INTEGER: define<{ what: string }>(
    'invalid',
    f => `ERR value is not an integer or out of range: ${f.what}`,
  ),
  HASH_VALUE_NOT_INTEGER: define<{ what: string }>(
    'precondition',
    f => `ERR hash value is not an integer: ${f.what}`,
  ),
  NOT_FLOAT: define<{ what: string }>('invalid', f => `ERR value is not a valid float: ${f.what}`),
  NOT_POSITIVE: define<{ what: string }>(
    'invalid',
    f => `ERR value is out of range, must be positive: ${f.what}`,
  ),
  NOT_SCORE_BOUND: define<{ what: string }>(
    'invalid',
    f => `ERR min or max is not a float: ${f.what} must be a score, optionally prefixed with (`,
  ),
  NOT_MEMBER_BOUND: define<{ what: string }>(
    'invalid',
    f =>
      `ERR min or max not valid string range item: ${f.what} must be -, +, or a member prefixed with [ or (`,
  ),
  NOT_A_NUMBER: define<{ what: string }>(
    'precondition',
    f => `ERR resulting score is not a number (NaN): the score of ${f.what}`,
  ),
  /** The kind is not `data_loss`, which tells a client to try another replica, because all replicas have the same rows. */
  DAMAGED_KEY: define<{ key: string; why: string }>(
    'precondition',
    f =>
      `DAMAGED_KEY key ${f.key} is damaged: ${f.why}; run roundhouse verify, then delete or replace the key`,
  ),
  NO_SUCH_KEY: define<{ key: string }>('precondition', f => `ERR no such key: ${f.key}`),
  /** `words` is Redis's text in these two. */
  STREAM_KEY_STATE: define<{ words: string }>('precondition', f => `ERR ${f.words}`),
  NO_STREAM_KEY_GROUP: define<{ words: string }>('precondition', f => `NOGROUP ${f.words}`),
  STREAM_KEY_GROUP_EXISTS: define<object>(
    'precondition',
    () => 'BUSYGROUP Consumer Group name already exists',
  ),
  STREAM_KEY_DELETED: define<object>('precondition', () => 'UNBLOCKED the stream key no longer exists'),
  SAME_KEY: define<{ key: string }>(
    'invalid',
    f => `ERR source and destination objects are the same: ${f.key}`,
  ),
  INDEX_OUT_OF_RANGE: define<{ index: number }>(
    'out_of_range',
    f => `ERR index out of range: the list has no element ${f.index}`,
  ),
  /** `next` is given if aborted or open records follow `end`. */
  OFFSET_OUT_OF_RANGE: define<{ what: string; offset: number; start: number; end: number; next?: number }>(
    'out_of_range',
    f =>
      `ERR offset out of range: ${f.offset}; ${f.what} ` +
      (f.start === f.end
        ? `is empty, and its next offset is ${f.next ?? f.end}`
        : `holds ${f.start} to ${f.end - 1}, and its next offset is ${f.next ?? f.end}`),
  ),
  NOT_COMPACTED: define<{ what: string; to: number }>(
    'precondition',
    f => `ERR records of ${f.what} from offset ${f.to} must be compacted before an append can leave a gap`,
  ),
  COMPACTED: define<{ shard: number; after: number; start: number; cursor: string }>(
    'out_of_range',
    f =>
      `COMPACTED changes after entry ${f.after} of shard ${f.shard} are no longer retained, only those after ${f.start}: ` +
      'read the keys again, then resume the watch from the cursor in this error',
  ),
  CONDITION_NOT_MET: define<{ operation: number; command: string }>(
    'precondition',
    f => `ERR condition not met: command ${f.operation}, ${f.command}; no command was applied`,
  ),
  /** This and CONFLICT stay inside the cluster: the request is repeated until it succeeds or its time is up. */
  LOCKED: define<{ key: string; isExclusive: boolean }>(
    'precondition',
    () => 'ERR the key is locked by a transaction',
  ),
  CONFLICT: define<{ why: string }>('precondition', f => `ERR the transaction must be repeated: ${f.why}`),
  OVERFLOW: define<{ what: string; words?: string }>(
    'precondition',
    f => `ERR ${f.words ?? 'increment or decrement would overflow'}: ${f.what}`,
  ),
  INVALID_EXPIRE: define<{ command: string; what: string }>(
    'invalid',
    f => `ERR invalid expire time in '${f.command.toLowerCase()}' command: ${f.what}`,
  ),
  TOO_LARGE: define<{ what: string; bytes: number; max: number; hint?: string }>(
    'invalid',
    f =>
      `ERR ${f.what} too large: ${f.bytes} bytes, the limit is ${f.max}${f.hint === undefined ? '' : `; ${f.hint}`}`,
  ),
  EMPTY_KEY: define<{ command: string }>('invalid', f => `ERR empty key: '${f.command}' needs a key`),
  MIRROR: define<{ partition: string; why: string }>(
    'precondition',
    f => `ERR ${f.partition} cannot be mirrored: ${f.why}`,
  ),
  IMPORT: define<{ source: string; why: string }>('precondition', f => `ERR ${f.source}: ${f.why}`),
  BACKUP: define<{ directory: string; why: string }>('precondition', f => `ERR ${f.directory}: ${f.why}`),
  ARCHIVE_TAKEN: define<{ id: string }>(
    'precondition',
    f => `ERR the archive ${f.id} was removed from the cluster, or another process writes it now`,
  ),
  BENCH: define<{ phase: string; why: string }>(
    'unavailable',
    f => `the benchmark stalled (${f.phase}): ${f.why}`,
  ),
  INVALID_ARGUMENT: define<{ what: string; accepted: string }>(
    'invalid',
    f => `ERR invalid ${f.what}: expected ${f.accepted}`,
  ),
  REPLY_TOO_LARGE: define<{ max: number; hint: string }>(
    'exhausted',
    f => `ERR reply too large: ${f.hint} (the limit is ${f.max} bytes)`,
  ),
  NO_SCRIPT: define<Record<string, never>>(
    'precondition',
    () => 'NOSCRIPT No matching script. Please use EVAL.',
  ),
  /** `text` is the whole error, as the script or its compiler produced it. */
  SCRIPT_ERROR: define<{ text: string }>('precondition', f => f.text),
  SCRIPT_KILLED: define(
    'precondition',
    () => 'ERR Script killed by user with SCRIPT KILL: nothing was changed',
  ),
  /** `what` names a long call that has no script. */
  SCRIPT_LIMIT: define<{ limit: keyof typeof scriptLimits; what?: string }>(
    'invalid',
    f => `ERR ${f.what ?? 'script'} stopped, and nothing was changed: ${scriptLimits[f.limit]}`,
  ),
  NOT_LEADER: define<{ shard: number; leader: string | null; address: string | null }>(
    'unavailable',
    f =>
      `NOT_LEADER this node does not lead shard ${f.shard}: ` +
      (f.leader === null
        ? 'no leader is known'
        : `the leader is ${f.leader}${f.address === null ? '' : ` at ${f.address}`}`),
  ),
  /** `waitedMs` is absent if the node did not wait, because it cannot reach enough voters. `shard` is absent for a subscription. */
  NO_LEADER: define<{ shard?: number; waitedMs?: number }>('unavailable', f =>
    f.shard === undefined
      ? 'CLUSTERDOWN this node is cut off from the other nodes; try another node'
      : `CLUSTERDOWN shard ${f.shard} has no leader` +
        (f.waitedMs === undefined
          ? ' that this node can reach: most of its voters are down or unreachable; try another node'
          : `: waited ${f.waitedMs} ms, try again`),
  ),
  NO_META_LEADER: define<{ waitedMs: number }>(
    'unavailable',
    f => `CLUSTERDOWN the meta shard has no leader: waited ${f.waitedMs} ms, try again`,
  ),
  NO_MAJORITY: define<{ node: string; reached: number; voters: number }>(
    'unavailable',
    f =>
      `CLUSTERDOWN ${f.node} reaches only ${f.reached} of the ${f.voters} voters of the meta shard, so it cannot tell the state of the cluster: try another node`,
  ),
  NOT_READY: define<{ why: string }>('unavailable', f => `LOADING this node is not ready: ${f.why}`),
  RESTORING: define<{ isAwaited?: boolean }>(
    'unavailable',
    f =>
      `LOADING ${f.isAwaited ? 'the cluster is waiting for a backup to be' : 'a backup is being'} restored: clients will be served once "roundhouse restore" finishes`,
  ),
  STREAM_RESTORING: define<{ stream: string }>(
    'unavailable',
    f => `LOADING the stream ${f.stream} is being restored: try again once "roundhouse restore" finishes`,
  ),
  RESTORE_ENDED: define<Record<string, never>>(
    'precondition',
    () => 'ERR this restore was abandoned or replaced by another: run it again to start over',
  ),
  RESTORE_UNFINISHED: define<{ isRewind: boolean }>('precondition', f =>
    f.isRewind
      ? 'ERR a rewind is unfinished: "roundhouse status" shows how to complete or undo it'
      : 'ERR a restore is unfinished or awaited: complete it, or run "roundhouse restore --give-up"',
  ),
  UNREACHABLE: define<{ address: string; why: string }>(
    'unavailable',
    f => `cannot reach ${f.address}: ${f.why}`,
  ),
  SHUTTING_DOWN: define<Record<string, never>>('unavailable', () => 'this node is shutting down'),
  OUTCOME_UNKNOWN: define<{ why: string; advice?: string }>(
    'outcome_unknown',
    f => `outcome unknown: ${f.why}; ${f.advice ?? 'the write may or may not have been applied'}`,
  ),
  DEADLINE: define<{ afterMs: number; what: string }>(
    'outcome_unknown',
    f => `outcome unknown: deadline exceeded after ${f.afterMs} ms: ${f.what}`,
  ),
  SESSION_STALE: define<{ sequence: number; ackedBelow: number }>(
    'precondition',
    f =>
      `SESSION_STALE sequence ${f.sequence} was already acknowledged: this session's acked_below is ${f.ackedBelow}`,
  ),
  SESSION_FULL: define<{ what: string; max: number }>(
    'exhausted',
    f => `SESSION_FULL ${f.what}: the limit is ${f.max}; acknowledge with acked_below or wait`,
  ),
  OVERLOADED: define<{ what: string; max: number }>(
    'exhausted',
    f => `OVERLOADED ${f.what}: the limit is ${f.max}; slow down and try again`,
  ),
  STALLED: define<{ shard: number }>(
    'unavailable',
    f => `TRYAGAIN the transaction was not applied: long scripts or commands are holding up shard ${f.shard}`,
  ),
  SLOW_SUBSCRIBER: define<{ max: number }>(
    'exhausted',
    f =>
      `the subscription ended with more than ${f.max} bytes of unread messages; read faster, or use a stream`,
  ),
  EVICTING: define<{ database: number; evicted: number }>('precondition', f =>
    f.evicted > 0
      ? `database ${f.database} has evicted ${f.evicted} keys meanwhile, so the copy is incomplete; run it again`
      : `database ${f.database} evicts keys, so a copy into it could be incomplete; run "roundhouse database change ${f.database} --max-size none" first, and set the limit again afterward`,
  ),
  OOM: define<{ database: number }>(
    'exhausted',
    f =>
      `OOM command not allowed when used memory > 'maxmemory'.: database ${f.database} is at its size limit and has nothing to evict; delete keys or raise the limit`,
  ),
  DISK_FULL: define<{ shard: number }>(
    'exhausted',
    f =>
      `DISK_FULL a quorum of shard ${f.shard} is low on disk space: writes are rejected until space is freed`,
  ),
  NO_SPACE: define<{ what: string; why: string }>(
    'exhausted',
    f => `no space for ${f.what}: ${f.why}; the operation is retried when space is available`,
  ),
  NO_SUCH_STREAM: define<{ stream: string }>('precondition', f => `ERR no such stream: ${f.stream}`),
  NO_SUCH_PARTITION: define<{ stream: string; partition: number; partitions: number }>(
    'invalid',
    f => `ERR no such partition: ${f.partition}; ${f.stream} has partitions 0 to ${f.partitions - 1}`,
  ),
  STREAM_REMADE: define<{ stream: string; asked: number; id: number }>(
    'precondition',
    f =>
      `ERR stream was re-created: the ID of ${f.stream} changed from ${f.asked} to ${f.id}, and its offsets restarted`,
  ),
  STREAM_EXISTS: define<{ stream: string }>(
    'precondition',
    f => `ERR stream exists: ${f.stream}; delete it first, or use the existing stream`,
  ),
  STREAM_CHANGED: define<{ stream: string }>(
    'precondition',
    f => `ERR stream ${f.stream} was changed by another request at the same time: try again`,
  ),
  STREAMS_FULL: define<{ what: string; max: number }>(
    'exhausted',
    f =>
      `STREAMS_FULL a cluster can have at most ${f.max} ${f.what}: delete streams that are no longer needed`,
  ),
  OFFSET_TAKEN: define<{ stream: string; partition: number; offset: number }>(
    'precondition',
    f =>
      `ERR another writer has taken offset ${f.offset} of ${f.stream}/${f.partition}: stop it, abandon an unfinished restore with --give-up, and start over with --overwrite`,
  ),
  STREAM_IN_USE: define<{ stream: string; fence: string }>(
    'precondition',
    f => `ERR stream in use: fence ${f.fence} writes to ${f.stream}; delete the fence first`,
  ),
  PRODUCER_FENCED: define<{ producer: number; epoch: number; current: number }>(
    'precondition',
    f => `ERR producer ${f.producer} sent epoch ${f.epoch}, but has already used epoch ${f.current}`,
  ),
  PRODUCER_SEQUENCE: define<{ producer: number; sequence: number; expected: number }>(
    'precondition',
    f => `ERR producer ${f.producer} sent sequence ${f.sequence}, but the partition expects ${f.expected}`,
  ),
  PRODUCER_UNKNOWN: define<{ producer: number; sequence: number }>(
    'precondition',
    f =>
      `ERR producer ${f.producer} sent sequence ${f.sequence}, but is new to the partition and must start at 0`,
  ),
  PRODUCER_FORGOTTEN: define<{ producer: number; sequence: number }>(
    'precondition',
    f =>
      `ERR producer ${f.producer} sent sequence ${f.sequence}, but the partition may have forgotten its earlier batches: it must start again at 0`,
  ),
  TRANSACTION_ENDED: define<{ producer: number }>(
    'precondition',
    f => `ERR the transaction of producer ${f.producer} has ended or timed out`,
  ),
  TRANSACTION_FENCED: define<{ id: string; why: string }>(
    'precondition',
    f => `ERR the producer of transactional ID ${f.id} is no longer valid: ${f.why}`,
  ),
  TRANSACTION_STATE: define<{ id: string; why: string }>(
    'precondition',
    f => `ERR invalid request for transactional ID ${f.id}: ${f.why}`,
  ),
  TRANSACTIONAL_ID_UNKNOWN: define<{ id: string; producer: number }>(
    'precondition',
    f =>
      `ERR transactional ID ${f.id} has expired or does not belong to producer ${f.producer}: initialize it again`,
  ),
  TRANSACTIONS_FULL: define<{ what: string; max: number }>(
    'exhausted',
    f => `ERR too many ${f.what}: the limit is ${f.max}`,
  ),
  FENCE_EXISTS: define<{ fence: string }>(
    'precondition',
    f => `ERR fence exists: ${f.fence} has a different area, stream or event list; delete it first`,
  ),
  /** The change is committed, but some shards have not applied it yet. */
  NOT_EVERYWHERE: define<{ what: string; shards: string; why: string }>(
    'outcome_unknown',
    f =>
      `outcome unknown: ${f.what} has not reached shard ${f.shards} yet: ${f.why}. It is applied once the shard has a leader; repeat the call to wait for that`,
  ),
  CROSS_SHARD: define<{ first: string; firstSlot: number; other: string; otherSlot: number }>(
    'invalid',
    f =>
      `CROSSSLOT Keys in request don't hash to the same slot: ${f.first} is in ${f.firstSlot}, ${f.other} in ${f.otherSlot}`,
  ),
  UNSUPPORTED_ENTRY: define<{ what: string }>(
    'data_loss',
    f => `unsupported log entry: ${f.what}; upgrade this node`,
  ),
  CORRUPT: define<{ where: string; what: string }>('data_loss', f => `corrupt data in ${f.where}: ${f.what}`),
  QUARANTINED: define<{ shard: number; why: string }>(
    'data_loss',
    f => `the replica of shard ${f.shard} on this node is quarantined: ${f.why}`,
  ),
  WRONG_CLUSTER: define<{ theirs: string; ours: string }>(
    'precondition',
    f => `wrong cluster: this node belongs to ${f.ours}, but the other node belongs to ${f.theirs}`,
  ),
  STORE_MISMATCH: define<{ node: string; registered: string; offered: string }>(
    'precondition',
    f =>
      `node ${f.node} is registered with store ${f.registered}, not ${f.offered}: its volume was lost or swapped; ` +
      `to rebuild it from the other nodes, run "roundhouse replace ${f.node} ${f.node}", then restart it with an empty data directory`,
  ),
  FORMER_CLUSTER: define<{ node: string; address: string }>(
    'precondition',
    f =>
      `node ${f.node} belongs to a new cluster, but the node at ${f.address} still lists it as a member of an earlier one: its volume was probably lost; ` +
      `to return it to that cluster, run "roundhouse replace ${f.node} ${f.node} --node ${f.address}", then restart it with an empty data directory; ` +
      'to keep the new cluster, stop the nodes of the earlier one, then start this node once with --start-empty',
  ),
  DUPLICATE_NODE: define<{ node: string; address: string }>(
    'precondition',
    f =>
      `node ${f.node} already runs at ${f.address} with a copy of this data directory; ` +
      'to add a node, start it with an empty directory and its own node ID',
  ),
  UNKNOWN_NODE: define<{ node: string; known: string }>(
    'precondition',
    f => `node ${f.node} is not a member: the members are ${f.known}`,
  ),
  NOT_MEMBER: define<{ node: string }>('precondition', f => `node ${f.node} is not a member of this cluster`),
  REPLACE_REFUSED: define<{ node: string; why: string }>(
    'precondition',
    f => `node ${f.node} cannot be replaced: ${f.why}`,
  ),
  LEAVE_REFUSED: define<{ node: string; why: string }>(
    'precondition',
    f => `node ${f.node} cannot leave: ${f.why}`,
  ),
  PLACEMENT_REJECTED: define<{ what: string; why: string }>(
    'precondition',
    f => `cannot ${f.what}: ${f.why}`,
  ),
  UNAUTHENTICATED: define<{ why: string }>(
    'unauthenticated',
    f => `NOAUTH Authentication required: ${f.why}`,
  ),
  DENIED: define<{ who: string; what: string; needed: string }>(
    'denied',
    f => `NOPERM ${f.who} may not ${f.what}: ${f.needed}`,
  ),
  NOT_A_PEER: define<{ who: string; what: string }>(
    'denied',
    f =>
      `NOPERM ${f.who} may not ${f.what}: this cluster uses access control, so every node must enable it and authenticate with a certificate or --peer-secret-file`,
  ),
  WRONG_IDENTITY: define<{ certificate: string; claimed: string }>(
    'denied',
    f =>
      `NOPERM wrong identity: the caller claims to be node ${f.claimed}, but its certificate belongs to ${f.certificate}`,
  ),
  TLS: define<{ address: string; why: string }>(
    'precondition',
    f => `TLS connection to ${f.address} failed: ${f.why}`,
  ),
  SETTINGS_DIFFER: define<{ differences: string }>(
    'precondition',
    f => `settings differ from the cluster's: ${f.differences}`,
  ),
  LEVEL_TOO_LOW: define<{ command: string; needed: number; level: number; behind: string }>(
    'precondition',
    f =>
      `ERR ${f.command} needs feature level ${f.needed}, but this cluster is at ${f.level}: ` +
      (f.behind === ''
        ? 'all nodes support it, so the level will rise shortly'
        : `upgrade ${f.behind}, or remove feature_level_max there`),
  ),
  RELEASE_TOO_OLD: define<{ node: string; supported: number; level: number }>(
    'precondition',
    f =>
      `the release of node ${f.node} supports feature level ${f.supported}, but this cluster is at ${f.level}: ` +
      'upgrade it to the release that the other nodes run',
  ),
  UNSUPPORTED_RELEASE: define<{ what: string }>(
    'precondition',
    f =>
      `${f.what}, which the new release does not work with: upgrade node by node to 0.15.0 and finalize ` +
      'that upgrade, or stop all nodes and start them with the new release',
  ),
  BARRIER_IN_USE: define<{ node: string }>(
    'unavailable',
    f => `TRYAGAIN another backup is still reading the shards of its barrier on ${f.node}`,
  ),
  NO_SUCH_TRANSFER: define<{ id: string }>('precondition', f => `no such transfer: ${f.id}`),
  /** The call was routed with a different shard count than the shard's own, or cannot start while the count changes. */
  DOUBLING: define<Record<string, never>>('unavailable', () => 'TRYAGAIN the shard count is changing'),
  HOP_LIMIT: define<{ shard: number }>(
    'unavailable',
    f => `NOT_LEADER a forwarded request reached a node that does not lead shard ${f.shard}`,
  ),
  CONFIG: define<{ mistakes: readonly string[] }>(
    'invalid',
    f => `invalid settings:\n  ${f.mistakes.join('\n  ')}`,
  ),
  DATA_DIR: define<{ path: string; why: string }>('precondition', f => `data directory ${f.path}: ${f.why}`),
  PORT_IN_USE: define<{ address: string; advice?: string }>(
    'precondition',
    f => `${f.address} is in use by another process${f.advice === undefined ? '' : `: ${f.advice}`}`,
  ),
  NO_SUCH_GROUP: define<{ group: string }>('precondition', f => `no such consumer group: ${f.group}`),
  NO_SUCH_MEMBER: define<{ group: string; member: string }>(
    'precondition',
    f => `${f.member} is not a current member of group ${f.group}: join again`,
  ),
  STALE_GENERATION: define<{
    group: string
    member: string
    generation: number
    current: number
    why: string
  }>(
    'precondition',
    f =>
      `STALE_GENERATION member ${f.member} sent generation ${f.generation}, but group ${f.group} is at generation ${f.current}: ${f.why}`,
  ),
  GROUP_STRATEGY: define<{ group: string; asked: string; strategy: string }>(
    'precondition',
    f =>
      `group ${f.group} uses the ${f.strategy} strategy and cannot switch to ${f.asked} while it has members`,
  ),
  GROUP_ACTIVE: define<{ group: string; members: number }>(
    'precondition',
    f => `group ${f.group} has active members (${f.members}): stop them first, or use the force option`,
  ),
  GROUP_FULL: define<{ what: string; max: number }>(
    'exhausted',
    f => `GROUP_FULL ${f.what}: the limit is ${f.max}`,
  ),
  GROUPS_FULL: define<{ max: number }>(
    'exhausted',
    f =>
      `GROUPS_FULL a shard can have at most ${f.max} consumer groups with members or offsets: delete groups that are no longer needed`,
  ),
  STORAGE_FAILED: define<{ what: string; why: string }>(
    'unavailable',
    f =>
      `storage failed: ${f.what}: ${f.why}; this node is stopping, and the other replicas decide the outcome of the write`,
  ),
} as const

export type ErrorCode = keyof typeof definitions
export type FactsOf<Code extends ErrorCode> =
  (typeof definitions)[Code] extends Definition<infer Facts> ? Facts : never

/** An expected failure, such as `new RoundhouseError('WRONG_TYPE', { actual: 'hash', wanted: 'string' })`. */
export class RoundhouseError<Code extends ErrorCode = ErrorCode> extends Error {
  override readonly name = 'RoundhouseError'
  readonly code: Code
  readonly kind: ErrorKind
  readonly facts: FactsOf<Code>

  constructor(code: Code, facts: FactsOf<Code>) {
    const definition = definitions[code] as unknown as Definition<FactsOf<Code>>
    super(definition.text(facts))
    this.code = code
    this.kind = definition.kind
    this.facts = facts
  }
}

/** An error that reports an exceeded limit, although its code does not show that. */
export class LimitError<Code extends ErrorCode> extends RoundhouseError<Code> {}

/** Narrows `error` to a RoundhouseError, optionally with a specific code. */
export function isError<Code extends ErrorCode>(error: unknown, code?: Code): error is RoundhouseError<Code> {
  return error instanceof RoundhouseError && (code === undefined || error.code === code)
}

/** Returns the kind of a code. It is needed to rebuild an error that another node sent as a code and a message. */
export function kindOf(code: ErrorCode): ErrorKind {
  return definitions[code].kind
}

export function isErrorCode(text: string): text is ErrorCode {
  return Object.hasOwn(definitions, text)
}

/**
 * True if the same request may succeed later or through another node. It applies to every error that has one of these
 * codes, including the client's CallError. The outcome of a write may be unknown, so repeat only what is safe to repeat.
 */
export function isTransient(error: unknown): boolean {
  const code = error instanceof Error && 'code' in error ? String(error.code) : ''
  return isErrorCode(code) && isTransientCode(code)
}

export function isTransientCode(code: ErrorCode): boolean {
  return code === 'OVERLOADED' || kindOf(code) === 'unavailable' || kindOf(code) === 'outcome_unknown'
}

/** An error received from another node. It has the original code and message, but no facts. */
export class RemoteError extends Error {
  override readonly name = 'RemoteError'
  readonly code: ErrorCode
  readonly kind: ErrorKind
  readonly leaderAddress: string | null

  constructor(code: ErrorCode, message: string, leaderAddress: string | null = null) {
    super(message)
    this.code = code
    this.kind = kindOf(code)
    this.leaderAddress = leaderAddress
  }
}

/** Narrows `error` to an expected error, local or remote. If codes are given, it must have one of them. */
export function hasCode(
  error: unknown,
  ...codes: readonly ErrorCode[]
): error is RoundhouseError | RemoteError {
  const isExpected = error instanceof RoundhouseError || error instanceof RemoteError
  return isExpected && (codes.length === 0 || codes.includes(error.code))
}

/** What clients see of an unexpected error. It can strike at any point of a call, so a write may have been applied. */
export const unexpectedErrorText = 'outcome unknown: internal error; this node logged the cause'

export const invalid = (what: string, accepted: string) =>
  new RoundhouseError('INVALID_ARGUMENT', { what, accepted })

export const notReady = (why: string) => new RoundhouseError('NOT_READY', { why })

export const outcomeUnknown = (why: string) => new RoundhouseError('OUTCOME_UNKNOWN', { why })

/** An error as the reason for an unknown outcome. If it reports one too, its first words and its advice would appear twice. */
export function reasonIn(error: Error): string {
  return isError(error, 'OUTCOME_UNKNOWN') ? error.facts.why : error.message.replace(/^outcome unknown: /, '')
}

export const overloaded = (what: string, max: number) => new RoundhouseError('OVERLOADED', { what, max })

export const importError = (source: string, why: string) => new RoundhouseError('IMPORT', { source, why })

/** A handler for `catch` that returns null for an error with one of these codes, and throws any other. */
export function nullIf(...codes: readonly [ErrorCode, ...ErrorCode[]]): (error: unknown) => null {
  return error => {
    if (hasCode(error, ...codes)) return null
    throw error
  }
}
