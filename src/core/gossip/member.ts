/**
 * The gossip record of one member, and the rule for merging two versions of it.
 *
 * The owner writes its record. It increments `heartbeat` once per interval, and `incarnation` when it starts or refutes
 * a suspicion. Other nodes may only copy the record and worsen its `state` to suspect or dead (SWIM §4.2). Versions are
 * ordered by incarnation, then heartbeat, then the worse state. A suspicion therefore means "silent since this
 * heartbeat", and any later heartbeat clears it without a refutation. Otherwise a node that returns from a partition
 * would get all others marked dead until each had refuted it. `left` overrides everything, because the store is gone.
 *
 * Merging takes the maximum of a total order, so it is commutative, associative and idempotent. Records may arrive
 * late, twice and by any route.
 */

import { fits, isCount } from '../../base/lib/shape.ts'

/** Ordered from best to worst. At equal incarnation and heartbeat, the worse state wins. */
export const memberStates = ['joining', 'alive', 'leaving', 'suspect', 'dead', 'left'] as const
export type MemberState = (typeof memberStates)[number]

export interface Load {
  /** The number of replicas that had received their data when the node measured them. */
  readonly replicas: number
  readonly leaders: number
  /** The size of those replicas. */
  readonly storedBytes: number
  readonly freeBytes: number
  readonly operationsPerSecond: number
}

/** The disk health that a node reports. */
export const diskStates = ['ok', 'nearly_full', 'full', 'hung'] as const
export type DiskState = (typeof diskStates)[number]

export interface Leadership {
  readonly shard: number
  readonly term: number
}

/** Keys of a shard that transactions have locked for much longer than a transaction takes. */
export interface OverdueLocks {
  readonly shard: number
  readonly keys: number
  /** The shard that decides the oldest of these transactions. */
  readonly primary: number
}

/** What a replica that is behind is doing (shard/catch-up/follower-lag.ts). Gossip carries the position in this list. */
export const lagStates = ['absent', 'waiting', 'snapshot', 'log'] as const

/** A replica that is not in sync, as its leader reports it (shard/catch-up/catch-up.ts). */
export interface ReplicaLag {
  readonly shard: number
  readonly node: string
  readonly isVoter: boolean
  readonly state: (typeof lagStates)[number]
  readonly bytes: number
  /** Null if there is no estimate. */
  readonly secondsLeft: number | null
  /** Its snapshot must be sent without pauses. */
  readonly isHurried: boolean
  /** The shard's writers are slowed for it. */
  readonly isThrottled: boolean
}

/** The progress of the rebalancing, as far as one node sends the data (node/control/move-meter.ts). */
export interface MoveProgress {
  readonly doneBytes: number
  readonly leftBytes: number
  readonly bytesPerSecond: number
  /** A shard that the node cannot send or receive, and why. */
  readonly obstacle?: string
}

/** Where most of the replicas that move to a node are waiting. Gossip carries the position in this list. */
export const pullStages = ['offer', 'bandwidth', 'network', 'install'] as const
export type PullStage = (typeof pullStages)[number]

/** How far a node's bulk work yields to clients (node/control/move-pace.ts). */
export interface PaceReport {
  /** From 1 to 100. */
  readonly sharePercent: number
  /** Whether the disk, and not the CPU, is what lowers the share. */
  readonly waitsForDisk: boolean
  /** Null unless replicas are moving to the node. */
  readonly stage: PullStage | null
}

/** A node's estimated load in percent of a core, and the shard with the largest part (node/control/load-meter.ts). */
export interface WorkReport {
  readonly percent: number
  readonly shard: number
  readonly shardPercent: number
  /** The share of a core that the node's main thread can use: 100, or a lower CPU quota. */
  readonly limitPercent: number
}

/** A node's settings for scheduled backups (node/backup/duty.ts). */
export interface BackupSettings {
  readonly location: string
  /** The IDs of the node's backup keys. The first is its choice for encryption, or an empty string for no encryption. */
  readonly keyIds: readonly string[]
  readonly keep: number
  readonly intervalMs: number
}

