/** Validates the JSON requests of the GROUP.KAFKA commands. Any client can send them, so nothing in them is trusted. */

import { invalid } from '../../../../base/errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../../base/lib/bytes.ts'
import { fits, type Shape } from '../../../../base/lib/shape.ts'
import { tryJson } from '../../../../base/lib/try-json.ts'
import {
  type ConsumerSettings,
  epochs,
  type MemberRequest,
  type ReconcileRequest,
  type RenewRequest,
  type ResolvedSubscription,
} from '../../../keyspace/groups/kafka/consumer-messages.ts'
import type {
  CommitRequest,
  DeleteOffsetsRequest,
  Identity,
  InGeneration,
  JoinRequest,
  KafkaOffset,
  LeaveRequest,
  OffsetsRequest,
  SyncRequest,
} from '../../../keyspace/groups/kafka/messages.ts'
import { assignors } from '../../../keyspace/groups/kafka/rows.ts'
import type { Subscription } from '../../../keyspace/groups/rows.ts'
import { largeGroupLimits, limits } from '../../../keyspace/limits.ts'

type Check = (value: unknown) => boolean

export const integer =
  (min: number, max = Number.MAX_SAFE_INTEGER): Check =>
  value =>
    Number.isSafeInteger(value) && (value as number) >= min && (value as number) <= max
export const list =
  (check: Check, max: number): Check =>
  value =>
    Array.isArray(value) && value.length <= max && value.every(check)
const text =
  (bytesMax: number): Check =>
  value =>
    typeof value === 'string' && fromUtf8(value).length <= bytesMax
const base64: Check = value =>
  typeof value === 'string' && value.length % 4 === 0 && /^[A-Za-z0-9+/]*={0,2}$/.test(value)
/** For a field that earlier releases ignore. Their entries may have any value in it, so it is checked where it is used. */
const later: Check = () => true
const id = integer(0)
export const name = text(limits.groupNameBytesMax)
const int32 = integer(-(2 ** 31), 2 ** 31 - 1)

/** Member IDs are part of row keys. The coordinator creates them, so they can be restricted to printable ASCII. */
export const isMemberId: Check = value => name(value) && /^[ -~]*$/.test(value as string)

export const identityShape: Shape<Identity> = {
  member: isMemberId,
  instance: value => value === null || name(value),
}

export const inGenerationShape: Shape<InGeneration> = { ...identityShape, generation: int32 }

export const joinShape: Shape<JoinRequest> = {
  ...identityShape,
  member: value => isMemberId(value) && value !== '',
  admission: value => value === 'known' || value === 'new' || value === 'reserve',
  clientId: name,
  host: name,
  sessionMs: integer(limits.groupTimeoutMsMin, limits.groupTimeoutMsMax),
  rebalanceMs: integer(limits.kafkaRebalanceMsMin, 2 ** 31 - 1),
  delayMs: integer(0, limits.groupTimeoutMsMax),
  protocolType: name,
  protocols: list(fits({ name, metadata: base64 }), limits.kafkaProtocolsMax),
  reads: list(fits<Subscription>({ stream: id, partitions: id }), largeGroupLimits.kafkaStreamsMax),
  allowed: list(id, largeGroupLimits.kafkaStreamsMax),
}

const streamPartitions = list(
  fits({ stream: id, partitions: list(id, limits.groupPartitionsMax) }),
  largeGroupLimits.kafkaStreamsMax,
)
const assignment = fits({ member: isMemberId, bytes: base64, partitions: streamPartitions })

/** Whether the assignments, in base64, fit into one description of the group. */
export function areAssignmentsSmall(assignments: SyncRequest['assignments']): boolean {
  return (assignments.reduce((sum, { bytes }) => sum + bytes.length, 0) / 4) * 3 <= limits.kafkaGroupBytesMax
}

