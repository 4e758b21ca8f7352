import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { touchedTests } from './touched.mjs'

const tests = [
  'test/client/routing.test.ts',
  'test/client/watch/watch.test.ts',
  'test/docs/readme.e2e.test.ts',
  'test/sim/doubling/staged.integration.test.ts',
  'test/wire/http/http.test.ts',
  'test/wire/http/paths.test.ts',
]
const selectedBy = (...changed: string[]): string[] => touchedTests(changed, tests)

describe('a change selects', () => {
  it('the tests of its folder, and not those of the folders below', () => {
    assert.deepEqual(selectedBy('src/client/client.ts'), ['test/client/routing.test.ts'])
  })

  it('the tests of the nearest folder that has any', () => {
    assert.deepEqual(selectedBy('src/wire/http/metrics/names.ts'), tests.slice(4))
    assert.deepEqual(selectedBy('test/wire/http/harness.ts'), tests.slice(4))
  })

  it('the tests of its feature in other layers, and the scenarios of the simulator', () => {
    assert.deepEqual(selectedBy('src/cluster/node/watch/watches.ts'), [tests[1], tests[3]])
  })

  it('the tests of the manual for a page', () => {
    for (const page of ['README.md', 'docs/guides/http.md']) assert.deepEqual(selectedBy(page), [tests[2]])
  })

  it('every test for the dependencies and the shared helpers', () => {
    for (const file of ['package-lock.json', 'test/support/scale.ts'])
      assert.deepEqual(selectedBy(file), tests)
  })

  it('a changed test alone', () => {
    assert.deepEqual(selectedBy('test/wire/http/paths.test.ts'), ['test/wire/http/paths.test.ts'])
  })

  it('nothing for a file that no test reads', () => {
    assert.deepEqual(selectedBy('LICENSE', 'test/wire/http/deleted.test.ts'), [])
  })
})
