import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Fingerprints } from '../../../../src/backup/import/follow/fingerprints.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'

it('fingerprints act like a set of their names while it grows and shrinks', () => {
  const [random, names, fingerprints] = [new Prng(1), new Set<string>(), new Fingerprints()]
  for (let step = 0; step < 100_000; step++) {
    const name = `key:${random.below(9_000)}`
    assert.equal(fingerprints.has(Buffer.from(name)), names.has(name))
    const method = random.below(100_000) < step ? 'delete' : 'add'
    names[method](name)
    fingerprints[method](Buffer.from(name))
    assert.equal(fingerprints.size, names.size)
  }
})
