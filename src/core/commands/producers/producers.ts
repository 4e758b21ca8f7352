/**
 * The commands of Kafka's transactions, except those on partitions. Only a coordinator sends them
 * (cluster/node/producers/coordinator.ts). Each takes a key and a JSON request, returns JSON, and may be repeated.
 */

import { slotCount } from '../../../base/api/slot.ts'
import { invalid } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { fits, isCount, type Shape } from '../../../base/lib/shape.ts'
import type {
  EndOffsetsRequest,
  KafkaOffset,
  Outcome,
  StageRequest,
} from '../../keyspace/groups/kafka/messages.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type {
  AddRequest,
  EndRequest,
  FenceRequest,
  InitRequest,
  ListPage,
  ListRequest,
  User,
} from '../../keyspace/producers/requests.ts'
import {
  type ProducerEpoch,
  type TransactionalId,
  type TransactionRef,
  transactionalLimits,
} from '../../keyspace/producers/rows.ts'
import { TransactionalIds, transactionalIdLock } from '../../keyspace/producers/transactional-ids.ts'
import { lockOf, type PartitionId } from '../../keyspace/streams/partitions.ts'
import { producerLock } from '../../keyspace/streams/producer-lock.ts'
import type { ProducerState } from '../../keyspace/streams/producers.ts'
import { type Command, read, write } from '../command.ts'
import { commitShape, integer, list, name, readRequest } from '../groups/kafka/requests.ts'
import type { Operation } from '../machine/envelope.ts'
import { checkGroup, json } from '../shared/groups.ts'

interface Definition<Request, Result>
  extends Pick<Command, 'name' | 'summary' | 'access' | 'frees' | 'needsLeader'> {
  readonly shape: Shape<Request>
  readonly lock: (key: Bytes, request: Request) => string
  readonly run: (keyspace: Keyspace, key: Bytes, request: Request) => Result
}

export interface ProducerCommand<Request, Result> {
  readonly command: Command
  operation(key: Bytes, request: Request): Operation
  decode(reply: Bytes): Result
}

const parse = <Value>(bytes: Bytes): Value => JSON.parse(toUtf8(bytes))

function define<Request extends object, Result = void>({
  shape,
  lock,
  run,
  access,
  ...about
}: Definition<Request, Result>): ProducerCommand<Request, Result> {
  const command: Command = (access === 'read' ? read : write)({
    ...about,
    usage: 'key json',
    isInternal: true,
    isRouted: true,
    isIdempotent: true,
    lockOf: ([key, request]) => lock(key!, parse(request!)),
    check([key, bytes]) {
      if (command.dataKind === 'group') checkGroup(about, key!)
      const request = readRequest(shape, bytes!)
      if (typeof request === 'string')
        throw invalid(`${request} in ${about.name}`, 'a request within the limits of Kafka transactions')
    },
    run: (keyspace, [key, request]) => json(run(keyspace, key!, parse(request!)) ?? null),
  })
  return {
    command,
    operation: (key, request) => ({ command: about.name, args: [key, fromUtf8(JSON.stringify(request))] }),
    decode: parse,
  }
}

const ids = ({ keys }: Keyspace) => new TransactionalIds(keys)
const lockOfTransaction = (_: Bytes, { transaction }: { readonly transaction: TransactionRef }) =>
  producerLock(transaction.producer)

const isFlag = (value: unknown) => typeof value === 'boolean'
const isText = (value: unknown) => typeof value === 'string'
const isEpoch = fits<ProducerEpoch>({ producerId: isCount, epoch: integer(0, transactionalLimits.epochMax) })
const isEpochOrNull = (value: unknown) => value === null || isEpoch(value)
const isUser = (value: unknown) =>
  value === undefined || fits<User>({ name: isText, isPrivileged: isFlag })(value)
const isTransaction = fits<TransactionRef>({ producer: isCount, number: isCount, deadlineMs: isCount })
const isPartition = (value: unknown) => list(isCount, 3)(value) && (value as number[])[2]! < slotCount
const hasValidEpoch = ({ leaderEpoch = 0 }: KafkaOffset) => integer(0, 2 ** 31 - 1)(leaderEpoch)

export const getId = define<object, TransactionalId | null>({
  name: 'PRODUCER.GET',
  summary: 'Returns the state of a transactional ID',
  access: 'read',
  shape: {},
  lock: transactionalIdLock,
  run: (keyspace, id) => ids(keyspace).get(id),
})

