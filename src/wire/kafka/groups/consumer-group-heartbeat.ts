/**
 * ConsumerGroupHeartbeat (KIP-848). A heartbeat is a linearizable read of the member. It becomes a write only if that shows
 * something to change, or if the member's session must be renewed. keyspace/groups/kafka/consumers.ts has the protocol.
 */
import { randomUUID } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import {
  epochs,
  type MemberStatus,
  type ReconcileRequest,
  type ReconcileResult,
  type ResolvedSubscription,
  type StreamPartitions,
} from '../../../core/keyspace/groups/kafka/consumer-messages.ts'
import type { Identity, KafkaGroupError, Rejected } from '../../../core/keyspace/groups/kafka/messages.ts'
import { consumerTimes, limits } from '../../../core/keyspace/limits.ts'
import { type ClientConnection, defineApi, type RequestContext } from '../api.ts'
import type { RequestOf, ResponseOf } from '../codec/message.ts'
import { KafkaError } from '../errors.ts'
import { streamIdOf, topicIdOf } from '../topics/lookup.ts'
import { consumerGroupHeartbeatSchema } from './consumer-schemas.ts'
import { accepted, GroupCalls, isValidIdentity, otherProtocol } from './group-calls.ts'
import { IdleRevocations } from './idle-revocations.ts'
import { renewIfDue } from './renewals.ts'
import { resolveSubscription, settingsOf } from './subscriptions.ts'

type Request = RequestOf<typeof consumerGroupHeartbeatSchema>
type Response = ResponseOf<typeof consumerGroupHeartbeatSchema>

/** From this version on, the client creates its member ID (KIP-1082). */
const ownIdVersion = 1
/** A member that waits for partitions is asked back this soon. librdkafka also makes it the timeout of that heartbeat. */
const awaitingIntervalMs = 1_000

/** Clients show these to their user, and stop. */
const messages: Partial<Record<KafkaGroupError, string>> = {
  INCONSISTENT_GROUP_PROTOCOL: otherProtocol,
  UNRELEASED_INSTANCE_ID: 'another member has this instance ID: stop it, or wait until its session has ended',
  GROUP_MAX_SIZE_REACHED: `a group has at most ${limits.kafkaMembersMax} members`,
}

/** The member that a connection's last INCONSISTENT_GROUP_PROTOCOL went to. */
const toldOfProtocol = new WeakMap<ClientConnection, string>()
const idleRevocations = new WeakMap<ClientConnection, IdleRevocations>()

export const consumerGroupHeartbeat = defineApi(consumerGroupHeartbeatSchema, {
  resource: 'group',
  async handle(request, context) {
    const heartbeat = new Heartbeat(request, context)
    if (request.memberEpoch === epochs.join) return await heartbeat.join()
    return await (request.memberEpoch < 0 ? heartbeat.leave() : heartbeat.stay())
  },
  reject: (_, failure) => failure,
})

class Heartbeat {
  private readonly request: Request
  private readonly context: RequestContext
  private readonly calls: GroupCalls
  private readonly identity: Identity

  /** Throws KafkaError. */
  constructor(request: Request, context: RequestContext) {
    this.request = request
    this.context = context
    this.calls = new GroupCalls(context, request.groupId)
    const { memberEpoch, instanceId } = request
    const needsId = memberEpoch === epochs.join && context.version < ownIdVersion
    const memberId = request.memberId || (needsId ? randomUUID() : '')
    if (memberId === '' || instanceId === '' || !isValidIdentity({ memberId, groupInstanceId: instanceId }))
      throw new KafkaError(
        'INVALID_REQUEST',
        `a member ID and an instance ID have 1 to ${limits.groupNameBytesMax} bytes, and a member ID is printable ASCII`,
      )
    if (memberEpoch < epochs.leaveTemporarily)
      throw new KafkaError('INVALID_REQUEST', `invalid member epoch ${memberEpoch}`)
    this.identity = { member: memberId, instance: instanceId }
  }

  async join(): Promise<Response> {
    const settings = settingsOf(this.request, null, this.context)
    await this.catchUp()
    const epoch = await this.write(await resolveSubscription(settings, this.context), null)
    return this.responseOf(await this.read(epoch, true))
  }

  async leave(): Promise<Response> {
    return { memberId: this.identity.member, memberEpoch: await this.write(null, null) }
  }

