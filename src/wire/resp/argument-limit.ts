/**
 * Each argument of a running command takes space in V8's heap, and a full heap aborts the process. Node.js sets the heap's limit at
 * startup, in a container to half of the memory. That limit, and not `--memory`, therefore decides how many arguments fit. The other
 * protocols accept too few arguments for this to matter.
 */
import { getHeapStatistics } from 'node:v8'
import { LimitError } from '../../base/errors.ts'
import { tooMany } from '../../core/commands/table.ts'
import { commandLimits } from '../../core/keyspace/limits.ts'

const mebibyte = 2 ** 20
/** V8's limit includes the young generation, which is three times the 64 MiB of main.ts, or less without that flag. */
const youngBytesMax = 192 * mebibyte
/** What an idle node takes, and the survivors of a minor collection. */
const reservedBytes = 64 * mebibyte
/**
 * The peak memory per argument of an MGET across shards, which needs the most. Each command of a transaction counts as one more argument.
 */
const bytesPerArgument = 440

export function fittingArguments(heapLimitBytes: number): number {
  const oldBytes = Math.max(heapLimitBytes - youngBytesMax, 0.4 * heapLimitBytes)
  return Math.floor((oldBytes - reservedBytes) / bytesPerArgument)
}

export const heapLimits = { argumentsMax: fittingArguments(getHeapStatistics().heap_size_limit) }

/** Returns the error for a command or transaction with this many arguments, or null. `commands` is the length of a transaction. */
export function excessOf(count: number, commands = 0): Error | null {
  if (count > commandLimits.argumentsMax) return tooMany('arguments', count, commandLimits.argumentsMax)
  const max = heapLimits.argumentsMax - commands
  if (count <= max) return null
  return new LimitError('INVALID_ARGUMENT', {
    what: `number of arguments ${count}`,
    accepted: `at most ${max}, which fit in this node's heap; split the work, or give the node more memory`,
  })
}
