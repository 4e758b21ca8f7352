/** The steps (lua/budget.ts) that a script pays for the work of its commands. */

import type { Bytes } from '../../../base/lib/bytes.ts'
import type { RowMeter } from '../../keyspace/rows/overlay.ts'
import { costs } from '../../lua/budget.ts'
import type { Meter } from './redis-library.ts'

/**
 * The number of rows that a command touches decides where a script runs out of its budget, so it is part of the feature
 * level. A written byte stays in memory until the entry ends.
 */
const rowCosts = { read: 150, range: 1_000, write: 400, writtenByte: 2, scanned: 4 } as const

export function rowMeterOf(meter: Meter, stepsPerByte: number): RowMeter {
  return {
    read: bytes =>
      meter.spend(rowCosts.read + stepsPerByte * bytes + Math.floor(bytes / costs.copiedBytesPerStep)),
    write: bytes => meter.spend(rowCosts.write + rowCosts.writtenByte * bytes),
    scan: rows => meter.spend(rowCosts.range + rowCosts.scanned * rows),
  }
}

/** The work of a command that is not in proportion to the rows that it touches. */
export interface Computation {
  /** Charged before the command runs. */
  readonly steps: number
  /** Charged for each byte that it reads. */
  readonly stepsPerByte: number
}

const none: Computation = { steps: 0, stepsPerByte: 0 }

export function computationOf(
  name: string,
  args: readonly Bytes[],
  lengthOf: (key: Bytes) => number,
): Computation {
  switch (name) {
    case 'LCS':
      return { steps: 2 * lengthOf(args[0]!) * lengthOf(args[1]!), stepsPerByte: 1 }
    case 'PFADD':
      return { steps: 10_000 + args.reduce((sum, { length }) => sum + 500 + 20 * length, 0), stepsPerByte: 1 }
    case 'PFCOUNT':
    case 'PFMERGE':
      return { steps: 30_000 * args.length, stepsPerByte: 1 }
    case 'BITCOUNT':
    case 'BITPOS':
    case 'BITOP':
      return { steps: 0, stepsPerByte: 1 }
    case 'INCRBYFLOAT':
    case 'HINCRBYFLOAT':
      return { steps: 15_000 + 200 * args.at(-1)!.length, stepsPerByte: 20 }
    // Matching a name takes at most its length times that of the pattern.
    case 'KEYS':
    case 'SCAN':
    case 'HSCAN':
    case 'SSCAN':
    case 'ZSCAN':
      return { steps: 0, stepsPerByte: args.reduce((max, { length }) => Math.max(max, length >> 4), 1) }
    default:
      return none
  }
}
