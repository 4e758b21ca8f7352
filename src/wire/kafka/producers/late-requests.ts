/**
 * Keeps a delayed request from ending a later transaction or fencing a later producer. EndTxn does not name its transaction
 * (KAFKA-17754), and a client whose request has stalled repeats it on a new connection and moves on.
 */
import type { ClientConnection } from '../api.ts'
import { KafkaError } from '../errors.ts'

const rememberedIdsMax = 100

/** By transactional ID, the number of the transaction that the connection has taken part in and not ended. */
const unfinished = new WeakMap<ClientConnection, Map<string, number>>()

/** Null means that the transaction has ended. */
export function noteTransaction(connection: ClientConnection, id: string, number: number | null): void {
  const numbers = unfinished.get(connection) ?? new Map<string, number>()
  unfinished.set(connection, numbers)
  numbers.delete(id)
  if (number !== null) numbers.set(id, number)
  if (numbers.size > rememberedIdsMax) numbers.delete(numbers.keys().next().value!)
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

/**
 * Like `confirmClient`, before transaction `number` ends. If the connection has left off in an earlier one, the producer has
 * probably replaced it. A client that does still use it repeats the request, which is then newer than the transaction.
 */
export async function confirmEnd(connection: ClientConnection, id: string, number: number): Promise<void> {
  await confirmClient(connection)
  if ((unfinished.get(connection)?.get(id) ?? number) === number) return
  noteTransaction(connection, id, number)
  throw new KafkaError('COORDINATOR_LOAD_IN_PROGRESS', 'the request may belong to an earlier transaction')
}
