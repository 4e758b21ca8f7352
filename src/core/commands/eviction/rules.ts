/** Which keys a database at its size limit may evict, and which writes it rejects if there are none. */
import type { EvictionPolicy } from '../../../base/api/databases.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { hasExpiryAt, typeBytes, valueOfHeader } from '../../keyspace/rows/rows.ts'
import type { Command } from '../command.ts'

export function isEvictable(policy: EvictionPolicy, name: string, header: Bytes): boolean {
  if (policy === 'noeviction' || (policy === 'volatile-lru' && !hasExpiryAt(header, 0))) return false
  return header[0] !== typeBytes.stream && !name.startsWith('roundhouse:import:') && !isLease(name, header)
}

/** A lock or election of our client (client/locks/lease.ts). Its holder relies on it until it expires. */
function isLease(name: string, header: Bytes): boolean {
  if (!name.startsWith('lock:') && !name.startsWith('election:')) return false
  if (header[0] !== typeBytes.string || !hasExpiryAt(header, 0)) return false
  return /^[0-9a-f]{32} $/.test(toLatin1(valueOfHeader(header).subarray(0, 33)))
}

/** As in Redis, this depends only on the command, so a SET adds data even if it shortens a value. */
export function addsData({ name, redis }: Command): boolean {
  return redis?.flags?.includes('denyoom') ?? name === 'KEY.LOAD'
}