export const syncShape: Shape<SyncRequest> = {
  ...inGenerationShape,
  protocolType: later,
  protocol: later,
  assignments: value =>
    list(assignment, 2 * limits.kafkaMembersMax)(value) &&
    areAssignmentsSmall(value as SyncRequest['assignments']),
}

export const leaveShape: Shape<LeaveRequest> = { members: list(fits(identityShape), limits.kafkaMembersMax) }

const offset = fits<KafkaOffset>({
  stream: id,
  partition: id,
  offset: integer(Number.MIN_SAFE_INTEGER),
  metadata: text(limits.offsetMetadataBytesMax),
  leaderEpoch: later,
})

export const commitShape: Shape<CommitRequest> = {
  ...inGenerationShape,
  offsets: list(offset, largeGroupLimits.groupOffsetsMax),
  replaced: later,
}

export const deleteOffsetsShape: Shape<DeleteOffsetsRequest> = {
  stream: id,
  partitions: list(id, limits.groupPartitionsMax),
}

export const offsetsShape: Shape<OffsetsRequest> = {
  streams: value => value === null || list(id, largeGroupLimits.kafkaStreamsMax)(value),
  showsPending: later,
  showsAge: later,
}

const nullable =
  (check: Check): Check =>
  value =>
    value === null || check(value)

/** The settings are stored as they are, so they may have no other field. */
const settingsShape: Shape<ConsumerSettings> = {
  clientId: name,
  host: name,
  rack: nullable(name),
  user: nullable(text(limits.keyBytesMax)),
  sessionMs: joinShape.sessionMs,
  rebalanceMs: joinShape.rebalanceMs,
  topics: list(name, largeGroupLimits.kafkaStreamsMax),
  pattern: text(limits.kafkaPatternBytesMax),
  assignor: nullable(value => assignors.some(each => each === value)),
}

const subscription = fits<ResolvedSubscription>({
  settings: value =>
    fits(settingsShape)(value) && Object.keys(value as object).length === Object.keys(settingsShape).length,
  reads: list(
    fits<Subscription>({ stream: id, partitions: integer(1, limits.groupPartitionsMax) }),
    largeGroupLimits.kafkaStreamsMax,
  ),
  replaced: list(id, largeGroupLimits.kafkaStreamsMax),
})

export const reconcileShape: Shape<ReconcileRequest> = {
  ...identityShape,
  member: joinShape.member,
  epoch: integer(epochs.leaveTemporarily, 2 ** 31 - 1),
  subscription: nullable(subscription),
  owned: nullable(streamPartitions),
  allowed: joinShape.allowed,
}

export const renewShape: Shape<RenewRequest> = {
  members: list(fits({ member: isMemberId, agoMs: id }), limits.kafkaMembersMax),
}

export const memberShape: Shape<MemberRequest> = {
  ...identityShape,
  epoch: integer(1, 2 ** 31 - 1),
  showsAssignment: value => typeof value === 'boolean',
}

/** Returns the request, or a description of what is wrong with it. */
export function readRequest<Request extends object>(shape: Shape<Request>, bytes: Bytes): Request | string {
  const value = tryJson(toUtf8(bytes))
  if (value === undefined) return 'JSON'
  const fields = Object.entries<Check>(shape)
  const failed = fields.find(([field, check]) => !fits({ [field]: check })(value))
  return failed === undefined ? (value as Request) : `field ${failed[0]}`
}

/** Throws INVALID_ARGUMENT. */
export function parseRequest<Request extends object>(shape: Shape<Request>, bytes: Bytes): Request {
  const request = readRequest(shape, bytes)
  if (typeof request !== 'string') return request
  throw invalid(
    `${request} in a Kafka group request`,
    `a JSON object with ${Object.keys(shape).join(', ')}, within the limits of groups`,
  )
}

/** Any write may say when its coordinator received it. Earlier releases ignore the field, so an invalid one is no error. */
export function receivedMsOf(request: object): number | undefined {
  return 'receivedMs' in request && integer(1)(request.receivedMs)
    ? (request.receivedMs as number)
    : undefined
}