/** The details that a node reports about itself. They may change while it runs. */
export interface MemberDetails {
  /** The host:port for peers. `clientAddress` is the one advertised to clients. */
  readonly peerAddress: string
  readonly clientAddress: string
  readonly zone: string
  readonly load: Load
  /** The shards that the node leads. These are hints; each Raft group is authoritative. */
  readonly leads: readonly Leadership[]
  /** Absent means ok. */
  readonly disk?: DiskState
  /** True if the node is shutting down and should not be given leadership. */
  readonly isStopping?: boolean
  /** True if a Redis Sentinel client has queried the node since its start. */
  readonly isSentinelQueried?: boolean
  /** True while its clients send many single calls, which pipelines at other nodes must not crowd out (wire/shared/fair-shares.ts). */
  readonly hasQuietClients?: boolean
  /** The node's Redis Cluster port, if it has one. */
  readonly redisClusterPort?: number
  /** The feature level of its release, if `feature_level_max` makes it register a lower one. */
  readonly releaseLevel?: number
  /** The version of its program. */
  readonly version?: string
  /** A digest of the node's access rules, if it has any. */
  readonly rules?: string
  /** The kinds of credential files that it could not reload. Empty or absent if there are none. */
  readonly failedReloads?: string
  /** The kinds of its work that keep failing. Each is a clause that follows the node's ID in a message, and names the cause. */
  readonly failures?: readonly string[]
  /** When the first of its TLS certificates expires, in ms since 1970. Absent without TLS. */
  readonly certificateExpiresMs?: number
  /** Its memory limit, or else the memory of its machine. */
  readonly memoryBytes?: number
  /** The address of a second process with a copy of the node's data directory, if one was recently rejected. Otherwise empty or absent. */
  readonly duplicateAddress?: string
  /** The number of its replicas that held committed entries which the cluster has lost. */
  readonly divergedReplicas?: number
  /** The shard epoch under which this record names shards. Absent: 0. */
  readonly shardEpoch?: number
  /** The groups in which its replica has committed entries and applies none. */
  readonly stuckGroups?: readonly number[]
  /** One item for each shard that it leads and that has such locks. */
  readonly overdueLocks?: readonly OverdueLocks[]
  /** The lagging replicas of the shards that it leads. */
  readonly lags?: readonly ReplicaLag[]
  /** Null or absent while nothing moves. */
  readonly moves?: MoveProgress | null
  /** Null or absent at the full share, unless the node receives replicas. */
  readonly pace?: PaceReport | null
  /** Null or absent on an idle node. */
  readonly work?: WorkReport | null
  /** When its process started, in ms since 1970 by its own clock. Absent if it does not balance by load. */
  readonly startedMs?: number
  /** The node's measured CPU use over the last few seconds, if leaders can gather (node/control/gathering.ts). 0 or absent if unknown. */
  readonly busyPercent?: number
  /** The latency that the node's disk and network would add to a write that it leads. 0 or absent if that is unknown. */
  readonly writeDelayMs?: number
  /** Absent without `backup_dir`. */
  readonly backups?: BackupSettings
}

export interface MemberRecord extends MemberDetails {
  readonly nodeId: string
  readonly storeId: string
  readonly incarnation: number
  /** Incremented by the owner once per interval. It is reset by a restart but not by a refutation. */
  readonly heartbeat: number
  readonly state: MemberState
}

export const noLoad: Load = { replicas: 0, leaders: 0, storedBytes: 0, freeBytes: 0, operationsPerSecond: 0 }

/** Records that exceed these limits are ignored. */
export const textCharsMax = 300
export const leadsMax = 4096
export const lagsMax = 4096
export const rulesCharsMax = 64
export const versionCharsMax = 64
export const keyIdsMax = 32
export const failuresMax = 16
/** Leaves enough safe integers for any realistic number of refutations. */
export const incarnationMax = 2 ** 52

/** Positive if `a` supersedes `b`, and 0 only if they are equal. */
export function compareRecords(a: MemberRecord, b: MemberRecord): number {
  return (
    Number(a.state === 'left') - Number(b.state === 'left') ||
    compareVersions(a, b) ||
    memberStates.indexOf(a.state) - memberStates.indexOf(b.state) ||
    compareDetails(a, b)
  )
}

/** Positive if the owner produced `a` later than `b`. */
export function compareVersions(a: MemberRecord, b: MemberRecord): number {
  return a.incarnation - b.incarnation || a.heartbeat - b.heartbeat
}

/** Whether other nodes consider the node down. The node can refute this. */
export function isSuspected(state: MemberState): boolean {
  return state === 'suspect' || state === 'dead'
}