  async stay(): Promise<Response> {
    const { request, context } = this
    const { memberEpoch, topicPartitions } = request
    // A client sends all fields after an error, and then expects its assignment, as from Kafka.
    const isFull = topicPartitions !== null && request.rebalanceTimeoutMs >= 0
    const idle = idleRevocations.get(context.connection) ?? new IdleRevocations()
    idleRevocations.set(context.connection, idle)
    const member = `${request.groupId}\0${this.identity.member}`
    const ownsNoRevoked = idle.take(member, memberEpoch)
    let status = await this.read(memberEpoch, isFull)
    const subscription = await this.changedSubscription(status)
    const owned = status.isRevoking
      ? topicPartitions
        ? ownedOf(topicPartitions, context)
        : ownsNoRevoked
          ? []
          : null
      : null
    // A member that is revoking keeps its epoch until it confirms.
    if (subscription !== null || owned !== null || (status.isBehind && !status.isRevoking)) {
      const epoch = await this.write(subscription, owned)
      status = await this.read(epoch, isFull || epoch !== memberEpoch)
    } else await renewIfDue(this.calls, this.identity.member, status.renewalMs, context.options)
    const { isRevoking, epoch, assigned } = status
    const isIdle =
      isRevoking &&
      topicPartitions !== null &&
      assigned !== null &&
      idle.note(member, epoch, ownedOf(topicPartitions, context), assigned)
    return this.responseOf(status, isIdle)
  }

  /** Returns null if neither the member's settings nor its topics have changed. */
  private async changedSubscription({ settings: earlier, reads }: MemberStatus) {
    const settings = settingsOf(this.request, earlier, this.context)
    const resolved = async (): Promise<ResolvedSubscription | null> => {
      const found = await resolveSubscription(settings, this.context)
      return isDeepStrictEqual([settings, found.reads], [earlier, reads]) ? null : found
    }
    if ((await resolved()) === null) return null
    await this.catchUp()
    return resolved()
  }

  /** An outdated catalog would revoke the partitions that it lacks. */
  private async catchUp(): Promise<void> {
    if (!(await this.context.service.streams.catchUp()))
      throw new KafkaError('COORDINATOR_LOAD_IN_PROGRESS', 'this node cannot read the current list of topics')
  }

  private async read(epoch: number, showsAssignment: boolean): Promise<MemberStatus> {
    const request = { ...this.identity, epoch, showsAssignment }
    return accepted(await this.calls.call<MemberStatus | Rejected>('GROUP.KAFKA.MEMBER', request))
  }

  /** Returns the member's epoch. */
  private async write(
    subscription: ResolvedSubscription | null,
    owned: StreamPartitions | null,
  ): Promise<number> {
    const request: ReconcileRequest = {
      ...this.identity,
      epoch: this.request.memberEpoch,
      subscription,
      owned,
      allowed: [],
    }
    const result = await this.calls.join<ReconcileResult>('GROUP.KAFKA.RECONCILE', request)
    const message = result.kind === 'rejected' ? messages[result.error] : undefined
    if (message !== undefined) this.context.connection.report('ConsumerGroupHeartbeat', message)
    if (result.kind === 'rejected' && result.error === 'INCONSISTENT_GROUP_PROTOCOL') this.rejectIfTold()
    return accepted(result, message).epoch
  }

  /** librdkafka 2.14 hides that error and repeats its join forever, so a repetition gets one that it shows. Throws KafkaError. */
  private rejectIfTold(): void {
    const { connection } = this.context
    const { member } = this.identity
    if (toldOfProtocol.get(connection) === member) throw new KafkaError('INVALID_REQUEST', otherProtocol)
    toldOfProtocol.set(connection, member)
  }

  private async responseOf(status: MemberStatus, isNeededSoon = false): Promise<Response> {
    const { epoch, assigned, settings, isAwaiting, isBehind } = status
    const { streams } = this.context.service
    // Another node may have resolved the subscription. A topic that is still unknown afterward is deleted.
    if (assigned?.some(({ stream }) => streams.known(stream) === undefined)) await this.catchUp()
    const topicPartitions = assigned?.flatMap(({ stream, partitions }) => {
      const known = streams.known(stream)
      return known === undefined ? [] : { topicId: topicIdOf(known), partitions }
    })
    const { intervalMs } = consumerTimes(settings.sessionMs)
    return {
      memberId: this.identity.member,
      memberEpoch: epoch,
      heartbeatIntervalMs:
        isNeededSoon || isAwaiting || isBehind ? Math.min(intervalMs, awaitingIntervalMs) : intervalMs,
      assignment: topicPartitions && { topicPartitions },
    }
  }
}

/** A topic that this node does not know is not taken to be released. */
function ownedOf(topics: NonNullable<Request['topicPartitions']>, context: RequestContext): StreamPartitions {
  return topics
    .map(({ topicId, partitions }) => ({
      stream: streamIdOf(topicId, context),
      partitions: [...new Set(partitions)].filter(each => each >= 0 && each < limits.groupPartitionsMax),
    }))
    .filter(({ stream }) => Number.isSafeInteger(stream))
}
