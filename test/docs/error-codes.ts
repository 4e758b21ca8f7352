/** The table in docs/reference/errors.md. After adding a code here, run `npm run docs`. */

import { status } from '@grpc/grpc-js'
import { type ErrorCode, type ErrorKind, kindOf, RemoteError } from '../../src/base/errors.ts'
import { groupBy } from '../../src/base/lib/lists.ts'
import { codeOfKind } from '../../src/base/net/grpc/status.ts'
import { failure } from '../../src/wire/http/failure.ts'

/** The type makes the compiler reject a missing error code. Null means that the name of the code says all. */
const descriptions: Record<ErrorCode, string | null> = {
  BACKUP: 'A backup could not be created, verified or restored.',
  BARRIER_IN_USE: 'Another backup is using a barrier. `backup` waits for it.',
  BENCH: 'A benchmark stopped making progress.',
  COMPACTED: 'The changes after the watch cursor are no longer retained.',
  CONDITION_NOT_MET: 'A condition was not met, so nothing was applied.',
  CONFIG: 'One or more settings are invalid.',
  CONFLICT:
    'A transaction conflicted with another, and its coordinator retries it. Only nodes see this code.',
  CORRUPT: null,
  CROSS_SHARD: 'The keys must be in the same slot. Give them the same hash tag.',
  DAMAGED_KEY:
    'Rows of the key are missing or cannot be decoded. Other keys are not affected, and DEL removes it.',
  DATA_DIR: 'The data directory cannot be used.',
  DEADLINE: null,
  DENIED: null,
  DISK_FULL:
    "Too many of the shard's disks are [nearly full](../operations/disk-space.md#when-a-disk-fills-up).",
  DOUBLING: 'The shards doubled during the call, so it was not applied. Try again.',
  DUPLICATE_NODE: 'Another process is running with a copy of the same data directory.',
  EMPTY_KEY: null,
  EVICTING: 'A restore or import writes to a database that evicts keys.',
  FENCE_EXISTS: 'A fence with this name exists with a different definition.',
  GROUP_ACTIVE: 'The consumer group has active members.',
  GROUPS_FULL: 'A shard has reached its limit of consumer groups with members or offsets.',
  GROUP_FULL: 'A limit on consumer groups was reached.',
  GROUP_STRATEGY: 'The consumer group uses a different assignment strategy.',
  HASH_VALUE_NOT_INTEGER: null,
  HOP_LIMIT: 'A forwarded request reached a node that is not the leader.',
  IMPORT: 'The import source could not be read or imported.',
  INDEX_OUT_OF_RANGE: null,
  INVALID_ARGUMENT: null,
  INVALID_EXPIRE: null,
  LEAVE_REFUSED: null,
  LEVEL_TOO_LOW: 'The command needs a higher feature level than the cluster has.',
  LOCKED: 'A transaction holds the key, and the call waits for it. Only nodes see this code.',
  MIRROR: 'A partition cannot be mirrored.',
  NO_LEADER: null,
  NO_MAJORITY: 'The node cannot reach a majority of the cluster.',
  NO_META_LEADER: null,
  NO_SPACE: 'A write to disk failed for lack of space. The node retries it.',
  NO_STREAM_KEY_GROUP: 'The stream key or its consumer group does not exist. Redis clients see `NOGROUP`.',
  NO_SUCH_GROUP: null,
  NO_SCRIPT: 'No script with this SHA-1 is stored. Send its body.',
  NO_SUCH_KEY: null,
  NO_SUCH_MEMBER: 'The consumer is not a member of the group and must rejoin.',
  NO_SUCH_PARTITION: null,
  NO_SUCH_STREAM: null,
  NO_SUCH_TRANSFER: 'The requested data transfer does not exist on this node.',
  NOT_A_NUMBER: null,
  NOT_A_PEER: 'The call is reserved for authenticated nodes.',
  NOT_COMPACTED:
    'A copied record would leave a gap in the offsets, but the records before it are not compacted yet.',
  NOT_EVERYWHERE: 'The change is committed but has not reached every shard. Repeat the call to wait for it.',
  NOT_FLOAT: null,
  NOT_INTEGER: null,
  NOT_LEADER: 'This node is not the leader of the shard. The error names the leader if it is known.',
  NOT_MEMBER: 'The node is not a member of this cluster.',
  NOT_MEMBER_BOUND: 'A bound of a lexicographic range is invalid.',
  NOT_POSITIVE: null,
  NOT_READY: null,
  NOT_SCORE_BOUND: 'A bound of a score range is invalid.',
  OFFSET_OUT_OF_RANGE: null,
  OOM: 'The database is at its size limit, and no key may be evicted.',
  OUTCOME_UNKNOWN: null,
  OVERFLOW: null,
  OVERLOADED: null,
  PORT_IN_USE: null,
  PLACEMENT_REJECTED:
    'The shard cannot be moved there, the replication factor cannot be changed, or the node has already left.',
  QUARANTINED: 'The replica on this node is corrupt and out of service.',
  RELEASE_TOO_OLD: "The node does not support the cluster's feature level.",
  REPLACE_REFUSED: null,
  REPLY_TOO_LARGE: 'The reply would exceed the size limit. Read by range or with a scan.',
  RESTORING: null,
  SAME_KEY: null,
  SCRIPT_ERROR:
    'A script did not compile, failed or returned an error. Its writes before the error were applied.',
  SCRIPT_KILLED: 'SCRIPT KILL ended the script, so nothing was applied.',
  SCRIPT_LIMIT: 'A script or a long command exceeded a limit, so nothing was applied.',
  SESSION_FULL: 'The shard holds too many sessions or unacknowledged replies.',
  SESSION_STALE: 'The sequence number is below the `acked_below` of the session.',
  SETTINGS_DIFFER: 'The cluster-wide settings of the node differ from those of the cluster.',
  SHUTTING_DOWN: null,
  SLOW_SUBSCRIBER: 'The subscriber fell too far behind, and its subscription was closed.',
  STALE_GENERATION: 'The consumer used an outdated generation of its group.',
  STALLED:
    'Long scripts or commands held up a shard of the transaction for too long, so nothing was applied.',
  STORAGE_FAILED: 'The storage of the node failed. The other replicas decide the outcome of the write.',
  FORMER_CLUSTER:
    'The node lost its data directory and [started a new cluster](configuration.md#when-a-node-creates-a-cluster), but its earlier cluster still runs.',
  STORE_MISMATCH: 'The node ID is registered with a different data directory. Use `roundhouse replace`.',
  STREAMS_FULL: 'The cluster has reached its limit of streams or partitions.',
  STREAM_CHANGED: 'Other requests changed the settings of the stream at the same time.',
  STREAM_EXISTS: null,
  PRODUCER_FENCED: 'A Kafka producer used an outdated epoch.',
  PRODUCER_FORGOTTEN: "The partition may have lost a Kafka producer's state.",
  PRODUCER_SEQUENCE: "A Kafka producer's batch is neither its next one nor one of its last five.",
  PRODUCER_UNKNOWN: "A Kafka producer's first batch does not start at sequence 0.",
  STREAM_RESTORING: null,
  ARCHIVE_TAKEN: 'Another process has taken over the archive of a continuous backup, or it was removed.',
  RESTORE_UNFINISHED: 'A rewind cannot start during another restore, and no other restore during a rewind.',
  RESTORE_ENDED: 'The restore was abandoned, or another one has started.',
  OFFSET_TAKEN: 'Another client appended to a stream while `import` or `restore` was writing it.',
  STREAM_IN_USE: 'A fence writes to the stream.',
  STREAM_REMADE: 'The stream was deleted and recreated, or restored, since the client read its `stream_id`.',
  STREAM_KEY_DELETED: 'The stream key was deleted while XREADGROUP waited. Redis clients see `UNBLOCKED`.',
  STREAM_KEY_GROUP_EXISTS: 'The stream key already has this consumer group. Redis clients see `BUSYGROUP`.',
  STREAM_KEY_STATE: 'The stream key is missing, or its entries conflict with the given ID.',
  SYNTAX: null,
  TLS: 'A TLS connection could not be established.',
  TOO_LARGE: null,
  TRANSACTIONAL_ID_UNKNOWN: 'A Kafka transactional ID has expired, or has another producer ID.',
  TRANSACTIONS_FULL: null,
  TRANSACTION_ENDED: 'A batch or an offset arrived after the end of its Kafka transaction.',
  TRANSACTION_FENCED: 'A newer producer, a timeout or an operator has invalidated this Kafka producer.',
  TRANSACTION_STATE: 'The request does not fit the state of its Kafka transaction.',
  UNAUTHENTICATED: null,
  UNKNOWN_COMMAND: null,
  UNKNOWN_NODE: null,
  UNREACHABLE: null,
  UNSUPPORTED_RELEASE: 'A node or cluster is older than the previous release. Upgrade it first.',
  UNSUPPORTED_ENTRY: 'This release cannot apply a log entry. Upgrade the node.',
  WRONG_ARITY: null,
  WRONG_CLUSTER: null,
  WRONG_IDENTITY: 'The certificate of the calling node does not match its ID.',
  WRONG_TYPE: null,
}

