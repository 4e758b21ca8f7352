import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import { write } from '../command.ts'

/**
 * Carries a large write as one argument. A million separate ones would block the leader's main thread for a second, so
 * only the thread that runs the write unpacks them (effects/packed-write.ts).
 */
export const packedWrite = write({
  name: 'KEY.PACKED',
  summary: 'Runs a large write whose arguments are packed into one',
  usage: 'key command arguments',
  isInternal: true,
  isRouted: true,
  bundles: 'values',
  mayBeAtomic: false,
  touchesAnyKey: true,
  takes: true,
  run() {
    throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: 'KEY.PACKED inside an entry' })
  },
})

/**
 * Whether a write exceeds what one entry of commands may hold. Every replica would block while it applies such an entry, and
 * it might not fit in a frame. From feature level 5, the leader runs the write and replicates its effects instead.
 */
export function isLargeWrite(
  operations: readonly { readonly command: string; readonly args?: readonly Bytes[] }[],
): boolean {
  if (operations.length > limits.operationsMax) return true
  let count = 0
  let bytes = 0
  for (const { command, args } of operations) {
    if (command === packedWrite.name) return true
    if (args === undefined) continue
    count += args.length
    for (const { length } of args) bytes += length
  }
  // A step of a transaction across shards is one argument, which has a limit of its own.
  return count > limits.argumentsMax || (count > 1 && bytes > limits.argumentBytesMax)
}
