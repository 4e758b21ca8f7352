/**
 * Converts gossip member records to and from clusterpb.Node. Load and leaderships are hints, sent as JSON text:
 *
 *   {"load":[replicas, leaders, storedBytes, freeBytes, operationsPerSecond],"leads":[shard, term, shard, term, …],
 *    "disk":"full" (omitted if ok), "stops":true (if the node is shutting down),
 *    "redis":port (if it serves Redis Cluster), "rules":digest (if it has access rules),
 *    "expires":earliest expiry of its TLS certificates, in ms since 1970,
 *    "memory":its memory in bytes, "quiet":true (while its clients send single calls),
 *    "started":when it started, in ms since 1970, "busy":percent of its processors in use, "delay":ms of a write that it leads,
 *    "unloaded":the kinds of credential files that it could not reload, "failures":[work that keeps failing and why, …],
 *    "duplicate":address of a rejected copy of the node, "diverged":number of its diverged replicas,
 *    "stuck":[group whose committed entries it does not apply, …],
 *    "moves":[bytes sent, bytes left, bytes per second] (during a rebalancing), "obstacle":"cannot send shard 3: why",
 *    "pace":[share in percent, 1 if the disk lowers it or else 0, stage + 1 or 0],
 *    "work":[load in percent, busiest shard, its load in percent, limit in percent],
 *    "lags":[[node, [shard, state, flags, bytes, seconds left + 1 or 0, shard, …]], …] (flags: 1 voter, 2 hurried, 4 throttled)}
 *
 * Invalid hints are ignored without affecting the rest of the record. A record whose state is invalid or missing (as in
 * the predecessors' heartbeats) is dropped. Gossip validates the remaining records and checks their membership.
 */

import type { Node } from '../../base/gen/clusterpb/cluster.ts'
import { isCount } from '../../base/lib/shape.ts'
import { tryJsonObject } from '../../base/lib/try-json.ts'
import {
  type BackupSettings,
  diskStates,
  isBackupSettings,
  isFailures,
  isPercent,
  isUint32,
  isWellFormedLag,
  type Leadership,
  lagStates,
  lagsMax,
  leadsMax,
  type MemberDetails,
  type MemberRecord,
  memberStates,
  movesCells,
  type OverdueLocks,
  paceCells,
  pullStages,
  type ReplicaLag,
  rulesCharsMax,
  textCharsMax,
  versionCharsMax,
  workCells,
} from '../../core/gossip/member.ts'

/** More than enough for every shard of the largest cluster. */
const hintsCharsMax = 256 * 1024

/** Records are immutable, and each is sent several times before the next heartbeat replaces it. */
const written = new WeakMap<MemberRecord, Node>()

export function writeMember(record: MemberRecord): Node {
  const node = written.get(record) ?? nodeOf(record)
  written.set(record, node)
  return node
}

function nodeOf(record: MemberRecord): Node {
  const { load, leads, state } = record

  return {
    nodeId: record.nodeId,
    nodeAddr: record.peerAddress,
    alive: state === 'alive' || state === 'joining' || state === 'leaving',
    lastSeen: 0n,
    storeId: record.storeId,
    clientAddr: record.clientAddress,
    state,
    incarnation: BigInt(record.incarnation),
    heartbeat: BigInt(record.heartbeat),
    zone: record.zone,
    hints: JSON.stringify({
      load: [load.replicas, load.leaders, load.storedBytes, load.freeBytes, load.operationsPerSecond],
      leads: leads.flatMap(({ shard, term }) => [shard, term]),

      ...Object.fromEntries(
        plainHints.map(([hint, field]) => [hint, isSent(record[field]) ? record[field] : undefined]),
      ),
      backups: record.backups,

      locks: record.overdueLocks?.length
        ? record.overdueLocks.flatMap(({ shard, keys, primary }) => [shard, keys, primary])
        : undefined,
      lags: record.lags?.length ? writeLags(record.lags) : undefined,
      moves: record.moves ? movesCells(record) : undefined,
      obstacle: record.moves?.obstacle,
      work: record.work ? workCells(record) : undefined,
      pace: record.pace ? paceCells(record) : undefined,
    }),
  }
}

const lagCells = 5