/** Whether the member is suspect or dead, or has sent no heartbeat since this node started. */
export function isMissing({ state, incarnation, heartbeat }: MemberRecord): boolean {
  return isSuspected(state) || incarnation + heartbeat === 0
}

/** Whether the node is dead or has left, so that its last record says nothing about the present. */
export function isGone(state: MemberState): boolean {
  return state === 'dead' || state === 'left'
}

export function isWellFormed(record: MemberRecord): boolean {
  const { load, leads, overdueLocks = [], lags = [], stuckGroups = [] } = record
  return (
    [record.nodeId, record.storeId].every(text => text.length > 0) &&
    [record.nodeId, record.storeId, record.peerAddress, record.clientAddress, record.zone].every(
      text => text.length <= textCharsMax,
    ) &&
    memberStates.includes(record.state) &&
    isCount(record.incarnation) &&
    record.incarnation <= incarnationMax &&
    isCount(record.heartbeat) &&
    [load.replicas, load.leaders, load.storedBytes, load.freeBytes, load.operationsPerSecond].every(
      each => Number.isFinite(each) && each >= 0,
    ) &&
    isCount(record.redisClusterPort ?? 0) &&
    isCount(record.certificateExpiresMs ?? 0) &&
    isCount(record.memoryBytes ?? 0) &&
    isCount(record.releaseLevel ?? 0) &&
    [record.startedMs, record.busyPercent, record.writeDelayMs].every(each => isCount(each ?? 0)) &&
    isCount(record.divergedReplicas ?? 0) &&
    (record.duplicateAddress ?? '').length <= textCharsMax &&
    (record.failedReloads ?? '').length <= textCharsMax &&
    isFailures(record.failures ?? []) &&
    (record.backups === undefined || isBackupSettings(record.backups)) &&
    (record.rules ?? '').length <= rulesCharsMax &&
    (record.version ?? '').length <= versionCharsMax &&
    (record.disk === undefined || diskStates.includes(record.disk)) &&
    isUint32(record.shardEpoch ?? 0) &&
    stuckGroups.length <= leadsMax &&
    stuckGroups.every(isUint32) &&
    overdueLocks.length <= leadsMax &&
    overdueLocks.every(({ shard, keys, primary }) => [shard, keys, primary].every(isUint32)) &&
    movesCells(record).every(isCount) &&
    isText(record.moves?.obstacle ?? '') &&
    isPercent(record.pace?.sharePercent ?? 100) &&
    workCells(record).every(each => Number.isFinite(each) && each >= 0) &&
    lags.length <= lagsMax &&
    lags.every(isWellFormedLag) &&
    leads.length <= leadsMax &&
    leads.every(({ shard, term }) => isCount(shard) && isCount(term))
  )
}

const isText = (value: unknown) => typeof value === 'string' && value.length <= textCharsMax
const isPositive = (value: unknown) => isCount(value) && value !== 0

export const isFailures = (value: unknown): value is string[] =>
  Array.isArray(value) && value.length <= failuresMax && value.every(isText)

export const isBackupSettings = fits<BackupSettings>({
  location: isText,
  keyIds: value =>
    Array.isArray(value) && value.length > 0 && value.length <= keyIdsMax && value.every(isText),
  keep: isPositive,
  intervalMs: isPositive,
})

export function isWellFormedLag({ shard, node, state, bytes, secondsLeft }: ReplicaLag): boolean {
  return (
    isUint32(shard) &&
    node.length <= textCharsMax &&
    lagStates.includes(state) &&
    isCount(bytes) &&
    isUint32(secondsLeft ?? 0)
  )
}

export function isPercent(value: number): boolean {
  return Number.isInteger(value) && value >= 1 && value <= 100
}

export function isUint32(value: number): boolean {
  return isCount(value) && value < 2 ** 32
}

/**
 * An owner that changes its details between heartbeats produces two records with the same version. Any tie-break works
 * if all nodes use the same one; the next heartbeat settles it.
 */
