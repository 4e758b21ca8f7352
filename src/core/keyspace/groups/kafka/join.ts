/** JoinGroup. The cases and their order are those of Kafka's coordinator, because clients depend on the error codes. */
import { limits } from '../../limits.ts'
import { type KafkaGroup, unionOf } from './group.ts'
import {
  type Identity,
  type Joined,
  type JoinRequest,
  type JoinResult,
  type Rejected,
  rejected,
  waiting,
} from './messages.ts'
import { type JsonRows, type KafkaGroupRow, type KafkaMember, type KafkaRows, noAssignment } from './rows.ts'

export function join(group: KafkaGroup, rows: KafkaRows, request: JoinRequest, nowMs: number): JoinResult {
  const { row, members } = group
  const { member: id, instance, admission } = request
  if (!isCompatible(group, request)) return rejected('INCONSISTENT_GROUP_PROTOCOL')
  const isPending = row.pending.some(each => each.id === id)
  const isNew = isPending || (admission !== 'known' && !members.has(id))
  const old = isNew ? holderOf(members.values(), instance) : findMember(rows, request)
  if (old !== undefined && 'error' in old) return old
  const member = memberOf(request, old, nowMs)
  if (isFull(group, member, old, isPending)) return rejected('GROUP_MAX_SIZE_REACHED')
  row.pending = row.pending.filter(each => each.id !== id)
  if (old === undefined && admission === 'reserve') {
    row.pending = [...row.pending, { id, sinceMs: nowMs, sessionMs: request.sessionMs }]
    return rejected('MEMBER_ID_REQUIRED')
  }
  // Clients resolve their patterns themselves, so a running member that adds a new topic may have been waiting for it.
  group.subscribe(member, isNew ? nowMs : Math.max(member.joinedMs, nowMs - limits.kafkaDiscoveryMs))
  const metadata = request.protocols.map(each => each.metadata)
  if (old === undefined) {
    row.protocolType = request.protocolType
    group.delay(request.delayMs)
    group.put(member, metadata)
  } else {
    const retained = isNew
      ? replace(group, rows, old, member, metadata)
      : rejoin(group, rows, old, member, metadata)
    if (retained !== null) return retained
  }
  group.rebalance()
  return waiting
}

/** Returns the response if the member stays in the current generation, and null if the group must rebalance. */
function rejoin(
  group: KafkaGroup,
  rows: KafkaRows,
  old: KafkaMember,
  member: KafkaMember,
  metadata: readonly string[],
): JoinResult | null {
  const { state, leader } = group.row
  const isUnchanged = isEqual(old.protocols, member.protocols) && isEqual(rows.metadata.get(old.id), metadata)
  group.put(member, metadata)
  // A leader rejoins a stable group when it wants to assign again, for example because a topic was created.
  if (!isUnchanged || state === 'PreparingRebalance' || (state === 'Stable' && leader === old.id)) return null
  member.phase = old.phase
  return waiting
}

/** A static member has restarted. Its new ID fences the old process, and inherits the assignment (KIP-345). */
function replace(
  group: KafkaGroup,
  rows: KafkaRows,
  old: KafkaMember,
  member: KafkaMember,
  metadata: readonly string[],
): Joined | null {
  const { row } = group
  // The response names the old ID as the leader. A client that saw its own would compute assignments that are ignored.
  const joined = joinedOf(row)
  const assignment = rows.assignments.get(old.id) ?? noAssignment
  group.remove(old.id)
  group.put(member, metadata)
  rows.assignments.put(assignment, member.id)
  if (row.leader === old.id) row.leader = member.id
  // In CompletingRebalance, the leader is computing an assignment for the old ID.
  if (row.state !== 'Stable' || group.selectProtocol() !== row.protocol || !isEqual(old.reads, member.reads))
    return null
  member.phase = 'synced'
  return joined
}

export function joinedOf({ generation, protocol, leader }: KafkaGroupRow): Joined {
  return { kind: 'joined', generation, protocol, leader, members: [] }
}

type Named = Pick<KafkaMember, 'id' | 'instance'>

/** Finds a member by its ID. An instance ID that now belongs to another member ID is fenced. */
export function findMember<Member extends Named>(
  rows: { readonly members: JsonRows<Member> },
  { member, instance }: Identity,
): Member | Rejected {
  const found = rows.members.get(member)
  if (found !== undefined && (instance === null || found.instance === instance)) return found
  const isFenced = instance !== null && holderOf(rows.members.all(), instance) !== undefined
  return rejected(isFenced ? 'FENCED_INSTANCE_ID' : 'UNKNOWN_MEMBER_ID')
}

export function holderOf<Member extends Named>(
  members: Iterable<Member>,
  instance: string | null,
): Member | undefined {
  return instance === null ? undefined : [...members].find(member => member.instance === instance)
}

/** Keeps the invariant that the members have a protocol in common. */
function isCompatible({ row, members }: KafkaGroup, { protocolType, protocols }: JoinRequest): boolean {
  if (members.size > 0 && protocolType !== row.protocolType) return false
  return protocols.some(({ name }) => [...members.values()].every(each => each.protocols.includes(name)))
}

function isFull(
  { row, members }: KafkaGroup,
  member: KafkaMember,
  old: KafkaMember | undefined,
  isPending: boolean,
): boolean {
  const others = [...members.values()].filter(({ id }) => id !== old?.id)
  const isAdded = old === undefined && !isPending
  const length = others.reduce((sum, each) => sum + each.metadataLength, member.metadataLength)
  return exceedsLimits(isAdded ? others.length + row.pending.length + 1 : 0, length)
}

/** `ids` counts the members and the reserved IDs. */
export function exceedsLimits(ids: number, metadataLength: number): boolean {
  return ids > limits.kafkaMembersMax || (metadataLength / 4) * 3 > limits.kafkaGroupBytesMax
}

export function memberOf(request: JoinRequest, old: KafkaMember | undefined, nowMs: number): KafkaMember {
  const { member: id, instance, clientId, host, sessionMs, rebalanceMs, protocols } = request
  return {
    id,
    instance: old?.instance ?? instance,
    clientId,
    host,
    joinedMs: old?.joinedMs ?? nowMs,
    sessionMs,
    rebalanceMs,
    protocols: protocols.map(({ name }) => name),
    metadataLength: Math.max(...protocols.map(({ metadata }) => metadata.length)),
    reads: unionOf(request.reads),
    phase: 'joining',
  }
}

export function isEqual(a: unknown, b: unknown): boolean {
  return JSON.stringify(a) === JSON.stringify(b)
}