function writeLags(lags: readonly ReplicaLag[]): [node: string, cells: number[]][] {
  const byNode = new Map<string, number[]>()
  for (const { shard, node, isVoter, state, bytes, secondsLeft, isHurried, isThrottled } of lags) {
    const cells = byNode.get(node) ?? []
    const flags = Number(isVoter) + 2 * Number(isHurried) + 4 * Number(isThrottled)
    cells.push(shard, lagStates.indexOf(state), flags, bytes, (secondsLeft ?? -1) + 1)
    byNode.set(node, cells)
  }
  return [...byNode]
}

function readLags(value: unknown): Pick<MemberDetails, 'lags'> {
  const lags: ReplicaLag[] = []
  for (const item of Array.isArray(value) ? (value as unknown[]) : []) {
    const [node, flat] = Array.isArray(item) ? (item as unknown[]) : []
    const cells = numbers(flat, lagCells, lagCells * lagsMax)
    if (typeof node !== 'string' || cells === null) return {}
    for (let i = 0; i + lagCells <= cells.length; i += lagCells) {
      const flags = cells[i + 2]!
      lags.push({
        shard: cells[i]!,
        node,
        isVoter: (flags & 1) !== 0,
        state: lagStates[cells[i + 1]!]!,
        bytes: cells[i + 3]!,
        secondsLeft: cells[i + 4] === 0 ? null : cells[i + 4]! - 1,
        isHurried: (flags & 2) !== 0,
        isThrottled: (flags & 4) !== 0,
      })
    }
  }
  return lags.length > 0 && lags.length <= lagsMax && lags.every(isWellFormedLag) ? { lags } : {}
}

export function readMember(node: Node): MemberRecord | null {
  const state = memberStates.find(each => each === node.state)
  const incarnation = Number(node.incarnation)
  const heartbeat = Number(node.heartbeat)
  if (state === undefined || !Number.isSafeInteger(incarnation) || !Number.isSafeInteger(heartbeat))
    return null
  return {
    nodeId: node.nodeId,
    storeId: node.storeId,
    peerAddress: node.nodeAddr,
    clientAddress: node.clientAddr,
    zone: node.zone,
    incarnation,
    heartbeat,
    state,
    ...hintsIn(node.hints),
  }
}

/** Returns the valid records, starting with the sender's own. */
export function readMembers(self: Node | undefined, peers: readonly Node[]): MemberRecord[] {
  const nodes = self === undefined ? peers : [self, ...peers]
  return nodes.map(readMember).filter(record => record !== null)
}

type Hints = Omit<MemberDetails, 'peerAddress' | 'clientAddress' | 'zone'>

/** The same text arrives from every peer, and again with each heartbeat until the member's load changes. */
const recentHints = new Map<string, Hints>()
const recentHintsLimits = { countMax: 64, charsMax: 4_096 }

function hintsIn(text: string): Hints {
  if (text.length > recentHintsLimits.charsMax) return readHints(text)
  if (recentHints.size >= recentHintsLimits.countMax) recentHints.clear()
  const hints = recentHints.get(text) ?? readHints(text)
  recentHints.set(text, hints)
  return hints
}

function readHints(text: string): Hints {
  const hints = text !== '' && text.length <= hintsCharsMax ? tryJsonObject(text) : null
  const [replicas = 0, leaders = 0, storedBytes = 0, freeBytes = 0, operationsPerSecond = 0] =
    numbers(hints?.load, 5, 5) ?? []
  const pairs = numbers(hints?.leads, 0, 2 * leadsMax) ?? []
  const leads: Leadership[] = []
  for (let i = 0; i + 1 < pairs.length; i += 2) leads.push({ shard: pairs[i]!, term: pairs[i + 1]! })
  const plain = plainHints.filter(([hint, , isValid]) => isValid(hints?.[hint]))

  return {
    load: { replicas, leaders, storedBytes, freeBytes, operationsPerSecond },
    leads,

    ...Object.fromEntries(plain.map(([hint, field]) => [field, hints![hint]])),

    ...readBackups(hints?.backups),

    ...readLocks(hints?.locks),
    ...readLags(hints?.lags),
    ...readMoves(hints?.moves, hints?.obstacle),
    ...readPace(hints?.pace),
    ...readWork(hints?.work),
  }
}

