import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { programArguments } from '../support/program.ts'

function discardsCode(method: string): boolean {
  const program = programArguments(join(import.meta.dirname, 'collection-child.ts'))
  const flags = ['--trace-deopt', '--no-concurrent-recompilation']
  const child = spawnSync(process.execPath, [...flags, ...program, method], {
    encoding: 'utf8',
    timeout: 60_000,
  })
  assert.deepEqual([child.status, child.stderr], [0, ''])
  return /marking dependent code.*createItem.*weak objects/.test(child.stdout)
}

describe('garbage collection in a real process', () => {
  it('keeps optimized code unless it is forced', () => {
    assert.deepEqual(['collect', 'shrink', 'collectNow'].map(discardsCode), [false, false, true])
  })
})
