import assert from 'node:assert/strict'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { describe, it } from 'node:test'
import { busyShareMeter } from '../../src/server/busy-share.ts'

describe('the busy share of a node', () => {
  it('is that of its main thread if a sandbox hides /proc/stat', t => {
    const { mock } = t.mock.method(fs, 'readFileSync', () => assert.fail('ENOENT'))
    t.mock.method(performance, 'eventLoopUtilization', () => ({ idle: 3, active: 1, utilization: 0.25 }))
    syncBuiltinESMExports()
    try {
      assert.equal(busyShareMeter()(), 0.25)
    } finally {
      mock.restore()
      syncBuiltinESMExports()
    }
  })
})
