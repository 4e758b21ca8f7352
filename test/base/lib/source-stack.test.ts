import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { pathToFileURL } from 'node:url'
import { sourceStack } from '../../../src/base/lib/source-stack.ts'

describe('a stack trace of the bundle', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-stack-'))
  after(() => rmSync(directory, { recursive: true }))
  const folder = `${pathToFileURL(directory).href}/`
  // Line 2 is from a.ts:1, and from column 11 on from a.ts:21. Line 3 is from b.ts:3.
  const map = { sources: ['../../src/a.ts', '../../src/b.ts'], mappings: ';AAAA,UAoBA;AClBA' }
  writeFileSync(join(directory, 'chunk-A1.js.map'), JSON.stringify(map))

  it('names the source files and lines', () => {
    const frames = ['2:10', '2:11', '3:5'].map(position => `at run (${folder}chunk-A1.js:${position})`)
    assert.equal(
      sourceStack(frames.join('\n'), folder),
      'at run (src/a.ts:1)\nat run (src/a.ts:21)\nat run (src/b.ts:3)',
    )
  })

  it('keeps a position that has no mapping or no map', () => {
    for (const position of ['chunk-A1.js:1:1', 'chunk-A1.js:99:1', 'other.js:2:1'])
      assert.equal(sourceStack(folder + position, folder), folder + position)
  })

  it('reads no map outside the bundle', () => {
    assert.equal(sourceStack(`${folder}chunk-A1.js:2:1`), `${folder}chunk-A1.js:2:1`)
  })
})
