import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { BulkShare, delayTargetMs, shareMin } from '../../../src/base/transfer/bulk-share.ts'

const tickMs = 50

class Node {
  readonly share = new BulkShare()
  private nowMs = 0

  /** Returns the share after `ms` with these delays. */
  run(ms: number, loopMs: () => number, syncMs = 0): number {
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; ) {
      const lateMs = loopMs()
      this.nowMs += tickMs + lateMs
      this.share.sample(this.nowMs, lateMs, syncMs)
    }
    return this.share.value
  }
}

describe('the share for bulk work', () => {
  it('stays full while calls wait less than the target', () => {
    assert.equal(
      new Node().run(60_000, () => 0.9 * delayTargetMs, 0.9 * delayTargetMs),
      1,
    )
  })

  it('falls to its minimum within seconds, and names the queue', () => {
    const [cpu, disk] = [new Node(), new Node()]
    assert.deepEqual([cpu.run(2_000, () => 100, 110), cpu.share.waitsForDisk], [shareMin, false])
    assert.deepEqual([disk.run(2_000, () => 1, 100), disk.share.waitsForDisk], [shareMin, true])
  })

  it('recovers within seconds, however long the overload has lasted', () => {
    const node = new Node()
    node.run(600_000, () => 500)
    assert.equal(
      node.run(3_000, () => 1),
      1,
    )
  })

  it('loses little to one long stall', () => {
    assert.ok(new Node().run(1, () => 30_000) >= 0.75)
  })

  it('settles where the delay that the work causes meets the target', () => {
    const node = new Node()
    const share = node.run(30_000, () => 2 * delayTargetMs * node.share.value)
    assert.ok(Math.abs(share - 0.5) < 0.01, `${share}`)
  })
})
