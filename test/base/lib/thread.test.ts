import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Worker } from 'node:worker_threads'
import { awaitExit } from '../../../src/base/lib/thread.ts'

const hourMs = 3_600_000

it('the wait for a thread ends at its limit or at the exit, whichever is first', async () => {
  const gate = new Int32Array(new SharedArrayBuffer(4))
  const source = "Atomics.wait(require('node:worker_threads').workerData, 0, 0)"
  const worker = new Worker(source, { eval: true, execArgv: [], workerData: gate })
  await awaitExit(worker, 1)
  assert.ok(worker.threadId > 0)
  Atomics.store(gate, 0, 1)
  Atomics.notify(gate, 0)
  await awaitExit(worker, hourMs)
  assert.equal(worker.threadId, -1)
  await awaitExit(worker, hourMs)
})
