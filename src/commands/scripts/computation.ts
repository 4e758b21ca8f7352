/** The steps that a script pays for commands whose work is not in proportion to the rows that they touch. */
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { Bytes } from '../../lib/bytes.ts'

export interface Computation {
  /** Charged before the command runs. */
  readonly steps: number
  /** Charged for each byte that it reads. */
  readonly stepsPerByte: number
}

const none: Computation = { steps: 0, stepsPerByte: 0 }

export function computationOf(name: string, args: readonly Bytes[], keyspace: Keyspace): Computation {
  switch (name) {
    case 'LCS': {
      const lengthOf = (key: Bytes) => keyspace.getIfString(key)?.length ?? 0
      return { steps: 2 * lengthOf(args[0]!) * lengthOf(args[1]!), stepsPerByte: 1 }
    }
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
      return { steps: 0, stepsPerByte: args.reduce((most, { length }) => Math.max(most, length >> 4), 1) }
    default:
      return none
  }
}