export const initId = define<InitRequest, TransactionalId | null>({
  name: 'PRODUCER.INIT',
  summary: 'Starts the next epoch of a transactional ID',
  access: 'write',
  frees: 'later',
  shape: {
    seen: isEpochOrNull,
    next: isEpoch,
    previous: isEpochOrNull,
    timeoutMs: integer(1, transactionalLimits.timeoutMsMax),
    user: isUser,
  },
  lock: transactionalIdLock,
  run: (keyspace, id, request) => ids(keyspace).init(id, request),
})

export const addToTransaction = define<AddRequest, number | null>({
  name: 'PRODUCER.ADD',
  summary: 'Adds partitions and groups to the transaction of a transactional ID',
  access: 'write',
  frees: 'later',
  shape: {
    producerId: Number.isInteger,
    epoch: Number.isInteger,
    user: isUser,
    partitions: list(isPartition, Infinity),
    groups: list(name, Infinity),
  },
  lock: transactionalIdLock,
  run(keyspace, id, request) {
    const number = ids(keyspace).add(id, request)
    return keyspace.keys.level >= featureLevels.transactionNumbers ? number : null
  },
})

export const fenceProducer = define<FenceRequest, TransactionalId | null>({
  name: 'PRODUCER.FENCE',
  summary: 'Fences the producer of an open transaction',
  access: 'write',
  frees: true,
  shape: { producer: isCount, number: isCount, isTimeout: isFlag },
  lock: transactionalIdLock,
  run: (keyspace, id, request) => ids(keyspace).fence(id, request),
})

export const endTransaction = define<EndRequest>({
  name: 'PRODUCER.END',
  summary:
    'Records the outcome of a transaction, or fails its whole entry if the transactional ID has changed',
  access: 'write',
  frees: true,
  shape: {
    producerId: isCount,
    version: isCount,
    isCommit: isFlag,
    kept: value => value === undefined || list(isPartition, Infinity)(value),
  },
  lock: transactionalIdLock,
  run: (keyspace, id, request) => ids(keyspace).end(id, request),
})

export const awaitEnd = define<{ readonly transaction: TransactionRef }>({
  name: 'PRODUCER.AWAIT',
  summary: "Returns once the key's shard has no prepared end of a producer's transaction",
  access: 'read',
  // Only the leader can wait for a lock.
  needsLeader: () => true,
  shape: { transaction: isTransaction },
  lock: lockOfTransaction,
  run: ({ keys }, key, request) => keys.onAccess?.(lockOfTransaction(key, request)),
})

export const listIds = define<ListRequest, ListPage>({
  name: 'PRODUCER.LIST',
  summary: "Returns a page of the transactional IDs in the key's shard",
  access: 'read',
  shape: { from: isText, isUnfinishedOnly: isFlag },
  lock: transactionalIdLock,
  run: (keyspace, _, request) => ids(keyspace).list(request),
})

export const expireIds = define<object>({
  name: 'PRODUCER.EXPIRE',
  summary: "Removes expired transactional IDs from the key's shard",
  access: 'write',
  frees: true,
  shape: {},
  lock: transactionalIdLock,
  run: keyspace => ids(keyspace).expire(),
})

export const listProducers = define<
  PartitionId & { readonly countMax?: number | undefined },
  ProducerState[]
>({
  name: 'PRODUCER.STATES',
  summary: 'Returns the producers that a partition remembers',
  access: 'read',
  shape: {
    stream: isCount,
    partition: integer(0, 2 ** 31),
    countMax: value => value === undefined || isCount(value),
  },
  lock: (_, partition) => lockOf(partition),
  run: ({ producers }, _, request) => producers.list(request, request.countMax),
})

export const stageOffsets = define<StageRequest, Outcome>({
  name: 'GROUP.KAFKA.STAGE',
  summary: 'Adds offsets of a consumer group to a transaction',
  access: 'write',
  frees: 'later',
  shape: {
    ...commitShape,
    offsets: value => commitShape.offsets(value) && (value as KafkaOffset[]).every(hasValidEpoch),
    id: isText,
    transaction: isTransaction,
    order: isCount,
  },
  lock: lockOfTransaction,
  run: ({ groups }, group, request) => groups.kafka.stage(group, request),
})

export const endOffsets = define<EndOffsetsRequest>({
  name: 'GROUP.KAFKA.END',
  summary: 'Commits or drops the offsets that a transaction has for a consumer group',
  access: 'write',
  frees: true,
  shape: { transaction: isTransaction, isCommit: isFlag },
  lock: lockOfTransaction,
  run: ({ groups }, group, request) => groups.kafka.endTransaction(group, request),
})

export const producerCommands: readonly Command[] = [
  getId,
  initId,
  addToTransaction,
  fenceProducer,
  endTransaction,
  awaitEnd,
  listIds,
  expireIds,
  listProducers,
  stageOffsets,
  endOffsets,
].map(({ command }) => command)
