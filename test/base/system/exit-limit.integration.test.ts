import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { it } from 'node:test'
import { libc } from '../../../src/base/system/libc.ts'
import { programArguments } from '../../support/program.ts'

it('ends a process that hangs after its exit event', { skip: libc() === null }, () => {
  const program = programArguments(join(import.meta.dirname, 'hung-exit-child.ts'))
  const { status, signal } = spawnSync(process.execPath, program, { timeout: 60_000, killSignal: 'SIGKILL' })
  assert.deepEqual([status, signal], [14, null])
})