function compareDetails(a: MemberRecord, b: MemberRecord): number {
  if (a === b) return 0
  return (
    compareTexts(a.peerAddress, b.peerAddress) ||
    compareTexts(a.clientAddress, b.clientAddress) ||
    compareTexts(a.zone, b.zone) ||
    a.load.replicas - b.load.replicas ||
    a.load.leaders - b.load.leaders ||
    a.load.storedBytes - b.load.storedBytes ||
    a.load.freeBytes - b.load.freeBytes ||
    a.load.operationsPerSecond - b.load.operationsPerSecond ||
    compareLeads(a.leads, b.leads) ||
    diskStates.indexOf(a.disk ?? 'ok') - diskStates.indexOf(b.disk ?? 'ok') ||
    Number(a.isStopping ?? false) - Number(b.isStopping ?? false) ||
    Number(a.isSentinelQueried ?? false) - Number(b.isSentinelQueried ?? false) ||
    Number(a.hasQuietClients ?? false) - Number(b.hasQuietClients ?? false) ||
    (a.redisClusterPort ?? 0) - (b.redisClusterPort ?? 0) ||
    (a.certificateExpiresMs ?? 0) - (b.certificateExpiresMs ?? 0) ||
    (a.memoryBytes ?? 0) - (b.memoryBytes ?? 0) ||
    (a.releaseLevel ?? 0) - (b.releaseLevel ?? 0) ||
    (a.startedMs ?? 0) - (b.startedMs ?? 0) ||
    (a.busyPercent ?? 0) - (b.busyPercent ?? 0) ||
    (a.writeDelayMs ?? 0) - (b.writeDelayMs ?? 0) ||
    (a.divergedReplicas ?? 0) - (b.divergedReplicas ?? 0) ||
    (a.shardEpoch ?? 0) - (b.shardEpoch ?? 0) ||
    compareTexts(a.stuckGroups?.join() ?? '', b.stuckGroups?.join() ?? '') ||
    compareTexts(locksText(a), locksText(b)) ||
    compareTexts(lagsText(a), lagsText(b)) ||
    compareTexts(movesCells(a).join(), movesCells(b).join()) ||
    compareTexts(a.moves?.obstacle ?? '', b.moves?.obstacle ?? '') ||
    compareTexts(paceCells(a).join(), paceCells(b).join()) ||
    compareTexts(workCells(a).join(), workCells(b).join()) ||
    compareTexts(a.duplicateAddress ?? '', b.duplicateAddress ?? '') ||
    compareTexts(a.failedReloads ?? '', b.failedReloads ?? '') ||
    compareTexts(JSON.stringify(a.failures ?? []), JSON.stringify(b.failures ?? [])) ||
    compareTexts(backupsText(a), backupsText(b)) ||
    compareTexts(a.rules ?? '', b.rules ?? '') ||
    compareTexts(a.version ?? '', b.version ?? '')
  )
}

export function movesCells({ moves }: MemberRecord): number[] {
  return moves == null ? [] : [moves.doneBytes, moves.leftBytes, moves.bytesPerSecond]
}

export function workCells({ work }: MemberRecord): number[] {
  return work == null ? [] : [work.percent, work.shard, work.shardPercent, work.limitPercent]
}

export function paceCells({ pace }: MemberRecord): number[] {
  if (pace == null) return []
  return [
    pace.sharePercent,
    Number(pace.waitsForDisk),
    pace.stage === null ? 0 : 1 + pullStages.indexOf(pace.stage),
  ]
}

function backupsText({ backups }: MemberRecord): string {
  return backups ? JSON.stringify([backups.location, backups.keyIds, backups.keep, backups.intervalMs]) : ''
}

function locksText({ overdueLocks = [] }: MemberRecord): string {
  return overdueLocks.map(({ shard, keys, primary }) => `${shard} ${keys} ${primary}`).join()
}

/** The text is independent of the order of the lags, which the encoding changes. */
function lagsText({ lags = [] }: MemberRecord): string {
  const texts = lags.map(({ shard, node, isVoter, state, bytes, secondsLeft, isHurried, isThrottled }) =>
    [shard, node, isVoter, state, bytes, secondsLeft, isHurried, isThrottled].join(' '),
  )
  return texts.sort().join()
}

export function compareLeads(a: readonly Leadership[], b: readonly Leadership[]): number {
  if (a === b) return 0
  for (let i = 0; i < Math.min(a.length, b.length); i++) {
    const order = a[i]!.shard - b[i]!.shard || a[i]!.term - b[i]!.term
    if (order !== 0) return order
  }
  return a.length - b.length
}

function compareTexts(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}
