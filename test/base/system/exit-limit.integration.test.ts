import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { it } from 'node:test'
import { libc } from '../../../src/base/system/libc.ts'
import { temporaryDirectory } from '../../support/cluster-node.ts'
import { programArguments } from '../../support/program.ts'

it('ends a process that hangs after its exit event', { skip: libc() === null }, () => {
  const program = programArguments(join(import.meta.dirname, 'hung-exit-child.ts'))
  const { status, signal } = spawnSync(process.execPath, program, { timeout: 60_000, killSignal: 'SIGKILL' })
  assert.deepEqual([status, signal], [14, null])
})

it('exits without waiting for a DNS lookup', { skip: libc() === null }, () => {
  const fifo = join(temporaryDirectory(), 'fifo')
  execFileSync('mkfifo', [fifo])
  const program = programArguments(join(import.meta.dirname, 'slow-lookup-child.ts'))
  const env = { ...process.env, UV_THREADPOOL_SIZE: '1' }
  const { status, stdout } = spawnSync(process.execPath, [...program, fifo], {
    env,
    timeout: 60_000,
    killSignal: 'SIGKILL',
  })
  assert.deepEqual([status, String(stdout)], [7, 'listeners ran\n'])
})
