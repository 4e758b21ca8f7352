import type { PlacementLoads } from '../../base/api/loads.ts'
import { RoundhouseError } from '../../base/errors.ts'
import { featureLevels, levelMin } from '../../base/feature-levels.ts'
import { type Bytes, equalBytes, fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import type { Command, CommandTable } from '../commands/command.ts'
import { Withdrawal } from '../commands/machine/inner-calls.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import type { Member } from '../raft/member.ts'
import { archiveCommands } from './archives.ts'
import { backupCommands } from './backups.ts'
import { changeDatabase } from './databases.ts'
import { doublingCommands } from './doubling.ts'
import { appendEvent, reportEvents } from './event-log/append.ts'
import { canceledMoveEvent, forcedEvent, membershipEvent, moveEvent } from './event-log/changes.ts'
import { commonLevel, levelOfNode } from './feature-level.ts'
import { fenceCommands } from './fences.ts'
import { defineGuarded } from './late-requests.ts'
import {
  type ChildIds,
  type ClusterMetadata,
  type ClusterRow,
  type ClusterSettings,
  differencesOf,
  type FenceCatalog,
  type MembershipState,
  memberIdsOf,
  metaGroup,
  type NodeRecord,
  namedBy,
  type Operation,
  type PinRecord,
  type ShardRecord,
  type SizesRecord,
  storeExpected,
  type TargetRecord,
} from './metadata.ts'
import { dropPinsOf, placementCommands } from './placement.ts'
import { newProducerId } from './producer-ids.ts'
import {
  childrenKey,
  clusterKey,
  define,
  fencesKey,
  fits,
  flag,
  id,
  json,
  list,
  load,
  loadCluster,
  loadNodes,
  loadsKey,
  nodesKey,
  optional,
  pinsKey,
  type Shape,
  shardKey,
  sizesKey,
  store,
  storeCluster,
  targetKey,
  text,
} from './rows.ts'
import { settle } from './settlements.ts'
import { sizeCommands } from './sizes.ts'
import { stagingCommands } from './staged-streams.ts'
import { StreamCatalogReader } from './stream-catalog.ts'
import { nextStreamOf, streamCommands } from './streams.ts'

/**
 * The commands of the meta shard. It runs the same state machine as any shard, with this table instead of the client
 * commands. Each command takes one JSON argument and returns JSON. Decisions are made when an entry is applied,
 * identically on every replica, so concurrent proposals cannot get the same replica ID or both open an operation on one
 * shard.
 */

export interface BootstrapRequest {
  readonly clusterId: string
  readonly settings: ClusterSettings
  readonly node: Omit<NodeRecord, 'state' | 'cancels'>
  /** The first replica of shard i has the ID `firstReplica + i`. */
  readonly firstReplica: number
  /** Holds off clients from the start. It needs a node of feature level 7. */
  readonly awaitsRestore?: boolean
  /** The cluster doubles its shards by itself, if its first node has feature level 15. */
  readonly isShardCountAuto?: boolean
}

export interface JoinRequest {
  readonly nodeId: string
  readonly storeId: string
  readonly peerAddress: string
  readonly clientAddress: string
  readonly zone: string
  /** Must be absent below feature level 14. */
  readonly machine?: string
  /** The feature level that the node supports. The default is 1. */
  readonly level?: number
  /** The settings that the operator gave the node explicitly. They must match the cluster's. */
  readonly expected?: Partial<ClusterSettings>
}

export interface StateRequest {
  readonly nodeId: string
  readonly state: MembershipState
  /** The members when the change was decided. If the members differ by now, nothing changes. */
  readonly members?: readonly string[]
  /** The node's `cancels` when the change was decided. It is compared too, because a canceled leave restores the list of members. */
  readonly cancels?: number | undefined
}

export interface LeaveRequest {
  /** `cancels` and `members` are as in `StateRequest`. */
  readonly leavers: readonly Pick<StateRequest, 'nodeId' | 'cancels'>[]
  readonly members: readonly string[]
}

export interface OpenRequest {
  readonly group: number
  /** The operation that this one replaces, or 0 for none. Nothing is opened if a different one is open by then. */
  readonly replaces: number
  /** A member without a replica ID is assigned a new one. */
  readonly voters: readonly { readonly node: string; readonly replica: number | null }[]
  readonly learners: readonly { readonly node: string; readonly replica: number | null }[]
  /** Why the replicas move, for the event log. The controller derives it if the plan gives none (event-log/move-cause.ts). */
  readonly cause?: string
}

export interface UnfitRequest {
  readonly group: number
  readonly replica: number
}

export interface UnfitResponse {
  /** The node's current meta replica, or null if the group does not know the unfit replica. */
  readonly metaReplica: number | null
}

export interface ReplaceRequest {
  readonly nodeId: string
  /** The lost store. The request is ignored if the node already has another one. Absent below feature level 3. */
  readonly storeId?: string
}

export interface ReportRequest extends Omit<CloseRequest, 'operation'> {
  readonly forcedAt: number
  /** The latest operation of which the group has taken a step. Absent in earlier releases. */
  readonly lastOperation?: number
  /** The shard epoch to which `group` refers. Absent: 0. */
  readonly doublings?: number
}

export interface CloseRequest {
  readonly group: number
  readonly operation: number
  readonly voters: readonly Member[]
  readonly learners: readonly Member[]
  readonly index: number
}

const members = list(fits<Member>({ node: text, replica: id }))
const requestedMembers = list(
  fits<OpenRequest['voters'][number]>({ node: text, replica: value => value === null || id(value) }),
)
const settings = fits<ClusterSettings>({ shardCount: id, replicationFactor: id, vNodeCount: id })
const joiner: Shape<JoinRequest> = {
  nodeId: text,
  storeId: text,
  peerAddress: text,
  clientAddress: text,
  zone: text,
  machine: optional(text),
  level: optional(id),
  expected: optional(
    fits<Partial<ClusterSettings>>({
      shardCount: optional(id),
      replicationFactor: optional(id),
      vNodeCount: optional(id),
    }),
  ),
}
const bootstrapShape: Shape<BootstrapRequest> = {
  clusterId: text,
  settings,
  firstReplica: id,
  awaitsRestore: optional(flag),
  isShardCountAuto: optional(flag),
  node: fits<BootstrapRequest['node']>({ ...joiner, metaReplica: id, lostStoreId: optional(text) }),
}

function storeShard(keyspace: Keyspace, group: number, record: ShardRecord): void {
  store(keyspace, shardKey(group), record)
}

function loadShard(keyspace: Keyspace, group: number): ShardRecord | undefined {
  return load<ShardRecord>(keyspace, shardKey(group))
}

function initialRecord(birth: Member): ShardRecord {
  return { birth, voters: [birth], learners: [], index: 1, operation: null, former: [], unfit: [] }
}

function storeNode(keyspace: Keyspace, node: NodeRecord): void {
  const nodes = loadNodes(keyspace)
  store(
    keyspace,
    nodesKey,
    nodes.map(each => (each.nodeId === node.nodeId ? node : each)),
  )
}

function unknownNode(node: string, nodes: readonly NodeRecord[]): RoundhouseError {
  return new RoundhouseError('UNKNOWN_NODE', { node, known: nodes.map(({ nodeId }) => nodeId).join(' ') })
}

const bootstrap = define<BootstrapRequest>('META.FOUND', bootstrapShape, (keyspace, request) => {
  if (load(keyspace, clusterKey) !== undefined) return json({})
  const { clusterId, settings, node, firstReplica } = request
  const { shardCount } = settings
  for (let shard = 0; shard < shardCount; shard++)
    storeShard(keyspace, shard, initialRecord({ replica: firstReplica + shard, node: node.nodeId }))
  storeShard(keyspace, metaGroup, initialRecord({ replica: node.metaReplica, node: node.nodeId }))
  store(keyspace, nodesKey, [{ ...node, state: 'member' } satisfies NodeRecord])
  const nextReplica = Math.max(node.metaReplica, firstReplica + shardCount - 1) + 1
  storeCluster(keyspace, {
    clusterId,
    settings,
    epoch: 0,
    isPaused: false,
    level: levelOfNode(node),
    nextReplica,
    nextOperation: 1,
    movesDone: 0,
    // This entry has no feature level of its own. The cluster starts at its first node's level, so no earlier release applies the entry.
    ...(request.awaitsRestore === true && levelOfNode(node) >= featureLevels.awaitedRestores
      ? { restore: { note: '', holdsClients: true, isAwaited: true } }
      : {}),
    ...(request.isShardCountAuto === true &&
      levelOfNode(node) >= featureLevels.doubling && { isShardCountAuto: true }),
  })
  return json({})
})

/** Registers a node or updates its addresses. A repeated request from the same store gets the same replica ID. */
const join = define<JoinRequest>('META.JOIN', joiner, (keyspace, { expected, ...request }) => {
  const cluster = loadCluster(keyspace)
  const differences = differencesOf(expected ?? {}, cluster)
  if (differences !== null) throw new RoundhouseError('SETTINGS_DIFFER', { differences })
  const level = cluster.level ?? 1
  const supported = levelOfNode(request)
  // The node could not read the entries that the others write.
  if (supported < level)
    throw new RoundhouseError('RELEASE_TOO_OLD', { node: request.nodeId, supported, level })
  const nodes = loadNodes(keyspace)
  const known = nodes.find(node => node.nodeId === request.nodeId)
  if (known !== undefined && known.state !== 'left') {
    const { nodeId: node, storeId: registered } = known
    const isExpected = registered === storeExpected && request.storeId !== known.lostStoreId
    if (registered !== request.storeId && !isExpected)
      throw new RoundhouseError('STORE_MISMATCH', { node, registered, offered: request.storeId })
    const updated = { ...known, ...request }
    if (JSON.stringify(updated) === JSON.stringify(known)) return json(updated)
    storeNode(keyspace, updated)
    storeCluster(keyspace, cluster)
    return json(updated)
  }
  const isLost = keyspace.level >= featureLevels.lostStores && known?.lostStoreId === request.storeId
  if (known !== undefined && (known.storeId === request.storeId || isLost))
    throw new RoundhouseError('NOT_MEMBER', { node: known.nodeId })
  const node: NodeRecord = { ...request, state: 'joining', metaReplica: cluster.nextReplica }
  store(keyspace, nodesKey, [...nodes.filter(each => each !== known), node])
  storeCluster(keyspace, { ...cluster, nextReplica: cluster.nextReplica + 1 })
  return json(node)
})

const states: readonly MembershipState[] = ['joining', 'member', 'leaving', 'left']

export const hasStartedLeaving = ({ state }: NodeRecord) => state === 'leaving' || state === 'left'

const nodeIdOf = ({ nodeId }: { nodeId: string }) => nodeId

const setState = defineGuarded<StateRequest>(
  'META.STATE',
  nodeIdOf,
  {
    nodeId: text,
    state: value => states.includes(value as MembershipState),
    members: optional(list(text)),
    cancels: optional(id),
  },
  (keyspace, { nodeId, state, members, cancels }) => {
    const cluster = loadCluster(keyspace)
    const nodes = loadNodes(keyspace)
    const known = nodes.find(node => node.nodeId === nodeId)
    if (known === undefined) throw unknownNode(nodeId, nodes)
    // Two removals that each leave enough members may together leave too few, and a leave may have been canceled.
    const isOutdated =
      members !== undefined && (members.join() !== memberIdsOf(nodes).join() || cancels !== known.cancels)
    // The sender plans again under the same session, which must not store this reply.
    if (isOutdated && keyspace.level >= featureLevels.canceledLeaves && !hasStartedLeaving(known))
      throw new Withdrawal(json(known))
    if (isOutdated && keyspace.level >= featureLevels.canceledLeaves) return json(known)
    return json(advance(keyspace, cluster, known, state))
  },
)

/** The state only moves forward here (joining → member → leaving → left), so a late command changes nothing. */
function advance(
  keyspace: Keyspace,
  cluster: ClusterRow,
  node: NodeRecord,
  state: MembershipState,
): NodeRecord {
  if (states.indexOf(state) <= states.indexOf(node.state)) return node
  storeNode(keyspace, { ...node, state })
  appendEvent(keyspace, membershipEvent(node, state))
  if (state !== 'member') dropPinsOf(keyspace, node.nodeId)
  storeCluster(keyspace, cluster)
  return { ...node, state }
}

/** Makes several nodes leave in one entry, so that no plan moves replicas from one of them to another. */
const leave: Command = {
  ...define<LeaveRequest>(
    'META.LEAVE',
    { leavers: list(fits({ nodeId: text, cancels: optional(id) })), members: list(text) },
    (keyspace, { leavers, members }) => {
      const nodes = loadNodes(keyspace)
      const staying = nodes.filter(
        node => !hasStartedLeaving(node) && leavers.some(({ nodeId }) => nodeId === node.nodeId),
      )
      const isPlanned = (node: NodeRecord) =>
        leavers.some(({ nodeId, cancels }) => nodeId === node.nodeId && cancels === node.cancels)
      if (members.join() !== memberIdsOf(nodes).join() || !staying.every(isPlanned))
        throw new Withdrawal(json({ isOutdated: true }))
      for (const node of staying) advance(keyspace, loadCluster(keyspace), node, 'leaving')
      return json({})
    },
  ),
  since: featureLevels.jointLeaves,
}

/** Cancels a leave. The node takes its share of the replicas again, but the pins that it had are gone. */
const stay: Command = defineGuarded('META.STAY', nodeIdOf, { nodeId: text }, (keyspace, { nodeId }) => {
  const nodes = loadNodes(keyspace)
  const known = nodes.find(node => node.nodeId === nodeId)
  if (known === undefined) throw unknownNode(nodeId, nodes)
  if (known.state !== 'leaving') return json(known)
  const node: NodeRecord = { ...known, state: 'member', cancels: (known.cancels ?? 0) + 1 }
  storeNode(keyspace, node)
  storeCluster(keyspace, loadCluster(keyspace))
  return json(node)
})

/** Whether a late plan names a replica that has left its group. Its node would create that replica again, which could then vote twice. */
function namesRemoved(
  keyspace: Keyspace,
  { group, voters, learners }: OpenRequest,
  record: ShardRecord,
): boolean {
  const current = new Set(namedBy(record).map(member => member.replica))
  // A meta replica has its ID before an operation names it.
  if (group === metaGroup) for (const node of loadNodes(keyspace)) current.add(node.metaReplica)
  return [...voters, ...learners].some(({ replica }) => replica !== null && !current.has(replica))
}

const open = define<OpenRequest>(
  'META.OPEN',
  { group: id, replaces: id, voters: requestedMembers, learners: requestedMembers, cause: optional(text) },
  (keyspace, request) => {
    const cluster = loadCluster(keyspace)
    const record = loadShard(keyspace, request.group)
    if (record === undefined || (record.operation?.id ?? 0) !== request.replaces)
      return json({ operation: null })
    // The children of a doubling get the members that their parent had at the start of the hold.
    if (cluster.doubling?.phase === 'holding') return json({ operation: null })
    const nodes = new Set(
      loadNodes(keyspace)
        .filter(node => node.state !== 'left')
        .map(node => node.nodeId),
    )
    // A late plan from a former meta leader may name a node that has since been removed.
    if (![...request.voters, ...request.learners].every(member => nodes.has(member.node)))
      return json({ operation: null })
    if (keyspace.level >= featureLevels.latePlans && namesRemoved(keyspace, request, record))
      return json({ operation: null })
    let { nextReplica } = cluster
    const withIds = (members: OpenRequest['voters']): Member[] =>
      members.map(({ node, replica }) => ({ node, replica: replica ?? nextReplica++ }))
    const operation: Operation = {
      id: cluster.nextOperation,
      voters: withIds(request.voters),
      learners: withIds(request.learners),
      ...(keyspace.level >= featureLevels.eventLog
        ? { cause: request.cause ?? '', openedMs: keyspace.nowMs }
        : {}),
    }
    appendEvent(keyspace, canceledMoveEvent(request.group, record, operation))
    const replaced =
      record.operation === null ? [] : [...record.operation.voters, ...record.operation.learners]
    const former = [...record.former, ...replaced]
    storeShard(keyspace, request.group, { ...record, operation, former })
    storeCluster(keyspace, { ...cluster, nextReplica, nextOperation: cluster.nextOperation + 1 })
    return json({ operation })
  },
)

/** A group's configuration, as reported by its leader. */
type Configuration = Pick<ShardRecord, 'voters' | 'learners' | 'index'>
const configuration = { group: id, voters: members, learners: members, index: id }

function replicasOf({ voters, learners }: Pick<Configuration, 'voters' | 'learners'>): ReadonlySet<number> {
  return new Set([...voters, ...learners].map(member => member.replica))
}

/** The record of a group after its operation has closed. */
function settled({ birth, unfit }: ShardRecord, { voters, learners, index }: Configuration): ShardRecord {
  const now = replicasOf({ voters, learners })
  const stillUnfit = unfit.filter(replica => now.has(replica))
  return { birth, voters, learners, index, operation: null, former: [], unfit: stillUnfit }
}

const close = define<CloseRequest>('META.CLOSE', { operation: id, ...configuration }, (keyspace, request) => {
  const cluster = loadCluster(keyspace)
  const record = loadShard(keyspace, request.group)
  if (record?.operation?.id !== request.operation) return json({})
  const before = replicasOf(record)
  const added = [...replicasOf(request)].filter(replica => !before.has(replica)).length
  const { forcedAt } = record
  storeShard(keyspace, request.group, {
    ...settled(record, request),
    ...(forcedAt === undefined ? {} : { forcedAt }),
  })
  appendEvent(keyspace, moveEvent(request.group, record, request, keyspace.nowMs))
  const isShard = request.group !== metaGroup
  storeCluster(keyspace, { ...cluster, movesDone: cluster.movesDone + (isShard ? added : 0) })
  return json({})
})

/**
 * Records a configuration that an operator forced and that no operation explains. The group itself is the authority on
 * who votes.
 */
const report = define<ReportRequest>(
  'META.REPORT',
  { forcedAt: id, lastOperation: optional(id), doublings: optional(id), ...configuration },
  (keyspace, request) => {
    const { forcedAt } = request
    const cluster = loadCluster(keyspace)
    const record = loadShard(keyspace, request.group)
    // A forced meta shard may have forgotten operations that the group has seen, and the group ignores every operation with a lower ID.
    const lastOperation = keyspace.level >= featureLevels.latePlans ? (request.lastOperation ?? 0) : 0
    if (record === undefined || (record.forcedAt ?? 0) >= forcedAt) return json({})
    if (request.group !== metaGroup && request.doublings !== cluster.doublings) return json({})
    const skipsIds = request.group === metaGroup && keyspace.level >= featureLevels.recoveredIds
    // The meta shard takes no step of its operation before this report, so that operation can be dropped.
    if (!skipsIds && record.operation !== null && record.operation.id >= lastOperation) return json({})
    storeShard(keyspace, request.group, { ...settled(record, request), forcedAt })
    appendEvent(keyspace, forcedEvent(request.group, request))
    storeCluster(keyspace, {
      ...cluster,
      nextReplica: skipsIds ? skipForgottenReplicas(keyspace, cluster, forcedAt) : cluster.nextReplica,
      nextOperation: Math.max(cluster.nextOperation, lastOperation + 1),
    })
    return json({})
  },
)

/** Far more replica IDs than can have been assigned without the surviving meta replica's knowledge. */
const skippedReplicasMin = 1_000_000

/**
 * Other survivors may hold replicas whose IDs the forced meta shard has no record of. Returns the next ID that is safe, and marks every
 * shard so that the skipped IDs do not count as removed. Adding the time keeps the recoveries of different survivors apart.
 */
function skipForgottenReplicas(
  keyspace: Keyspace,
  { nextReplica, settings }: ClusterRow,
  forcedAt: number,
): number {
  for (let shard = 0; shard < settings.shardCount; shard++)
    storeShard(keyspace, shard, { forgottenFrom: nextReplica, ...loadShard(keyspace, shard)! })
  return nextReplica + skippedReplicasMin + (forcedAt % skippedReplicasMin)
}

/**
 * Marks a replica as unfit. Its node has already quarantined it permanently, and the mark makes the rebalancer assign a
 * replacement. For the meta shard, the response carries the new ID, because the node can no longer read it from the
 * metadata.
 */
const unfit = define<UnfitRequest>(
  'META.UNFIT',
  { group: id, replica: id },
  (keyspace, { group, replica }) => {
    const cluster = loadCluster(keyspace)
    const record = loadShard(keyspace, group)
    const nodes = loadNodes(keyspace)
    const member = record === undefined ? undefined : namedBy(record).find(each => each.replica === replica)
    if (record === undefined || member === undefined) return json({ metaReplica: null })
    const isMarked = record.unfit.includes(replica)
    const node = nodes.find(each => each.nodeId === member.node)
    const isMeta = group === metaGroup && node?.metaReplica === replica
    if (!isMarked) {
      storeShard(keyspace, group, { ...record, unfit: [...record.unfit, replica] })
      storeCluster(keyspace, { ...cluster, nextReplica: cluster.nextReplica + (isMeta ? 1 : 0) })
    }
    if (!isMeta || isMarked) return json({ metaReplica: node?.metaReplica ?? null })
    storeNode(keyspace, { ...node, metaReplica: cluster.nextReplica })
    return json({ metaReplica: cluster.nextReplica })
  },
)

/**
 * Lets a node that lost its directory return with an empty one. The node keeps its ID, and all its replicas become
 * unfit.
 */
const replaceShape: Shape<ReplaceRequest> = { nodeId: text, storeId: optional(text) }
const replace = define<ReplaceRequest>('META.REPLACE', replaceShape, (keyspace, { nodeId, storeId }) => {
  const cluster = loadCluster(keyspace)
  const nodes = loadNodes(keyspace)
  const known = nodes.find(node => node.nodeId === nodeId && node.state !== 'left')
  if (known === undefined) throw unknownNode(nodeId, nodes)
  if (known.storeId === storeExpected || (storeId ?? known.storeId) !== known.storeId) return json(known)
  for (const group of [...Array(cluster.settings.shardCount).keys(), metaGroup]) {
    const record = loadShard(keyspace, group)
    if (record === undefined) continue
    const lost = namedBy(record).filter(each => each.node === nodeId && !record.unfit.includes(each.replica))
    if (lost.length === 0) continue
    const all = [...new Set([...record.unfit, ...lost.map(each => each.replica)])]
    storeShard(keyspace, group, { ...record, unfit: all })
  }
  const updated: NodeRecord = {
    ...known,
    storeId: storeExpected,
    lostStoreId: known.storeId,
    metaReplica: cluster.nextReplica,
  }
  storeNode(keyspace, updated)
  storeCluster(keyspace, { ...cluster, nextReplica: cluster.nextReplica + 1 })
  return json(updated)
})

const pause = defineGuarded<{ isPaused: boolean }>(
  'META.PAUSE',
  () => 'pause',
  { isPaused: flag },
  (keyspace, { isPaused }) => {
    const cluster = loadCluster(keyspace)
    if (cluster.isPaused !== isPaused) storeCluster(keyspace, { ...cluster, isPaused })
    return json({})
  },
)

const setSpeed: Command = define<{ isFullSpeed: boolean }>(
  'META.SPEED',
  { isFullSpeed: flag },
  (keyspace, { isFullSpeed }) => {
    const { isFullSpeed: wasFullSpeed = false, ...cluster } = loadCluster(keyspace)
    if (wasFullSpeed !== isFullSpeed)
      storeCluster(keyspace, { ...cluster, ...(isFullSpeed && { isFullSpeed }) })
    return json({})
  },
)

/**
 * Raises the cluster's feature level to the highest that all members support when the entry is applied. If a node
 * registers an older release concurrently, either that node is rejected or this command changes nothing.
 */
const raiseLevel = define<object>('META.LEVEL', {}, keyspace => {
  const cluster = loadCluster(keyspace)
  const level = commonLevel(loadNodes(keyspace))
  if (level <= (cluster.level ?? 1)) return json({})
  storeCluster(keyspace, { ...cluster, level })
  return json({ raisedTo: level })
})

/** Returns one metadata row. Each node builds its local copy of the metadata from these rows. */
const read: Command = {
  name: 'META.READ',
  dataKind: 'key',
  summary: 'An internal command of the meta shard',
  usage: 'row',
  arity: { min: 1, max: 1 },
  keys: 'none',
  access: 'read',
  isInternal: true,
  run: (keyspace, args) => {
    const value = keyspace.getString(args[0]!)
    return value === undefined ? { kind: 'nil' } : { kind: 'value', value }
  },
}

export const metaCommands: CommandTable = new Map(
  [
    ...[
      bootstrap,
      join,
      setState,
      leave,
      stay,
      open,
      close,
      report,
      unfit,
      replace,
      pause,
      setSpeed,
      raiseLevel,
    ],
    ...[...streamCommands, ...fenceCommands, ...backupCommands, newProducerId, reportEvents, read, settle],
    ...placementCommands,
    ...sizeCommands,
    ...doublingCommands,
    ...stagingCommands,
    ...archiveCommands,
    changeDatabase,
  ].map(command => [command.name, command]),
)

/** Reads the metadata through `get`, which returns the bytes of a row. An unchanged row keeps its parsed object. */
export class MetadataReader {
  private readonly seen = new Map<string, { readonly bytes: Bytes; readonly value: unknown }>()
  private readonly catalog = new StreamCatalogReader()
  private readonly staged = new StreamCatalogReader('staged')
  private last: ClusterMetadata | null = null

  read(get: (key: Bytes) => Bytes | undefined): ClusterMetadata | null {
    const bytes = get(clusterKey)
    if (bytes === undefined) return null
    const cluster = JSON.parse(toUtf8(bytes)) as ClusterRow
    if (this.last?.epoch === cluster.epoch) return this.last
    const nodes = JSON.parse(toUtf8(get(nodesKey) ?? fromUtf8('[]'))) as NodeRecord[]
    const groups = [...Array.from({ length: cluster.settings.shardCount }, (_, shard) => shard), metaGroup]
    const shards = new Map<number, ShardRecord>()
    for (const group of groups) {
      const row = get(shardKey(group))
      if (row !== undefined) shards.set(group, this.cached<ShardRecord>(`shard ${group}`, row))
    }
    const fenceRow = get(fencesKey)
    const pinRow = get(pinsKey)
    const sizesRow = get(sizesKey)
    const loadsRow = get(loadsKey)
    const targetRow = get(targetKey)
    const childrenRow = get(childrenKey)
    const level = cluster.level ?? 1
    this.last = {
      ...cluster,
      level: Math.max(level, levelMin),
      ...(level < levelMin && { recordedLevel: level }),
      nextStream: nextStreamOf(cluster),
      nodes,
      shards,
      streams: this.catalog.read(get),
      ...(cluster.restore?.id === undefined ? {} : { stagedStreams: this.staged.read(get) }),
      ...(pinRow && { pins: this.cached<PinRecord[]>('pins', pinRow) }),
      ...(sizesRow && { sizes: this.cached<SizesRecord>('sizes', sizesRow) }),
      ...(loadsRow && { loads: this.cached<PlacementLoads>('loads', loadsRow) }),
      ...(targetRow && { target: this.cached<TargetRecord>('target', targetRow) }),
      ...(childrenRow && { children: this.cached<ChildIds>('children', childrenRow) }),
      ...(fenceRow && { fences: this.cached<FenceCatalog>('fences', fenceRow) }),
    }
    return this.last
  }

  /** Parses a row only if its bytes have changed since the last read. */
  private cached<Row>(name: string, bytes: Bytes): Row {
    const seen = this.seen.get(name)
    const value = seen !== undefined && equalBytes(seen.bytes, bytes) ? seen.value : JSON.parse(toUtf8(bytes))
    this.seen.set(name, { bytes, value })
    return value
  }
}
