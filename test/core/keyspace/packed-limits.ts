/** Limits under which collections convert all the time (src/core/keyspace/types/forms.ts). */
import { packedLimits } from '../../../src/core/keyspace/limits.ts'

export type PackedLimits = Record<keyof typeof packedLimits, number>

export const usualPackedLimits: PackedLimits = { ...packedLimits }
export const neverPacked: PackedLimits = { elementsMax: 0, bytesMax: 0 }

/** Its length is a prime, so that seeds in any other cycle meet all of them. */
const choices: readonly PackedLimits[] = [
  usualPackedLimits,
  { ...usualPackedLimits, elementsMax: 2 },
  { ...usualPackedLimits, elementsMax: 1 },
  { ...usualPackedLimits, bytesMax: 24 },
  { ...usualPackedLimits, elementsMax: 3 },
  { elementsMax: 4, bytesMax: 48 },
  { ...usualPackedLimits, elementsMax: 8 },
]

export const packedLimitsOf = (seed: number): PackedLimits => choices[seed % choices.length]!

/** They hold for all shards of this process. */
export const setPackedLimits = (limits: PackedLimits): void => void Object.assign(packedLimits, limits)

export function withPackedLimits<Result>(limits: PackedLimits, run: () => Result): Result {
  const before = { ...packedLimits }
  setPackedLimits(limits)
  try {
    return run()
  } finally {
    setPackedLimits(before)
  }
}
