/**
 * Shrinks caches, increments and batches, so that a few keys reach the states that take gigabytes in production. Every limit that
 * expose.mjs finds in a loaded module takes part, unless exceptions.ts says why not. Other threads keep the usual values.
 *
 * The name of a limit is `module:constant` or `module:table.field`, such as `storage/scrubber:chunkBytes`.
 */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { exempt, minimums } from './exceptions.ts'

/** Values by the name of their limit. */
export type LimitValues = ReadonlyMap<string, number>

type Holder = Record<string, unknown>

/** The object and the property that hold each limit. */
function exposedLimits(): Map<string, readonly [Holder, string]> {
  const modules = (globalThis as { exposedLimits?: Map<string, Holder> }).exposedLimits
  assert(modules !== undefined, 'limits can be changed only under `npm test` and `npm run sim`')
  const found = new Map<string, readonly [Holder, string]>()
  const visit = (prefix: string, holder: Holder): void => {
    for (const [key, value] of Object.entries(holder))
      if (typeof value === 'number') found.set(prefix + key, [holder, key])
      else if (typeof value === 'object' && value !== null) visit(`${prefix}${key}.`, value as Holder)
  }
  for (const [module, holder] of modules) visit(`${module}:`, holder)
  return found
}

export const currentLimits = (): LimitValues =>
  new Map([...exposedLimits()].map(([name, [holder, key]]) => [name, holder[key] as number]))

/** A pattern may omit leading folders, and has `*` for any text and `(a|b)` for alternatives. */
export const patternOf = (pattern: string): RegExp =>
  new RegExp(`(^|/)${pattern.replaceAll('.', '\\.').replaceAll('*', '.*')}$`)

const exemptPatterns = Object.values(exempt).flat().map(patternOf)
const minimumPatterns = Object.entries(minimums).map(([pattern, min]) => ({
  pattern: patternOf(pattern),
  min,
}))

/** Every limit that may shrink, at its minimum. */
export function smallestLimits(): LimitValues {
  const smallest = new Map<string, number>()
  for (const [name, value] of currentLimits()) {
    const given = minimumPatterns.find(({ pattern }) => pattern.test(name))?.min
    const min = given ?? (exemptPatterns.some(pattern => pattern.test(name)) ? value : 1)
    if (min < value) smallest.set(name, min)
  }
  return smallest
}

/** The share of the limits that a seed shrinks. The length is a prime, so that seeds in any other cycle meet all of them. */
const shares = [0.1, 0, 0.3, 0.1, 1]

/**
 * The limits that a seed shrinks: half of them to their minimum, and the others to a small multiple of it. Each choice depends only
 * on the seed and on the limit's name and file, so another limit or folder changes no other choice.
 */
export function drawLimits(seed: number, share: number = shares[seed % shares.length]!): LimitValues {
  const current = currentLimits()
  const drawn = new Map<string, number>()
  for (const [name, min] of smallestLimits()) {
    const random = createHash('sha1')
      .update(`${seed} ${name.split('/').at(-1)}`)
      .digest()
    if (random[0]! >= 256 * share) continue
    const factors = /bytes/i.test(name) && min <= 1 ? [64, 300, 4_000] : [2, 3, 8]
    const small = Math.max(min, 1) * factors[random[1]! % factors.length]!
    drawn.set(name, random[2]! % 2 === 0 ? min : Math.min(small, current.get(name)!))
  }
  return drawn
}

/** Sets the limits for this thread. The returned function restores all limits, including any that were assigned in the meantime. */
export function setLimits(values: LimitValues): () => void {
  const before = currentLimits()
  assign(values)
  return () => assign(before)
}

function assign(values: LimitValues): void {
  const limits = exposedLimits()
  for (const [name, value] of values) {
    const [holder, key] = limits.get(name) ?? assert.fail(`there is no limit ${name}`)
    if (holder[key] !== value) holder[key] = value
  }
}
