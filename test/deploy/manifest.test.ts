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

  // The AWS SDK drops versions of Node.js in minor releases, and its packages depend on each other by ranges. As direct
  // dependencies, the tested versions are installed first, and then satisfy those ranges.
  it('pins every package of the AWS SDK to its locked version', () => {
    const isOfSdk = (name: string) => /^@(aws|aws-\w+|smithy)\//.test(name)
    const locked = Object.entries<{ version: string }>(read('package-lock.json').packages)
      .map(([path, { version }]) => [path.replace(/^.*node_modules\//, ''), version] as const)
      .filter(([name]) => isOfSdk(name))
    const pinned = Object.entries(manifest.dependencies).filter(([name]) => isOfSdk(name))
    assert.deepEqual(pinned.sort(), locked.sort())
  })
})
