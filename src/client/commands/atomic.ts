import {
  type Append,
  type AtomicResponse,
  type Operation as ProtoOperation,
  Read,
} from '../../base/gen/clusterpb/cluster.ts'
import { groupBy } from '../../base/lib/lists.ts'
import { carriedBy } from '../core/call.ts'
import type { Engine } from '../core/engine.ts'
import { type Input, toBytes } from '../core/input.ts'
import { type Deadline, sendWrite } from '../core/pending-call.ts'
import { type Partitions, partitionKey } from '../streams/partitions.ts'
import { bytesOf, type NewRecord, protoRecord } from '../streams/record.ts'
import { revisionIn } from './compare-and-set.ts'
import { type Decode, readValue, type Value } from './reply.ts'

/** A command name followed by its key and its other arguments. */
export type AtomicCommand = readonly [command: string, key: Input, ...args: readonly Input[]]

export interface AtomicAppend {
  readonly stream: string
  /** By default, a record goes to the partition of its key, and one without a key to partition 0. */
  readonly partition?: number
  readonly records: readonly (Input | NewRecord)[]
}

export interface AtomicResult<Data> {
  /** In the order of the operations. An append returns the offset of its first record. */
  readonly replies: readonly Value<Data>[]
  /** The revision of the write, or -1 if the keys are in several shards, because each shard has its own revisions. */
  readonly revision: number
}

const name = 'ATOMIC'
const noBytes = Buffer.alloc(0)

/** Rejects with CallError CONDITION_NOT_MET if a condition, such as NX of SET, is not met. */
export async function atomic<Data>(
  engine: Engine,
  partitions: Partitions,
  operations: readonly (AtomicCommand | AtomicAppend)[],
  decode: Decode<Data>,
  deadline: Deadline,
): Promise<AtomicResult<Data>> {
  const encoded: RoutedOperation[] = []
  const positions: number[] = []
  for (const [i, given] of operations.entries()) {
    positions.push(encoded.length)
    const routed = protoOperation(given, i)
    const { operation } = routed.operation
    const isByKey =
      operation?.$case === 'append' &&
      (given as AtomicAppend).partition === undefined &&
      operation.value.records.some(({ key }) => key !== undefined)
    if (isByKey) encoded.push(...(await byKey(operation.value, partitions, deadline)))
    else encoded.push(routed)
  }
  const response = await send(engine, encoded, deadline)
  return {
    replies: positions.map(at => readValue(response.responses[at]!, decode)),
    revision: revisionIn(response),
  }
}

/** Returns one append per partition, starting with that of the first record. */
async function byKey(
  { stream, records }: Append,
  partitions: Partitions,
  deadline: Deadline,
): Promise<RoutedOperation[]> {
  const partitioning = partitions.cached(stream) ?? (await partitions.lookUp(stream, deadline))
  const groups = groupBy(records, ({ key }) => (key === undefined ? 0 : partitions.ofKey(key, partitioning)))
  return [...groups].map(([partition, records]) => protoAppend({ stream, partition, records }))
}

/** Like `atomic`, but returns the responses undecoded, and each append must name its partition. */
export function sendAtomic(
  engine: Engine,
  operations: readonly (AtomicCommand | Required<AtomicAppend>)[],
  deadline: Deadline,
): Promise<AtomicResponse> {
  return send(engine, operations.map(protoOperation), deadline)
}

function send(
  engine: Engine,
  encoded: readonly RoutedOperation[],
  { timeoutMs, signal, isContinuation }: Deadline,
): Promise<AtomicResponse> {
  if (encoded.length === 0) throw new TypeError(`${name}: at least one operation is required`)
  const bytes = encoded.reduce((sum, each) => sum + each.bytes, 0)
  // The leader of the lowest shard has the fewest steps to forward.
  const { map } = engine.nodes
  const lowest = encoded.reduce((found, each) =>
    map.shardOf(each.key) < map.shardOf(found.key) ? each : found,
  )
  const { database } = engine
  const facts = { name, key: database ?? lowest.key, bytes, timeoutMs, signal, isContinuation }
  return sendWrite(engine, facts, number => {
    const { session, sequence, ackedBelow } = carriedBy(number)
    const request = {
      operations: encoded.map(({ operation }) => operation),
      database,
      session,
      sequence,
      ackedBelow,
    }
    return (link, attemptMs, aborted) => link.sendAtomic(request, attemptMs, aborted)
  })
}

interface RoutedOperation {
  readonly key: Buffer
  readonly bytes: number
  readonly operation: ProtoOperation
}

function protoAppend(append: Append): RoutedOperation {
  return {
    key: partitionKey(append.stream, append.partition),
    bytes: append.records.reduce((sum, record) => sum + bytesOf(record), 0),
    operation: { operation: { $case: 'append', value: append } },
  }
}

/** Throws TypeError. */
function protoOperation(given: AtomicCommand | AtomicAppend, index: number): RoutedOperation {
  const where = `${name}: operation ${index + 1}`
  if ('stream' in given) {
    const { stream, partition = 0 } = given
    if (!Number.isSafeInteger(partition) || partition < 0)
      throw new TypeError(`${where}: partition: expected an integer of at least 0, got ${String(partition)}`)
    const records = given.records.map((record, i) => protoRecord(record, {}, `${where}, record ${i + 1}`))
    return protoAppend({ stream, partition, records })
  }
  const [command, ...rest] = given
  if (typeof command !== 'string') throw new TypeError(`${where} must start with a command name`)
  const [keyBytes = noBytes, ...args] = rest.map((each, i) => toBytes(each, `${where}: argument ${i + 1}`))
  return protoCommand(command.toUpperCase(), keyBytes, args)
}

export function protoCommand(command: string, keyBytes: Buffer, args: Buffer[]): RoutedOperation {
  const value = {
    command,
    key: '',
    keyBytes,
    args,
    textArgs: [],
    id: 0n,
    session: noBytes,
    sequence: 0n,
    ackedBelow: 0n,
    read: Read.LINEARIZABLE,
    noForward: false,
    hops: 0,
    transfer: undefined,
  }
  return {
    key: keyBytes,
    bytes: args.reduce((sum, each) => sum + each.byteLength, keyBytes.byteLength),
    operation: { operation: { $case: 'command', value } },
  }
}
