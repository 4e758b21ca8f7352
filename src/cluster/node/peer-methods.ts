/**
 * The JSON methods that nodes call on each other, with their request and response types. `peer-requests.ts` has a handler for
 * each; `callPeer` is the client side. Calls with binary arguments are in `peer-commands.ts`.
 *
 * Names and fields are a protocol between releases: never rename one, and make a new field optional. A node of an earlier
 * release rejects a method that it does not know with UNKNOWN_COMMAND.
 */

import { topDurationMs, topSorts, topViews } from '../../base/api/top.ts'
import { invalid } from '../../base/errors.ts'
import { fits, isCount, type Shape } from '../../base/lib/shape.ts'
import { tryJsonObject } from '../../base/lib/try-json.ts'
import { isTransfer } from '../../base/transfer/parts.ts'
import type { ReplicaLag } from '../../core/gossip/member.ts'
import { type Image, isImageKind } from '../../core/keyspace/rows/image.ts'
import type { JoinRequest } from '../../core/metadata/commands.ts'
import type { TimedHold } from '../../core/metadata/doubling.ts'
import { metaGroup, type NodeRecord } from '../../core/metadata/metadata.ts'
import { optional } from '../../core/metadata/rows.ts'
import type { RowsDigest } from '../shard/ports.ts'
import type { InstallOutcome, KeySelection, RewindReport, ShardBarrier, ShardCopy } from './backup/ports.ts'
import type { LoadReport, NodeMetrics, Once, PasswordUse, VerifyResult } from './control/ports.ts'
import type { DoublingReport } from './doubling/ports.ts'
import type { DatabaseReport } from './eviction/ports.ts'
import type { Peers } from './ports.ts'
import type { Announcement, ChannelCounts, ChannelQuery } from './pubsub/ports.ts'
import { unknownAddress } from './require.ts'
import type { LongCallsWait } from './routing/long-calls.ts'
import type { SlowCall } from './slow-log/ports.ts'
import type { Sample, TopQuery } from './top/ports.ts'
import type { ChangesJson, ChangesRequest } from './watch/changes-request.ts'

export interface ClusterResponse {
  /** Null if the responding node belongs to no cluster. */
  readonly clusterId: string | null
  /** The caller was removed from the cluster, so it no longer receives metadata entries. */
  readonly hasLeft: boolean
}

export interface ProcessRequest {
  readonly storeId: string
  /** The caller's address, if it has lost to the callee as a duplicate process and is about to exit. */
  readonly yieldsAt?: string
}

/** Distinguishes processes that run with copies of one data directory. */
export interface ProcessInfo {
  readonly storeId: string
  /** Drawn at random when the process starts. */
  readonly id: number
  readonly startCount: number
  readonly isAdmitted: boolean
}

export interface JoinResponse {
  readonly clusterId: string
  readonly node: NodeRecord
  readonly nodes: readonly NodeRecord[]
}

export interface DigestRequest {
  readonly group: number
  readonly replica: number
  readonly index: number
}

export type DigestResponse =
  | { readonly state: 'given'; readonly digest: RowsDigest }
  /** The entry is not yet applied or not yet checkpointed. */
  | { readonly state: 'waiting' }
  /** The node passed the entry without a digest (a snapshot, a restart), has no such replica, or has quarantined it. */
  | { readonly state: 'passed' | 'unknown' | 'quarantined' }
  /** The node did not respond. */
  | { readonly state: 'silent' }

/**
 * The steps of a backup barrier: checkpoint in advance, pause new transactions, wait for the prepared ones, hold new calls,
 * propose the marker entries, resume.
 */
const barrierSteps = ['prepare', 'pause', 'drain', 'hold', 'mark', 'release'] as const
export type BarrierStep = (typeof barrierSteps)[number]

export interface LeaderBarrier extends ShardBarrier {
  readonly shard: number
}

export interface ImageRequest {
  readonly shard: number
  readonly image: Image
  /** The node to which the client has uploaded it. */
  readonly source: string
}

