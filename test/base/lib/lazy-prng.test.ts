import assert from 'node:assert/strict'
import { it } from 'node:test'
import { LazyPrng, Prng, type Random } from '../../../src/base/lib/prng.ts'

it('a lazy generator gives the numbers of an eager one with the same seed', () => {
  const draw = (random: Random) => [random.next(), random.below(1_000), random.bytes(4), random.next()]
  for (const seed of [0, 7, 2 ** 32 + 5]) assert.deepEqual(draw(new LazyPrng(seed)), draw(new Prng(seed)))
})
