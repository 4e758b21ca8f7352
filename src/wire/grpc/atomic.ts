import { invalid, RoundhouseError } from '../../base/errors.ts'
import {
  AtomicRequest,
  AtomicResponse,
  type Append as ProtoAppend,
  Operation as ProtoOperation,
} from '../../base/gen/clusterpb/cluster.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { groupBy } from '../../base/lib/lists.ts'
import type { TurnBudget } from '../../base/lib/turn-budget.ts'
import { decodeMessage, encodeMessage } from '../../base/net/grpc/proto-io.ts'
import {
  type Call,
  type CallResult,
  changedCall,
  execute,
  newBatchReport,
  type Session,
} from '../../cluster/node/ports.ts'
import type { Service } from '../../cluster/node/service.ts'
import { unappliedOf } from '../../cluster/node/total-order/batch.ts'
import type { Operation } from '../../core/commands/machine/envelope.ts'
import { requireRedisForm } from '../../core/commands/redis/call.ts'
import { atomicArgs, operationsOf } from '../../core/commands/server/atomic.ts'
import { isStepwise } from '../../core/commands/server/stepwise.ts'
import { withoutLongKeys } from '../../core/commands/shared/long-keys.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { commands, parseSpanningCall } from '../../core/commands/table.ts'
import { commandLimits } from '../../core/keyspace/limits.ts'
import { longRequestBytes, readRequest, readSession, splitField } from '../peer/call-codec.ts'
import { partitionerOf } from '../shared/partitioner.ts'
import { producedRecordOf } from './log-codec.ts'
import { unparsable } from './unreadable.ts'

/** The operations of a long request are still encoded, because decoding them all would hold the thread. */
export interface ArrivedAtomic extends Omit<AtomicRequest, 'operations'> {
  readonly operations: readonly (ProtoOperation | Buffer)[]
}

const operationsField = 1

export function decodeAtomic(bytes: Bytes): ArrivedAtomic {
  if (bytes.length < longRequestBytes) return decodeMessage(AtomicRequest, bytes)
  const { values, others } = splitField(bytes, operationsField)
  return Object.assign(decodeMessage(AtomicRequest, others), { operations: values })
}

function decoded(operation: ProtoOperation | Buffer): ProtoOperation {
  try {
    return Buffer.isBuffer(operation) ? decodeMessage(ProtoOperation, operation) : operation
  } catch {
    throw unparsable('an Operation')
  }
}

/**
 * A clusterpb.ClusterNode/Atomic request, with its commands and appends converted to the arguments of one ATOMIC call.
 */
export interface RequestedAtomic {
  readonly command: 'ATOMIC' | 'KEY.EXEC'
  readonly args: readonly Uint8Array[]
  readonly database: number
  readonly session: Session | null
  /** For each requested operation, the index of its reply. An append to several partitions has several. */
  readonly positions: readonly number[]
}

/** Throws INVALID_ARGUMENT, NO_SUCH_STREAM, NO_SUCH_PARTITION, or the error of a command's own check. */
export async function readAtomic(
  request: ArrivedAtomic,
  service: Service,
  budget: TurnBudget,
  isKeyed: (command: string) => boolean,
  isGokv: boolean,
): Promise<RequestedAtomic> {
  const { length } = request.operations
  if (length === 0 || length > commandLimits.operationsMax)
    throw invalid(`${length} operations`, `1 to ${commandLimits.operationsMax}`)
  const { database = 0 } = request
  const operations: Operation[] = []
  const positions: number[] = []
  for (const each of request.operations) {
    if (Buffer.isBuffer(each) && budget.isSpent) await budget.pause('parsing a transaction')
    const { operation } = decoded(each)
    positions.push(operations.length)
    if (operation?.$case === 'command') {
      const {
        command,
        args,
        session,
        read,
        forward,
        hops,
        database: own,
      } = readRequest(operation.value, isKeyed)
      if (
        session !== null ||
        read !== 'linearizable' ||
        !forward ||
        hops > 0 ||
        (own ?? database) !== database
      )
        throw invalid(
          `${command} with its own session, database, read, no_forward or hops in an atomic entry`,
          'no options on an operation; set the session and the database on the atomic request',
        )
      if (!isGokv) requireRedisForm(command, args)
      operations.push({ command, args })
    } else if (operation?.$case === 'append')
      operations.push(...(await appendOf(operation.value, service, readSession(request))))
    else throw invalid('operation', 'a command or an append')
  }
  const { command, args } = operations[0]!
  const checked = withoutLongKeys(command, args, commands)
  const [key] = keysOf(parseSpanningCall(command, checked, commands, false, database).command, args)
  if (key === undefined) throw invalid(`${command} in an atomic entry`, 'commands on keys')
  return {
    command: request.batch === true ? 'KEY.EXEC' : 'ATOMIC',
    args: atomicArgs(key, operations),
    database,
    session: readSession(request),
    positions,
  }
}

/** Runs a batch of a client's pipeline. If shards are unavailable, returns an encoded response that tells the client which ones. */
export async function executeBatch(service: Service, call: Call): Promise<CallResult | Buffer> {
  const report = newBatchReport({ isStepwise: isStepwise(operationsOf(call.args)), mayBeMerged: false })
  try {
    return await execute(service, changedCall(call, { batch: report }))
  } catch (error) {
    const unapplied = unappliedOf(error as Error, report, true)
    if (unapplied?.kind === 'timed out')
      throw new RoundhouseError('NOT_READY', { why: 'the batch did not commit in time' })
    if (unapplied?.kind !== 'unavailable') throw error
    const unavailable = { shards: [...unapplied.shards] }
    return encodeMessage(AtomicResponse, { responses: [], revision: 0n, unavailable })
  }
}

/** Returns one operation per partition, starting with that of the first record. */
async function appendOf(
  append: ProtoAppend,
  { streams }: Service,
  session: Session | null,
): Promise<Operation[]> {
  const { partition, byKey } = append
  const stream = append.stream === '' ? 'default' : append.stream
  const records = append.records.map(producedRecordOf)
  if (byKey !== true || records.length === 0) return [await streams.operationOf(stream, partition, records)]
  const { ofKey } = await partitionerOf(streams, stream, session)
  const groups = groupBy(records, ({ key }) => (key === null ? partition : ofKey(key)))
  return Promise.all([...groups].map(([each, group]) => streams.operationOf(stream, each, group)))
}
