/** Describes changes of the cluster metadata for the event log. */
import type { EventFacts } from '../../../base/api/event-log/cluster-event.ts'
import { bytesText, secondsText } from '../../../base/lib/units.ts'
import {
  type BackupRecord,
  type MembershipState,
  metaGroup,
  type NodeRecord,
  type Operation,
  type ShardRecord,
} from '../metadata.ts'

type Members = Pick<Operation, 'voters' | 'learners'>

export const shardName = (group: number) => (group === metaGroup ? 'the meta shard' : `shard ${group}`)

export const durationText = (ms: number) => (ms < 1_000 ? `${Math.round(ms)}ms` : secondsText(ms / 1_000))

/** The nodes of the replicas that only `members` has. */
function nodesOnlyIn(members: Members, other: Members): string[] {
  const known = new Set([...other.voters, ...other.learners].map(({ replica }) => replica))
  return [...members.voters, ...members.learners]
    .filter(each => !known.has(each.replica))
    .map(each => each.node)
}

/**
 * `record` still has the operation, which has led to the members `after`. The message is a stored format, which
 * base/api/event-log/moves.ts decodes.
 */
export function moveEvent(shard: number, record: ShardRecord, after: Members, nowMs: number): EventFacts {
  const { cause = 'it started before the event log did', openedMs } = record.operation!
  const [to, from] = [nodesOnlyIn(after, record), nodesOnlyIn(record, after)]
  const voters = after.voters.map(({ node }) => node)
  const nodes = [...new Set([...to, ...from])]
  const took = openedMs === undefined ? '' : ` in ${durationText(nowMs - openedMs)}`
  const change = nodes.length === 0 ? `got the voters ${voters.join(', ')}` : changeText(from, to)
  const message = `${shardName(shard)} ${change}${took}`
  return { kind: 'move', shard, nodes: nodes.length === 0 ? voters : nodes, message, cause }
}

function changeText(from: readonly string[], to: readonly string[]): string {
  if (from.length === 0) return `was copied to ${to.join(', ')}`
  if (to.length === 0) return `was removed from ${from.join(', ')}`
  if (from.join() === to.join()) return `was rebuilt on ${to.join(', ')}`
  return `moved from ${from.join(', ')} to ${to.join(', ')}`
}

/** Returns null unless `next`, which replaces the record's operation, abandons a replica that was being created. */
export function canceledMoveEvent(shard: number, record: ShardRecord, next: Operation): EventFacts | null {
  if (record.operation === null) return null
  const created = nodesOnlyIn(record.operation, record)
  const nodes = nodesOnlyIn(record.operation, next).filter(node => created.includes(node))
  if (nodes.length === 0) return null
  const message = `the move of ${shardName(shard)} to ${nodes.join(', ')} was canceled`
  return { kind: 'move_canceled', shard, nodes, message, cause: next.cause ?? '' }
}

/** Returns null for `leaving`, which is recorded as an administrative change, with its actor. */
export function membershipEvent(node: NodeRecord, state: MembershipState): EventFacts | null {
  const { nodeId, peerAddress, zone } = node
  const nodes = [nodeId]
  if (state === 'left') {
    const cause = 'its removal was requested, and it has no replicas left'
    return { kind: 'node_left', nodes, message: `${nodeId} left the cluster`, cause }
  }
  if (state !== 'member') return null
  const cause = `it was started at ${peerAddress}${zone === '' ? '' : ` in zone ${zone}`} and requested to join`
  return { kind: 'node_joined', nodes, message: `${nodeId} joined the cluster`, cause }
}

export function forcedEvent(shard: number, { voters }: Members): EventFacts {
  const nodes = voters.map(({ node }) => node)
  const message = `${shardName(shard)} was forced to continue with the voters ${nodes.join(', ')}`
  return { kind: 'recovery', shard, nodes, message, cause: 'an operator ran "roundhouse recover"' }
}

export type BackupOutcome = Pick<BackupRecord, 'directory' | 'keys' | 'records' | 'bytes' | 'error'>

/** `trigger` is the cause of a backup that succeeded. */
export function backupEvent(backup: BackupOutcome, trigger: string): EventFacts {
  const { directory, keys, records, bytes, error } = backup
  if (error !== '') return { kind: 'backup_failed', message: `a backup to ${directory} failed`, cause: error }
  const message = `${keys} keys and ${records} records (${bytesText(bytes)}) were backed up to ${directory}`
  return { kind: 'backup', message, cause: trigger }
}
