import {
  type BackupSettings,
  keyIdsMax,
  type MemberRecord,
  textCharsMax,
} from '../../../core/gossip/member.ts'
import type { BackupTarget, ClusterMetadata } from '../../../core/metadata/metadata.ts'

export interface BackupDuty {
  /** Null if no node is to take backups. */
  readonly nodeId: string | null
  /** Whether the leader of the meta shard differs, which otherwise has the duty. */
  readonly isStandIn: boolean
  /** The key that encrypts. During a rotation it is the old one, which is the only one that every member is known to have. */
  readonly keyId: string | null
  /** A target that the cluster has yet to record, or null. */
  readonly unrecorded: BackupTarget | null
  /** The longest retention of any member, so that one with a shorter one deletes nothing early. */
  readonly plan: Pick<BackupSettings, 'keep' | 'intervalMs'> | null
  /** How each node differs from the cluster, by its ID. */
  readonly mismatches: ReadonlyMap<string, string>
}

export interface DutyFacts {
  readonly metadata: Pick<ClusterMetadata, 'backupTarget'>
  /** The members in the order in which they joined, each with its record if gossip has one. */
  readonly members: readonly (Pick<MemberRecord, 'nodeId' | 'state' | 'isStopping' | 'backups'> | undefined)[]
  readonly metaLeader: string | null
}

type Target = Omit<BackupTarget, 'revision'>

const targetOf = ({ location, keyIds }: BackupSettings): Target => ({ location, keyId: keyIds[0]! })
const fitsTarget = (settings: BackupSettings | undefined, { location, keyId }: Target) =>
  settings?.location === location && settings.keyIds[0] === keyId
const canWrite = (settings: BackupSettings | undefined, { location, keyId }: Target) =>
  settings?.location === location && settings.keyIds.includes(keyId)
const keyText = (id: string) => (id === '' ? 'no backup key' : `the backup key ${id}`)

/** The settings within the limits of gossip. */
export function reportedSettings({ location, keyIds, ...plan }: BackupSettings): BackupSettings {
  return {
    location: location.slice(-textCharsMax),
    keyIds: [...new Set(keyIds)].slice(0, keyIdsMax),
    ...plan,
  }
}

export function backupDutyOf({ metadata, members, metaLeader }: DutyFacts): BackupDuty {
  const known = members.filter(member => member !== undefined)
  const configured = known.flatMap(({ backups }) => backups ?? [])
  if (configured.length === 0)
    return {
      nodeId: null,
      isStandIn: false,
      keyId: null,
      unrecorded: null,
      plan: null,
      mismatches: new Map(),
    }
  const recorded = metadata.backupTarget
  const isUnanimous = configured.length === members.length
  const target =
    recorded === undefined
      ? firstTarget(configured)
      : isUnanimous
        ? nextTarget(recorded, configured)
        : recorded
  const differing = known.filter(({ backups }) => !fitsTarget(backups, target))
  const running = known.filter(({ state, isStopping }) => state === 'alive' && !isStopping)
  // A node whose own first key is the target's is preferred to one that can merely use that key.
  const standIn =
    running.find(({ backups }) => fitsTarget(backups, target)) ??
    running.find(({ backups }) => canWrite(backups, target))
  const mismatches = new Map<string, string>()
  for (const { nodeId, backups } of differing)
    if (!canWrite(backups, target)) mismatches.set(nodeId, mismatchOf(backups, target))
  if (standIn !== undefined && !fitsTarget(standIn.backups, target)) {
    const text = `an unfinished key rotation: the others use ${keyText(target.keyId)} until it has the new one or is removed`
    for (const { nodeId, state, backups } of known)
      if (state === 'dead' && fitsTarget(backups, target)) mismatches.set(nodeId, text)
  }
  const hasChanged = recorded?.location !== target.location || recorded.keyId !== target.keyId
  const isStandIn = differing.some(({ nodeId }) => nodeId === metaLeader)
  return {
    nodeId: isStandIn ? (standIn?.nodeId ?? null) : metaLeader,
    isStandIn,
    keyId: target.keyId,
    unrecorded:
      hasChanged && known.length > members.length / 2
        ? { ...target, revision: (recorded?.revision ?? 0) + 1 }
        : null,
    plan: configured.reduce((a, b) => (b.keep * b.intervalMs > a.keep * a.intervalMs ? b : a)),
    mismatches,
  }
}

/** If the nodes disagree before anything is recorded, encryption wins, then the most nodes, then the oldest member. */
function firstTarget(configured: readonly BackupSettings[]): Target {
  const votes = (target: Target) => configured.filter(each => fitsTarget(each, target)).length
  const isEncrypted = ({ keyId }: Target) => Number(keyId !== '')
  return configured.map(targetOf).sort((a, b) => isEncrypted(b) - isEncrypted(a) || votes(b) - votes(a))[0]!
}

/**
 * The target changes once all members have the same new one. They may all have lost their key file in the same deployment, so
 * a key is replaced only by a file that still lists it, or together with the location by another key.
 */
function nextTarget(recorded: Target, all: readonly BackupSettings[]): Target {
  const wanted = targetOf(all[0]!)
  const isDeliberate =
    recorded.keyId === '' ||
    all.every(({ keyIds }) => keyIds.includes(recorded.keyId)) ||
    (wanted.keyId !== '' && wanted.location !== recorded.location)
  return isDeliberate && all.every(each => fitsTarget(each, wanted)) ? wanted : recorded
}

function mismatchOf(settings: BackupSettings | undefined, { location, keyId }: Target): string {
  if (settings === undefined) return `no backup_dir instead of ${location}`
  const own = targetOf(settings)
  return [
    ...(own.location === location ? [] : [`the backup_dir ${own.location} instead of ${location}`]),
    ...(settings.keyIds.includes(keyId) ? [] : [`${keyText(own.keyId)} instead of ${keyText(keyId)}`]),
  ].join(' and ')
}
