/**
 * The commands behind the group APIs of the Kafka protocol. Each takes a group and a JSON request, and returns JSON
 * (keyspace/groups/kafka/messages.ts). The replies of writes are small, so that a session can store them.
 */
import { invalid, RoundhouseError } from '../../../../base/errors.ts'
import { type Bytes, fromUtf8, toLatin1 } from '../../../../base/lib/bytes.ts'
import type { Shape } from '../../../../base/lib/shape.ts'
import { epochs } from '../../../keyspace/groups/kafka/consumer-messages.ts'
import type { KafkaGroups } from '../../../keyspace/groups/kafka/groups.ts'
import { limits } from '../../../keyspace/limits.ts'
import { type Command, read, write } from '../../command.ts'
import { allGroupStreams, type GroupRights, groupMember } from '../../rights.ts'
import { checkGroup, json } from '../../shared/groups.ts'
import { groupList } from '../group-list.ts'
import {
  commitShape,
  deleteOffsetsShape,
  identityShape,
  inGenerationShape,
  joinShape,
  leaveShape,
  memberShape,
  offsetsShape,
  parseRequest,
  readRequest,
  receivedMsOf,
  reconcileShape,
  renewShape,
  syncShape,
} from './requests.ts'

interface Definition<Request>
  extends Pick<Command, 'name' | 'summary' | 'access' | 'since' | 'frees' | 'isIdempotent'> {
  readonly shape: Shape<Request>
  /** By default the request names a member, whose ID only its owner knows. */
  readonly rights?: (request: Request) => GroupRights
  readonly run: (groups: KafkaGroups, group: Bytes, request: Request) => unknown
}

function define<Request extends object>({
  shape,
  rights,
  run,
  access,
  ...about
}: Definition<Request>): Command {
  const rightsOf = (args: readonly Bytes[]): GroupRights => {
    const request = readRequest(shape, args[1]!)
    // An invalid request is rejected afterward.
    return rights === undefined || typeof request === 'string' ? groupMember : rights(request)
  }
  return (access === 'read' ? read : write)({
    ...about,
    usage: 'group json',
    mayBeAtomic: false,
    rights: rights === undefined ? groupMember : rightsOf,
    check([group, request]) {
      checkGroup(about, group!)
      parseRequest(shape, request!)
    },
    run({ groups, keys }, [group, bytes]) {
      const request = parseRequest(shape, bytes!)
      if (access === 'write') groups.kafka.noteRequest(group!, receivedMsOf(request) ?? keys.logNowMs)
      const value = fromUtf8(JSON.stringify(run(groups.kafka, group!, request)))
      if (value.length > limits.replyBytesMax)
        throw new RoundhouseError('REPLY_TOO_LARGE', {
          max: limits.replyBytesMax,
          hint: 'request fewer streams',
        })
      return { kind: 'value', value }
    },
  })
}

/** The right to consume all of these streams, and at least one stream in any case. */
function consumes(streams: readonly number[]): GroupRights {
  return streams.length === 0
    ? groupMember
    : { kind: 'group', streams: [...new Set(streams)], extent: 'these' }
}

const join = define({
  name: 'GROUP.KAFKA.JOIN',
  summary: 'Adds a Kafka client to a consumer group, or makes it rejoin',
  access: 'write',
  shape: joinShape,
  rights: ({ reads, allowed }) => consumes([...reads.map(({ stream }) => stream), ...allowed]),
  frees: 'later',
  run: (groups, group, request) => groups.join(group, request),
})

const joined = define({
  name: 'GROUP.KAFKA.JOINED',
  summary: 'Returns the generation that a Kafka client has joined, once it has started',
  access: 'read',
  shape: identityShape,
  run: (groups, group, request) => groups.reads.joined(group, request),
})

const sync = define({
  name: 'GROUP.KAFKA.SYNC',
  summary: 'Confirms the generation of a Kafka client, and stores the assignments of the leader',
  access: 'write',
  shape: syncShape,
  frees: 'later',
  run: (groups, group, request) => groups.sync(group, request),
})

const assignment = define({
  name: 'GROUP.KAFKA.ASSIGNMENT',
  summary: 'Returns the assignment of a Kafka client, once the leader has sent it',
  access: 'read',
  shape: inGenerationShape,
  run: (groups, group, request) => groups.reads.assignment(group, request),
})

const heartbeat = define({
  name: 'GROUP.KAFKA.HEARTBEAT',
  summary: 'Keeps a Kafka client in its group and reports a rebalance',
  access: 'write',
  frees: true,
  isIdempotent: true,
  shape: inGenerationShape,
  run: (groups, group, request) => groups.heartbeat(group, request),
})

