/**
 * ```
 *  deadline in ms since 1970 (6, big-endian) · hash of the coordinator's node ID (4) · random (6)
 * ```
 *
 * Shards depend only on the deadline, and on IDs being unique. IDs also rank attempts by their start (lock-gate.ts).
 */
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { hashOfName } from '../../../base/lib/hashes.ts'
import type { Random } from '../../../base/lib/prng.ts'
import { transactionIdBytes } from '../../../core/keyspace/transactions/rows.ts'

const deadlineBytes = 6
const randomAt = deadlineBytes + 4

export function newTransactionId(deadlineMs: number, nodeId: string, random: Random): string {
  const id = Buffer.alloc(transactionIdBytes)
  id.writeUIntBE(deadlineMs, 0, deadlineBytes)
  id.writeInt32BE(hashOfName(nodeId), deadlineBytes)
  id.set(random.bytes(transactionIdBytes - randomAt), randomAt)
  return toLatin1(id)
}

/** It can be true by chance, which at worst aborts an attempt. */
export function isCoordinatedBy(id: string, nodeId: string): boolean {
  return Buffer.from(id, 'latin1').readInt32BE(deadlineBytes) === hashOfName(nodeId)
}