const advice: Readonly<Record<ErrorKind, string>> = {
  invalid: 'Correct the request.',
  precondition: 'The request conflicts with the current state. Resolve the conflict before you retry.',
  out_of_range: 'Use a position that exists.',
  unavailable: 'Retry, preferably on another node.',
  outcome_unknown:
    '**The write may have been applied,** and the message begins with `outcome unknown`. Retry with the same [session and sequence](../guides/grpc.md#sessions), or read the data to find out.',
  exhausted: 'A limit was reached. Slow down, request less or free capacity.',
  unauthenticated: 'Check the [credentials](../operations/security.md).',
  denied: 'Check the [rules](../operations/security.md#rules).',
  data_loss: 'See [Troubleshooting](../operations/troubleshooting.md#disk-failures).',
}

/** Returns a section for each kind. A code shows its HTTP status only if most codes of its kind have another. */
export function errorsTable(): string {
  const httpOf = (code: ErrorCode) => failure(new RemoteError(code, '')).status
  const sections = (Object.keys(advice) as ErrorKind[]).map(kind => {
    const codes = (Object.keys(descriptions) as ErrorCode[]).filter(code => kindOf(code) === kind).sort()
    const [usual] = [...groupBy(codes, httpOf)].sort(([, a], [, b]) => b.length - a.length)[0]!
    const nameOf = (code: ErrorCode) =>
      `\`${code}\`${httpOf(code) === usual ? '' : ` (HTTP ${httpOf(code)})`}`
    const plain = codes.filter(code => descriptions[code] === null).map(nameOf)
    const items = [
      ...(plain.length > 0 ? [`- ${plain.join(', ')}`] : []),
      ...codes
        .filter(code => descriptions[code] !== null)
        .map(code => `- ${nameOf(code)}: ${descriptions[code]}`),
    ]
    const statuses = `The gRPC status is ${status[codeOfKind[kind]]}, and the HTTP status is ${usual}.`
    return `## ${kind}\n\n${advice[kind]} ${statuses}\n\n${items.join('\n')}`
  })
  return sections.join('\n\n')
}
