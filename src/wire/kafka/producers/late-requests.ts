/**
 * Keeps a delayed request from acting on a later transaction or fencing a later producer. EndTxn and TxnOffsetCommit do not name their
 * transaction (KAFKA-17754), and a client whose request has stalled repeats it on a new connection and moves on.
 *
 * A client sends these requests one after the other. So a request cannot belong to an earlier transaction if its connection has had a
 * response during the open one. Any other connection gets a retriable error, which is such a response: a client that still uses the
 * connection repeats the request, and one that has moved on does not. The first transaction of an epoch needs no such check, because
 * every request of an earlier one is fenced.
 */
import type { Transaction } from '../../../core/keyspace/producers/rows.ts'
import type { ClientConnection } from '../api.ts'
import { KafkaError, type KafkaErrorName } from '../errors.ts'

/** A connection that has forgotten an ID only has to repeat a request. */
const rememberedIdsMax = 100

/** The numbers of the last transactions in which a connection had a response, and in which all its offsets were accepted. */
interface Part {
  responded: number | null
  staged: number | null
}

const parts = new WeakMap<ClientConnection, Map<string, Part>>()

function partOf(connection: ClientConnection, id: string): Part {
  const byId = parts.get(connection) ?? new Map<string, Part>()
  parts.set(connection, byId)
  const part = byId.get(id) ?? { responded: null, staged: null }
  byId.delete(id)
  byId.set(id, part)
  if (byId.size > rememberedIdsMax) byId.delete(byId.keys().next().value!)
  return part
}

/** Null means that the number is unknown. */
export function noteTransaction(connection: ClientConnection, id: string, number: number | null): void {
  partOf(connection, id).responded = number
}

/** Call it in every attempt, after reading the ID and before acting on it. Rejects with KafkaError if the client has gone. */
export async function confirmClient(connection: ClientConnection): Promise<void> {
  await connection.readAhead()
  await rejectIfClosed(connection)
}

/** Like `confirmClient`, without waiting for a close that has arrived with the request. It is for requests that end nothing. */
export async function rejectIfClosed(connection: ClientConnection): Promise<void> {
  await connection.rejectIfAbandoned()
  if (connection.interruptSignal.aborted) throw new KafkaError('NOT_COORDINATOR', 'the connection is closing')
}

/** Like `confirmClient`, before the transaction ends. */
export async function confirmEnd(
  connection: ClientConnection,
  id: string,
  transaction: Transaction,
): Promise<void> {
  await confirmClient(connection)
  requirePart(partOf(connection, id), transaction, 'COORDINATOR_LOAD_IN_PROGRESS')
}

/**
 * Like `confirmClient`, before offsets join the transaction. They go to the coordinator of their group, whose connection usually has
 * no other part in it, and repeating each request would add the client's backoff to every transaction. So it is enough that the
 * connection has sent the only offsets of the transaction before, and that `noteOffsets` has followed, because a client then repeats nothing.
 */
export async function confirmOffsets(
  connection: ClientConnection,
  id: string,
  transaction: Transaction,
  repeatError: KafkaErrorName,
): Promise<void> {
  await confirmClient(connection)
  const { number, priorNumber } = transaction
  const part = partOf(connection, id)
  if (part.staged === null || part.staged !== (priorNumber ?? part.staged))
    requirePart(part, transaction, repeatError)
  part.responded = number
  part.staged = null
}

/** Call it after `confirmOffsets`, if the response has no error. */
export function noteOffsets(connection: ClientConnection, id: string): void {
  const part = partOf(connection, id)
  part.staged = part.responded
}

function requirePart(part: Part, { number, priorNumber }: Transaction, repeatError: KafkaErrorName): void {
  if (priorNumber === null || part.responded === number) return
  part.responded = number
  throw new KafkaError(repeatError, 'the request may belong to an earlier transaction')
}
