import { limits } from '../../keyspace/limits.ts'
import type { Bytes } from '../../lib/bytes.ts'

/**
 * Whether a write exceeds what one entry of commands may hold. Every replica would block while it applies such an entry, and
 * it might not fit in a frame. From feature level 5, the leader runs the write and replicates its effects instead.
 */
export function isLargeWrite(operations: readonly { readonly args?: readonly Bytes[] }[]): boolean {
  if (operations.length > limits.operationsMax) return true
  let count = 0
  let bytes = 0
  for (const { args } of operations) {
    if (args === undefined) continue
    count += args.length
    for (const { length } of args) bytes += length
  }
  // A step of a transaction across shards is one argument, which has a limit of its own.
  return count > limits.argumentsMax || (count > 1 && bytes > limits.argumentBytesMax)
}