/** A long poll for the records of a partition after `offset`. */
export interface WaitRequest {
  readonly shard: number
  /** The stream's ID. */
  readonly id: number
  readonly partition: number
  /**
   * The poll ends when the partition's end is past `offset`, or its stable offset is past `stable`. Without `stable`, the poll also ends if
   * the records before `offset` are hidden.
   */
  readonly offset: number
  readonly stable?: number
  readonly timeoutMs: number
}

/** An absent offset equals `end`. */
export interface WaitResponse {
  readonly visibleEnd?: number
  readonly stable?: number
  readonly end: number
}

export interface ShardList {
  readonly shards: readonly number[]
}

export interface ShardProgress {
  readonly shard: number
  /** Every acknowledged write has at most this Raft index. */
  readonly index: number
  /** The last durable index of each live follower. */
  readonly matches: readonly number[]
}

export interface ShardSync {
  readonly shard: number
  readonly term: number
  /** The nodes of the voters. A joint configuration has two sets, and needs a majority of each. */
  readonly quorums: readonly (readonly string[])[]
  readonly inSync: readonly string[]
}

/** A node's contribution to the check whether a node can stop (control/stop-check.ts). */
export interface SyncReport {
  /** The shards that it leads. */
  readonly led: readonly ShardSync[]
  readonly lags: readonly ReplicaLag[]
  /** The shards in which it knows a leader, and the nodes from which it receives nothing. */
  readonly following: readonly number[]
  readonly silent: readonly string[]
  readonly isStopping: boolean
}

/** A node's contribution to balancing by size (control/size-survey.ts). */
export interface SizeReport {
  readonly shards: readonly (readonly [shard: number, bytes: number, withUnflushedBytes?: number])[]
  /** The size of its replicas plus the space into which they can grow. Null if unknown. */
  readonly capacityBytes: number | null
  readonly load?: LoadReport
  /** The size of its replicas without their stream records. Absent before release 0.15. */
  readonly rowBytes?: number
  /** See `NodeOptions`. Absent up to release 0.15.0. */
  readonly memoryBytes?: number | undefined
  /** The shard epoch to which its shard numbers refer. Absent: 0. */
  readonly doublings?: number
}

type Check = (value: unknown) => boolean
type Empty = Record<never, never>

interface Method<Request, Response> {
  /** A check for each field of the request. Other fields are ignored: a later release may have added them. */
  readonly fields: Shape<Request>
  /** Never set; it only carries the types. */
  readonly types?: { readonly request: Request; readonly response: Response }
}

/** Without `Response`, the handler returns nothing and the caller receives `{}`. */
function method<Request, Response = void>(fields: Shape<Request>): Method<Request, Response> {
  return { fields }
}

const nameLengthMax = 300

const isInteger: Check = Number.isSafeInteger
const isString: Check = value => typeof value === 'string'
const isName: Check = value => typeof value === 'string' && value.length <= nameLengthMax
const isBoolean: Check = value => typeof value === 'boolean'
const isChannelKind: Check = value => value === 'channel' || value === 'pattern' || value === 'sharded'
const checkedByHandler: Check = () => true

function listOf(isItem: Check): Check {
  return value => Array.isArray(value) && value.every(isItem)
}

const replicaAtIndex = { group: isInteger, replica: isInteger, index: isCount }

const imageRequest = {
  shard: isCount,
  image: (value: unknown) => {
    const image = (value ?? {}) as Image
    return isTransfer(image) && (image.kind === undefined || isImageKind(image.kind))
  },
  source: isName,
}

const readChanges = method<ChangesRequest, ChangesJson>({
  shard: isCount,
  after: value => value === -1 || isCount(value),
  target: value => {
    const { kind, key, prefix } = (value ?? {}) as Record<string, unknown>
    return kind === 'key' ? isString(key) : kind === 'prefix' && isString(prefix)
  },
  bytesMax: isCount,
  waitMs: isCount,
  isMirror: optional(isBoolean),
})

