import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, it } from 'node:test'
import { programVersion } from '../../src/base/lib/version.ts'

const read = (name: string) => JSON.parse(readFileSync(new URL(`../../${name}`, import.meta.url), 'utf8'))

describe('package.json', () => {
  const manifest: { version: string; dependencies: Record<string, string> } = read('package.json')

  it('has the version that the program reports', () => {
    assert.equal(manifest.version, programVersion)
  })
})
