import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { programArguments } from '../../support/program.ts'

/** The names of the threads whose priority has changed. */
function lowered(...flags: string[]): string[] {
  const program = programArguments(join(import.meta.dirname, 'priority-child.ts'))
  return JSON.parse(execFileSync(process.execPath, [...flags, ...program], { encoding: 'utf8' }))
}

describe('lowerHelperPriority', { skip: process.platform !== 'linux' }, () => {
  it('lowers four threads, which are the helpers of V8 where names can tell', () => {
    const names = lowered()
    assert.equal(names.length, 4)
    if (Number.parseInt(process.versions.node, 10) >= 24)
      for (const name of names) assert.match(name, /V8Worker/)
  })

  it('changes nothing if the number of helpers was chosen', () => {
    assert.deepEqual(lowered('--v8-pool-size=1'), [])
  })
})