const peerMethods = {
  // Membership and metadata
  cluster: method<Empty, ClusterResponse>({}),
  join: method<JoinRequest, JoinResponse>({
    nodeId: isName,
    storeId: isName,
    peerAddress: isName,
    clientAddress: isName,
    zone: isName,
    machine: optional(isName),
    level: checkedByHandler,
    expected: checkedByHandler,
  }),
  process: method<ProcessRequest, ProcessInfo>({ storeId: isName, yieldsAt: optional(isName) }),
  meta: method<{ command: string; request: unknown; once?: Once | undefined }, unknown>({
    command: isString,
    request: checkedByHandler,
    once: optional(
      fits<Once>({
        session: value => typeof value === 'string' && /^[0-9a-f]{32}$/.test(value),
        sequence: value => isCount(value) && value !== 0,
        ackedBelow: isCount,
        untilMs: optional(isCount),
      }),
    ),
  }),
  figures: method<{ after: number }, NodeMetrics>({ after: Number.isFinite }),
  sizes: method<Empty, SizeReport>({}),
  'slow-log': method<{ limit: number }, readonly SlowCall[]>({ limit: isCount }),
  top: method<TopQuery, Sample>({
    by: value => topViews.some(each => each === value),
    sort: value => topSorts.some(each => each === value),
    durationMs: value =>
      typeof value === 'number' && value >= topDurationMs.min && value <= topDurationMs.max,
    shard: optional(isCount),
  }),
  passwords: method<Empty, readonly PasswordUse[]>({}),
  termination: method<Empty, { readonly isPending: boolean }>({}),

  // Replicas
  transfer: method<{ group: number; to: string }>({ group: isInteger, to: isName }),
  'snapshot-failed': method<{ group: number; receiver: number }>({ group: isInteger, receiver: isInteger }),
  verify: method<{ group: number }, VerifyResult>({ group: isInteger }),
  digest: method<DigestRequest, DigestResponse>(replicaAtIndex),
  /** Quarantines a replica whose digest differs from the majority's. */
  odd: method<DigestRequest>(replicaAtIndex),
  replication: method<ShardList, readonly ShardProgress[]>({ shards: listOf(isCount) }),
  sync: method<Empty, SyncReport>({}),
  /** Whether the callee leads the shard and is working on its calls. */
  busy: method<{ shard: number }, { readonly isBusy: boolean; readonly oldestMs?: number }>({
    shard: isCount,
  }),

  // Doubling
  doubling: method<Empty, DoublingReport>({}),
  'await-long-calls': method<Empty, LongCallsWait>({}),
  /** Returns once the callee has no call in flight, and starts none until this hold has ended. */
  'pause-calls': method<TimedHold>({ hold: isCount, extraMs: optional(isCount) }),
  // Transactions
  /** The caller is still coordinating these transactions. */
  'renew-leases': method<{ ids: readonly string[] }>({ ids: listOf(isName) }),

  // Scripts
  'kill-scripts': method<Empty, { readonly killed: number }>({}),

  // Eviction
  'database-report': method<DatabaseReport>({
    database: isCount,
    shards: listOf(item => Array.isArray(item) && item.length >= 8 && item.every(isInteger)),
    uses: isString,
    node: optional(isName),
    ceilingBytes: optional(isCount),
  }),

  // Scans
  'SCAN.POSITION': method<{ id: string }, { readonly position: string | null }>({ id: isString }),

  // Backups
  cut: method<{ step: BarrierStep }, readonly LeaderBarrier[]>({
    step: value => barrierSteps.includes(value as BarrierStep),
  }),
  'copy-shard': method<{ shard: number; index?: number }, ShardCopy>({
    shard: isCount,
    index: optional(isCount),
  }),
  /** Returns once the callee's clients wait for the rewind with this number. */
  'hold-clients': method<{ number: number }>({ number: isCount }),
  'rewind-report': method<KeySelection, RewindReport>({
    database: optional(isCount),
    prefixes: listOf(isString),
  }),
  'drop-copy': method<{ id: string }>({ id: isString }),
  'install-image': method<ImageRequest, { readonly outcome: InstallOutcome }>(imageRequest),
  'fetch-image': method<ImageRequest, { readonly isComplete: boolean }>(imageRequest),

  // Streams and watches
  'STREAM.WAIT': method<WaitRequest, WaitResponse>({
    shard: isCount,
    id: isCount,
    partition: isCount,
    offset: isCount,
    stable: optional(isCount),
    timeoutMs: isCount,
  }),
  'WATCH.READ': readChanges,
  'WATCH.THINGS': readChanges,
  /** Returns those of the shards whose replica on the callee keeps up with a leader (routing/leader-contact.ts). */
  'current-shards': method<ShardList, ShardList>({ shards: listOf(isCount) }),

  // Pub/sub
  /** The caller has watches on these shards. Unless they all ignore expiries, expired keys must be swept promptly. */
  'KEYS.HEARD': method<{ shards?: readonly number[]; ignoresExpiry?: boolean }>({
    shards: optional(listOf(isCount)),
    ignoresExpiry: optional(isBoolean),
  }),
  'CHANNEL.COUNT': method<ChannelQuery, ChannelCounts>({
    kind: isChannelKind,
    names: optional(listOf(isString)),
    pattern: optional(isString),
  }),
  'CHANNEL.ANNOUNCE': method<Announcement, { readonly isKnown: boolean }>({
    id: isCount,
    isFirst: isBoolean,
    counts: listOf(
      item => Array.isArray(item) && isChannelKind(item[0]) && isString(item[1]) && isCount(item[2]),
    ),
  }),
}

