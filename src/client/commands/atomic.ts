/** `client.atomic`: applies commands and appends on any keys and streams, all or none. */
import { groupByPartition } from '../../api/streams/partitioner.ts'
import {
  type Append,
  type AtomicResponse,
  Read,
  type Operation as WireOperation,
} from '../../gen/clusterpb/cluster.ts'
import { carriedBy } from '../core/call.ts'
import type { Engine } from '../core/engine.ts'
import { type Input, toBytes } from '../core/input.ts'
import { askOnce, type Deadline } from '../core/pending-call.ts'
import { type Partitions, partitionKey } from '../streams/partitions.ts'
import { bytesOf, type NewRecord, wireRecord } from '../streams/record.ts'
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
  /** The revision of the entry. Revisions are per shard, so it identifies a key's version only if all keys share a hash tag. */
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
  const wire: Placed[] = []
  const positions: number[] = []
  for (const [i, given] of operations.entries()) {
    positions.push(wire.length)
    const placed = wireOperation(given, i)
    const { operation } = placed.operation
    const isByKey =
      operation?.$case === 'append' &&
      (given as AtomicAppend).partition === undefined &&
      operation.value.records.some(({ key }) => key !== undefined)
    if (isByKey) wire.push(...(await byKey(operation.value, partitions, deadline)))
    else wire.push(placed)
  }
  const { responses, revision } = await send(engine, wire, deadline)
  return { replies: positions.map(at => readValue(responses[at]!, decode)), revision: Number(revision) }
}

/** Returns one append per partition, starting with that of the first record. Nodes of earlier releases ignore `by_key`. */
async function byKey(
  { stream, records }: Append,
  partitions: Partitions,
  deadline: Deadline,
): Promise<Placed[]> {
  const partitioning = partitions.cached(stream) ?? (await partitions.ask(stream, deadline))
  const groups = groupByPartition(records, ({ key }) =>
    key === undefined ? 0 : partitions.ofKey(key, partitioning),
  )
  return [...groups].map(([partition, records]) => wireAppend({ stream, partition, records }))
}

/** Like `atomic`, but returns the responses undecoded, and each append must name its partition. */
export function sendAtomic(
  engine: Engine,
  operations: readonly (AtomicCommand | Required<AtomicAppend>)[],
  deadline: Deadline,
): Promise<AtomicResponse> {
  return send(engine, operations.map(wireOperation), deadline)
}

function send(
  engine: Engine,
  wire: readonly Placed[],
  { timeoutMs, signal }: Deadline,
): Promise<AtomicResponse> {
  if (wire.length === 0) throw new TypeError(`${name}: at least one operation is required`)
  const bytes = wire.reduce((sum, each) => sum + each.bytes, 0)
  // The leader of the lowest shard has the fewest steps to forward.
  const { map } = engine.nodes
  const lowest = wire.reduce((found, each) => (map.placeOf(each.key) < map.placeOf(found.key) ? each : found))
  const { database } = engine
  const facts = { name, key: database ?? lowest.key, bytes, timeoutMs, signal }
  return askOnce(engine, facts, number => {
    const { session, sequence, ackedBelow } = carriedBy(number)
    const request = {
      operations: wire.map(({ operation }) => operation),
      database,
      session,
      sequence,
      ackedBelow,
    }
    return (link, attemptMs, aborted) => link.sendAtomic(request, attemptMs, aborted)
  })
}

interface Placed {
  readonly key: Buffer
  readonly bytes: number
  readonly operation: WireOperation
}

function wireAppend(append: Append): Placed {
  return {
    key: partitionKey(append.stream, append.partition),
    bytes: append.records.reduce((sum, record) => sum + bytesOf(record), 0),
    operation: { operation: { $case: 'append', value: append } },
  }
}

/** Throws TypeError. */
function wireOperation(given: AtomicCommand | AtomicAppend, place: number): Placed {
  const where = `${name}: operation ${place + 1}`
  if ('stream' in given) {
    const { stream, partition = 0 } = given
    if (!Number.isSafeInteger(partition) || partition < 0)
      throw new TypeError(`${where}: partition: expected an integer of at least 0, got ${String(partition)}`)
    const records = given.records.map((record, i) => wireRecord(record, {}, `${where}, record ${i + 1}`))
    return wireAppend({ stream, partition, records })
  }
  const [command, ...rest] = given
  if (typeof command !== 'string') throw new TypeError(`${where} must start with a command name`)
  const [keyBytes = noBytes, ...args] = rest.map((each, i) => toBytes(each, `${where}: argument ${i + 1}`))
  const value = {
    command: command.toUpperCase(),
    key: '',
    keyBytes,
    args,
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