function readBackups(value: unknown): Pick<MemberDetails, 'backups'> {
  if (!isBackupSettings(value)) return {}
  const { location, keyIds, keep, intervalMs } = value as BackupSettings
  return { backups: { location, keyIds, keep, intervalMs } }
}

function readMoves(value: unknown, obstacle: unknown): Pick<MemberDetails, 'moves'> {
  const cells = numbers(value, 3, 3)
  if (cells === null || !cells.every(Number.isSafeInteger)) return {}
  const [doneBytes = 0, leftBytes = 0, bytesPerSecond = 0] = cells
  return { moves: { doneBytes, leftBytes, bytesPerSecond, ...(isText(obstacle) && { obstacle }) } }
}

function readPace(value: unknown): Pick<MemberDetails, 'pace'> {
  const [sharePercent = 0, disk, stage = 0] = numbers(value, 3, 3) ?? []
  if (!isPercent(sharePercent)) return {}
  return { pace: { sharePercent, waitsForDisk: disk === 1, stage: pullStages[stage - 1] ?? null } }
}

function readWork(value: unknown): Pick<MemberDetails, 'work'> {
  const [percent = 0, shard = -1, shardPercent = 0, limitPercent = 0] = numbers(value, 4, 4) ?? []
  return isUint32(shard) ? { work: { percent, shard, shardPercent, limitPercent } } : {}
}

function readLocks(value: unknown): Pick<MemberDetails, 'overdueLocks'> {
  const flat = numbers(value, 3, 3 * leadsMax)
  if (flat === null || !flat.every(isUint32)) return {}
  const overdueLocks: OverdueLocks[] = []
  for (let i = 0; i + 2 < flat.length; i += 3)
    overdueLocks.push({ shard: flat[i]!, keys: flat[i + 1]!, primary: flat[i + 2]! })
  return { overdueLocks }
}

const isTrue = (value: unknown) => value === true
const textUpTo =
  (max: number) =>
  (value: unknown): value is string =>
    typeof value === 'string' && value.length > 0 && value.length <= max
const isText = textUpTo(textCharsMax)
/** Returns a check for the integers from 1 to `max`. */
const upTo = (max: number) => (value: unknown) => isCount(value) && value !== 0 && (value as number) <= max

/** A value that is false, 0, empty or `ok` is omitted. */
const isSent = (value: unknown) =>
  Array.isArray(value) ? value.length > 0 : Boolean(value) && value !== 'ok'

/** The hints that carry one field of the record unchanged. */
const plainHints: readonly [hint: string, field: keyof Hints, isValid: (value: unknown) => boolean][] = [
  ['disk', 'disk', value => value !== 'ok' && diskStates.some(each => each === value)],
  ['failures', 'failures', isFailures],
  ['stuck', 'stuckGroups', value => numbers(value, 1, leadsMax)?.every(isUint32) === true],
  ['stops', 'isStopping', isTrue],
  ['sentinel', 'isSentinelQueried', isTrue],
  ['quiet', 'hasQuietClients', isTrue],
  ['redis', 'redisClusterPort', upTo(65_535)],
  ['release', 'releaseLevel', upTo(255)],
  ['rules', 'rules', textUpTo(rulesCharsMax)],
  ['version', 'version', value => textUpTo(versionCharsMax)(value) && /^[\w.+-]+$/.test(value)],
  ['memory', 'memoryBytes', isCount],
  // The last time that a Date can hold.
  ['expires', 'certificateExpiresMs', upTo(8.64e15)],
  ['started', 'startedMs', upTo(8.64e15)],
  ['busy', 'busyPercent', upTo(100)],
  ['delay', 'writeDelayMs', upTo(2 ** 32 - 1)],
  ['unloaded', 'failedReloads', isText],
  ['duplicate', 'duplicateAddress', isText],
  ['diverged', 'divergedReplicas', upTo(2 ** 32 - 1)],
  ['doublings', 'shardEpoch', upTo(2 ** 32 - 1)],
]

/** Returns `value` if it is an array of `min` to `max` finite numbers ≥ 0, and otherwise null. */
function numbers(value: unknown, min: number, max: number): number[] | null {
  if (!Array.isArray(value) || value.length < min || value.length > max) return null
  return value.every(each => typeof each === 'number' && Number.isFinite(each) && each >= 0) ? value : null
}