export type PeerMethod = keyof typeof peerMethods
type TypesOf<Name extends PeerMethod> = NonNullable<(typeof peerMethods)[Name]['types']>
export type PeerRequest<Name extends PeerMethod> = TypesOf<Name>['request']
export type PeerResponse<Name extends PeerMethod> = TypesOf<Name>['response']

export function isPeerMethod(name: string): name is PeerMethod {
  return Object.hasOwn(peerMethods, name)
}

/** Parses and checks the body of a request. Throws INVALID_ARGUMENT. */
export function parsePeerRequest<Name extends PeerMethod>(name: Name, body: string): PeerRequest<Name> {
  const request = tryJsonObject(body)
  const what = `peer request ${name}`
  if (request === null) throw invalid(what, 'a JSON object')
  for (const [field, isValid] of Object.entries<Check>(peerMethods[name].fields))
    if (!isValid(request[field])) throw invalid(what, `a valid field "${field}"`)
  return request as PeerRequest<Name>
}

/** Calls a method on the node at `address`. Rejects as `Peers.request` does. */
export async function callPeer<Name extends PeerMethod>(
  peers: Pick<Peers, 'request' | 'sharding'>,
  address: string,
  name: Name,
  request: PeerRequest<Name>,
  timeoutMs: number,
): Promise<PeerResponse<Name>> {
  const doublings = namesShard(request) ? (peers.sharding?.().shardEpoch ?? 0) : 0
  const body = JSON.stringify(doublings === 0 ? request : { doublings, ...request })
  return JSON.parse(await peers.request(address, name, body, timeoutMs))
}

/** Whether the request names a data shard, and so would mean something else under another shard count. */
export function namesShard(request: object): boolean {
  const { shard, shards, group } = request as Record<string, unknown>
  return (shard ?? shards ?? group ?? metaGroup) !== metaGroup
}

/** Like `callPeer`, by node ID. Rejects with UNREACHABLE if the node's address is not known. */
export function callNode<Name extends PeerMethod>(
  { peers, addressOf }: { peers: Pick<Peers, 'request'>; addressOf: (node: string) => string | null },
  node: string,
  name: Name,
  request: PeerRequest<Name>,
  timeoutMs: number,
): Promise<PeerResponse<Name>> {
  const address = addressOf(node)
  if (address === null) return Promise.reject(unknownAddress(node))
  return callPeer(peers, address, name, request, timeoutMs)
}
