import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Member } from '../../../core/raft/member.ts'
import type { ConfState } from '../../../core/raft/types.ts'
import type { CheckpointMeta } from '../ports.ts'

/**
 * The members of a group as of one log index. This configuration alone decides who votes; the cluster metadata holds
 * only the target. It is stored in checkpoints, snapshots and the context of configuration entries, so a replica can
 * find its peers from its own state.
 */
export interface Configuration {
  readonly group: number
  /** The shard epoch to which `group` refers. It is absent for epoch 0, and always for the meta shard. */
  readonly doublings?: number | undefined
  /** The index of the entry that created it. A change applies only if it expects this index. */
  readonly index: number
  /**
   * The latest operation that changed it. Steps of older operations, from a leader with stale metadata, are ignored.
   */
  readonly operation: number
  readonly members: readonly Member[]
  readonly confState: ConfState
  /**
   * Why the local replica is permanently quarantined: it may have lost a vote or an acknowledged entry. Set only in
   * that replica's own journal.
   */
  readonly quarantined?: string
  /** Set with `quarantined` before the replica's rows are deleted. A start that finds it finishes the deletion. */
  readonly isDestroyed?: true
  /**
   * Set if an operator made this replica the sole voter (forced.ts) at time `at`. Its log continues after `applied`. A
   * forced configuration in the journal overrides any checkpoint that predates it.
   */
  readonly forced?: {
    readonly at: number
    readonly applied: { readonly index: number; readonly term: number }
  }
}

/** The context of a configuration entry. The entry applies only if `expectedIndex` is the configuration's index. */
export interface ChangeContext {
  readonly operation: number
  readonly expectedIndex: number
  /** The replicas that the change adds, with their nodes. */
  readonly added: readonly Member[]
}

export const noConfState: ConfState = {
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
}

/** The configuration of a new learner that has received no message yet. */
export function blankConfiguration(group: number, shardEpoch = 0): Configuration {
  return {
    group,
    ...(shardEpoch > 0 && { doublings: shardEpoch }),
    index: 0,
    operation: 0,
    members: [],
    confState: noConfState,
  }
}

/** Builds the configuration after a change, with the existing and added members that `confState` lists. */
export function nextConfiguration(
  current: Configuration,
  index: number,
  confState: ConfState,
  context: ChangeContext | null,
): Configuration {
  const named = new Set([
    ...confState.voters,
    ...confState.votersOutgoing,
    ...confState.learners,
    ...confState.learnersNext,
  ])
  const known = new Map(
    [...current.members, ...(context?.added ?? [])].map(member => [member.replica, member]),
  )
  const members = [...named].sort((a, b) => a - b).map(replica => known.get(replica) ?? { replica, node: '' })
  const operation = Math.max(current.operation, context?.operation ?? 0)
  const forced = current.forced === undefined ? {} : { forced: current.forced }
  return {
    ...blankConfiguration(current.group, current.doublings),
    index,
    operation,
    members,
    confState,
    ...forced,
  }
}

/**
 * Every group starts with one voter, at index 1 of term 1, as if an empty snapshot had been installed. So no replica can
 * start from a log that lacks the configuration.
 */
export function initialConfiguration(group: number, first: Member): Configuration {
  const confState = { ...noConfState, voters: [first.replica] }
  return { group, index: initialIndex, operation: 0, members: [first], confState }
}

export const initialIndex = 1

/** The initial log position of a replica that was created with this configuration and has no checkpoint. */
export function initialPosition({ index }: Configuration): { readonly index: number; readonly term: number } {
  return index === initialIndex ? { index: initialIndex, term: 1 } : { index: 0, term: 0 }
}

interface Start {
  readonly configuration: Configuration
  readonly applied: { readonly index: number; readonly term: number }
}

/**
 * Returns a replica's starting configuration and applied position. They come from its checkpoint, unless the journal's
 * configuration `noted` was forced later. Returns null if there is no configuration. Throws CORRUPT.
 */
export function startOf(noted: Configuration, checkpoint: CheckpointMeta | null): Start
export function startOf(noted: Configuration | null, checkpoint: CheckpointMeta | null): Start | null
export function startOf(noted: Configuration | null, checkpoint: CheckpointMeta | null): Start | null {
  const saved = checkpoint === null ? noted : decodeConfiguration(checkpoint.configuration)
  const isForced = noted?.forced !== undefined && noted.forced.at !== saved?.forced?.at
  const configuration = isForced ? noted : saved
  if (configuration === null) return null
  const { index, term } = checkpoint ?? configuration.forced?.applied ?? initialPosition(configuration)
  return { configuration, applied: { index, term } }
}

export function isJoint(configuration: Configuration): boolean {
  return configuration.confState.votersOutgoing.length > 0
}

export function nodesOf(configuration: Configuration, replicas: readonly number[]): string[] {
  return replicas.map(replica => configuration.members.find(member => member.replica === replica)?.node ?? '')
}

/** Uses JSON, since configurations are small and operators may need to read them. */
export function encodeConfiguration(configuration: Configuration): Bytes {
  return fromUtf8(JSON.stringify(configuration))
}

export function decodeConfiguration(bytes: Bytes): Configuration {
  const value: unknown = parse(bytes, 'configuration')
  if (!isConfiguration(value))
    throw new RoundhouseError('CORRUPT', { where: 'configuration', what: toUtf8(bytes) })
  return value
}

export function encodeChange(context: ChangeContext): Bytes {
  return fromUtf8(JSON.stringify(context))
}

/** Returns null for an empty context, which Raft uses to leave a joint configuration automatically. */
export function decodeChange(bytes: Bytes): ChangeContext | null {
  if (bytes.length === 0) return null
  const value = parse(bytes, 'configuration change') as ChangeContext | null
  const fits =
    typeof value === 'object' &&
    value !== null &&
    Number.isSafeInteger(value.operation) &&
    Number.isSafeInteger(value.expectedIndex) &&
    isMembers(value.added)
  if (!fits) throw new RoundhouseError('CORRUPT', { where: 'configuration change', what: toUtf8(bytes) })
  return value
}

function parse(bytes: Bytes, where: string): unknown {
  try {
    return JSON.parse(toUtf8(bytes))
  } catch {
    throw new RoundhouseError('CORRUPT', { where, what: 'invalid JSON' })
  }
}

function isConfiguration(value: unknown): value is Configuration {
  if (typeof value !== 'object' || value === null) return false
  const {
    group,
    doublings = 0,
    index,
    operation,
    members,
    confState,
    forced,
    quarantined,
  } = value as Configuration
  return (
    (forced === undefined || isForced(forced)) &&
    (quarantined === undefined || typeof quarantined === 'string') &&
    Number.isSafeInteger(group) &&
    Number.isSafeInteger(doublings) &&
    Number.isSafeInteger(index) &&
    Number.isSafeInteger(operation) &&
    isMembers(members) &&
    typeof confState === 'object' &&
    confState !== null &&
    [confState.voters, confState.votersOutgoing, confState.learners, confState.learnersNext].every(isIds)
  )
}

function isForced(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false
  const { at, applied } = value as Partial<NonNullable<Configuration['forced']>>
  return (
    Number.isSafeInteger(at) && Number.isSafeInteger(applied?.index) && Number.isSafeInteger(applied?.term)
  )
}

function isMembers(value: unknown): value is Member[] {
  return (
    Array.isArray(value) &&
    value.every(member => Number.isSafeInteger(member?.replica) && typeof member?.node === 'string')
  )
}

function isIds(value: unknown): value is number[] {
  return Array.isArray(value) && value.every(Number.isSafeInteger)
}