const leave = define({
  name: 'GROUP.KAFKA.LEAVE',
  summary: 'Removes Kafka clients from their group',
  access: 'write',
  frees: true,
  shape: leaveShape,
  // An instance ID is no secret, so removing a member by it is an administrative action.
  rights: ({ members }) => (members.some(({ member }) => member === '') ? allGroupStreams : groupMember),
  run: (groups, group, { members }) =>
    groups.leave(group, members).map(outcome => (outcome.kind === 'done' ? null : outcome.error)),
})

const reconcile = define({
  name: 'GROUP.KAFKA.RECONCILE',
  summary:
    'Applies a heartbeat of the Kafka consumer protocol that joins, leaves, subscribes or takes the next epoch',
  access: 'write',
  frees: 'later',
  shape: reconcileShape,
  rights: ({ subscription, allowed }) =>
    consumes([...(subscription?.reads ?? []).map(({ stream }) => stream), ...allowed]),
  run(groups, group, request) {
    if (request.epoch === epochs.join && request.subscription === null)
      throw invalid('join without a subscription', 'one with epoch 0')
    return groups.consumers.reconcile(group, request)
  },
})

const renew = define({
  name: 'GROUP.KAFKA.RENEW',
  summary: 'Renews the sessions of members of the Kafka consumer protocol',
  access: 'write',
  frees: true,
  isIdempotent: true,
  shape: renewShape,
  run: (groups, group, request) => groups.consumers.renew(group, request),
})

const member = define({
  name: 'GROUP.KAFKA.MEMBER',
  summary: 'Returns the epoch, subscription and assignment of a member of the Kafka consumer protocol',
  access: 'read',
  shape: memberShape,
  run: (groups, group, request) => groups.consumerReads.member(group, request),
})

const commit = define({
  name: 'GROUP.KAFKA.COMMIT',
  summary: 'Commits offsets with their metadata for a Kafka client, forward or backward',
  access: 'write',
  shape: commitShape,
  rights: ({ offsets }) => consumes(offsets.map(({ stream }) => stream)),
  frees: 'later',
  run: (groups, group, request) => groups.commit(group, request),
})

const uncommit = define({
  name: 'GROUP.KAFKA.UNCOMMIT',
  summary: 'Deletes committed offsets of a stream, unless a member of the group reads it',
  access: 'write',
  frees: true,
  shape: deleteOffsetsShape,
  rights: ({ stream }) => consumes([stream]),
  run: (groups, group, request) => groups.deleteOffsets(group, request),
})

const offsets = define({
  name: 'GROUP.KAFKA.OFFSETS',
  summary: 'Returns the committed offsets of a consumer group with their metadata',
  access: 'read',
  shape: offsetsShape,
  rights: ({ streams }) => (streams === null ? allGroupStreams : consumes(streams)),
  run({ reads }, group, { streams, showsPending, showsAge }) {
    const found = showsPending === true ? reads.stableOffsets(group, streams) : reads.offsets(group, streams)
    return showsAge === true ? { offsets: found, ...reads.age(group, streams) } : found
  },
})

const describe = read({
  name: 'GROUP.KAFKA.DESCRIBE',
  summary: 'Returns the state and members of a Kafka group as JSON, or null for any other name',
  usage: 'group',
  check: ([group]) => checkGroup(describe, group!),
  run: ({ groups: { kafka } }, [group]) =>
    json(kafka.reads.describe(group!) ?? kafka.consumerReads.describe(group!) ?? null),
})

const list = groupList({
  name: 'GROUP.KAFKA.LIST',
  summary:
    'Lists consumer groups with their Kafka state and protocol type, optionally only those of one stream',
  textOf({ name, members }, keyspace) {
    const { reads, consumerReads } = keyspace.groups.kafka
    const row = reads.row(toLatin1(name))
    if (row !== undefined) return `${row.state} ${row.protocolType}`
    const state = consumerReads.state(toLatin1(name))
    // A slash adds the group's type, which is otherwise `classic`.
    return state === undefined ? `${members > 0 ? 'Stable' : 'Empty'} consumer` : `${state}/consumer consumer`
  },
})

export const kafkaGroupCommands = [
  join,
  joined,
  sync,
  assignment,
  heartbeat,
  leave,
  reconcile,
  renew,
  member,
  commit,
  uncommit,
  offsets,
  describe,
  list,
]
