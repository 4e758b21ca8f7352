/** test/wire/resp/repeated-options.e2e.test.ts compares every command with Redis. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { featureLevels } from '../../../../src/base/feature-levels.ts'
import { fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { withoutRedundantOptions } from '../../../../src/core/commands/redis/redundant-options.ts'
import { ScriptedNode } from '../scripts/harness.ts'

function reduced(line: string): string {
  const [name, ...words] = line.split(' ')
  return [name, ...withoutRedundantOptions(name!, words.map(fromLatin1)).map(arg => toLatin1(arg))].join(' ')
}

describe('redundant options', () => {
  it('leave their last copy, and a key or value is never taken for one', () => {
    assert.equal(reduced('SET NX NX ex 1 NX EX 2 nx'), 'SET NX NX EX 2 nx')
    assert.equal(reduced('SINTERCARD 2 LIMIT LIMIT LIMIT 1 LIMIT 2'), 'SINTERCARD 2 LIMIT LIMIT LIMIT 2')
    assert.equal(
      reduced('GEOSEARCH k FROMMEMBER a ASC DESC ASC FROMMEMBER ASC'),
      'GEOSEARCH k DESC ASC FROMMEMBER ASC',
    )
    for (const line of [
      'SET k v GET IFEQ GET',
      'SET k v IFEQ a IFEQ b',
      'SET k v EX 1 EX',
      'ZINTERCARD -3 LIMIT 1 LIMIT 1',
    ])
      assert.equal(reduced(line), line)
  })

  it('include a LIMIT without a count on a range of ranks', () => {
    assert.equal(reduced('ZRANGE k 0 -1 rev limit 2 -1 WITHSCORES'), 'ZRANGE k 0 -1 rev WITHSCORES')
    assert.equal(reduced('ZRANGESTORE d k 0 5 LIMIT 0 1 LIMIT 0 -1'), 'ZRANGESTORE d k 0 5')
    for (const options of [
      'LIMIT 1 -1 BYSCORE',
      'LIMIT 0 -2',
      'LIMIT x -1',
      'LIMIT 0 -1 LIMIT 0 1',
      'REV LIMIT -1',
    ])
      assert.equal(reduced(`ZRANGE k 0 5 ${options}`), `ZRANGE k 0 5 ${options}`)
  })

  it('are removed from any call without a change to its order or its end', () => {
    const names = fc.constantFrom('SET', 'GETEX', 'SINTERCARD', 'GEOSEARCH')
    const words = fc.array(fc.constantFrom('EX', 'NX', 'LIMIT', 'BYBOX', 'ASC', '1', '-1', '1e99', ''))
    const property = fc.property(names, words, (name, given) => {
      const line = reduced([name, ...given].join(' '))
      const rest: string[] = [name, ...given]
      for (const word of line.split(' ')) {
        assert.ok(rest.includes(word), line)
        rest.splice(0, rest.indexOf(word) + 1)
      }
      assert.equal(line.split(' ').at(-1), given.at(-1) ?? name)
      assert.equal(reduced(line), line)
    })
    fc.assert(property, { seed: 1, numRuns: 5_000 })
  })

  it('are accepted from a script once the feature level allows it', async () => {
    const setAt = (level: number) =>
      Object.assign(new ScriptedNode(), { level }).eval(`return redis.pcall('SET', KEYS[1], 1, 'NX', 'NX')`, [
        'k',
      ])
    assert.match(String(await setAt(featureLevels.repeatedOptions - 1)), /syntax error/)
    assert.equal(await setAt(featureLevels.repeatedOptions), 'OK')
  })
})
