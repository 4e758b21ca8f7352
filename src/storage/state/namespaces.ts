/**
 * Groups row keys by their kind: the first character and, in a database other than 0, the two that follow it
 * (keyspace/rows/database-rows.ts). Namespaces are contiguous, and their numbers are in the order of their keys.
 */
import { databasePrefixLength } from '../../core/keyspace/rows/database-rows.ts'
import { endOf, prefixes } from '../../core/keyspace/rows/rows.ts'

const databaseCode = prefixes.database.charCodeAt(0)

export function namespaceOf(key: string): number {
  // A missing character is NaN, which counts as 0.
  const first = key.charCodeAt(0)
  return first === databaseCode ? (first << 16) | (key.charCodeAt(1) << 8) | key.charCodeAt(2) : first << 16
}

/** Returns the smallest key above the namespace, or null for the last namespace. */
export function endOfNamespace(namespace: number): string | null {
  const first = namespace >> 16
  if (first === 0xff) return null
  const prefix = String.fromCharCode(first, (namespace >> 8) & 0xff, namespace & 0xff)
  return endOf(prefix.slice(0, first === databaseCode ? databasePrefixLength + 1 : 1))
}
