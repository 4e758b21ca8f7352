import assert from 'node:assert/strict'
import type { ChildProcess } from 'node:child_process'
import { it } from 'node:test'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { LookupProcess } from '../../../src/base/net/lookup-process.ts'

// The system's resolver expands the first name and rejects the second without a query.
const [short, malformed] = ['127.1', `${'x'.repeat(300)}.invalid`]
const loopback = [{ address: '127.0.0.1', family: 4 }]

it('returns the results and errors of the resolver, and survives the end of its process', async () => {
  const warnings: string[] = []
  const log = { ...silentLogger, warn: (text: string) => void warnings.push(text) }
  const lookups = new LookupProcess(systemClock, log)
  assert.deepEqual(await lookups.lookup(short), loopback)
  await assert.rejects(lookups.lookup(malformed), { code: /^E/ })
  assert.deepEqual(warnings, [])
  const child = Reflect.get(lookups, 'child') as ChildProcess
  child.kill('SIGKILL')
  assert.deepEqual(await lookups.lookup(short), loopback)
  assert.deepEqual(await lookups.lookup(short), loopback)
  assert.equal(warnings.length, 1)
})
