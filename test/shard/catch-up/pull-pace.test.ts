import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { gapMsMax, PullPace, restFactor, wholeChunkBytes } from '../../../src/shard/catch-up/pull-pace.ts'
import { incomingMax } from '../../../src/shard/catch-up/snapshot-receiver.ts'
import { idleMsMax } from '../../../src/shard/catch-up/snapshotter.ts'

const mebibyte = 1024 * 1024

/** Pulls chunks in sequence, each taking `chunkMs`, and records when each was requested. */
class Puller {
  nowMs = 0
  readonly sentMs: number[] = []
  readonly pace: PullPace
  private readonly due: { readonly atMs: number; readonly run: () => void }[] = []

  constructor(bytesPerSecond: number) {
    const after = (ms: number, run: () => void) => {
      this.due.push({ atMs: this.nowMs + ms, run })
      return () => {}
    }
    this.pace = new PullPace({ now: () => this.nowMs, wall: () => 0, after }, bytesPerSecond)
  }

  async pull(chunks: number, chunkMs: number, bytes = mebibyte): Promise<void> {
    for (let i = 0; i < chunks; i++) {
      const turn = this.pace.turn(bytes)
      for (const { atMs, run } of this.due.splice(0)) {
        this.nowMs = atMs
        run()
      }
      await turn
      this.sentMs.push(this.nowMs)
      this.nowMs += chunkMs
      this.pace.note(chunkMs)
    }
  }

  /** The time between the last two requests. */
  get gapMs(): number {
    return this.sentMs.at(-1)! - this.sentMs.at(-2)!
  }
}

describe('the pace of pulls', () => {
  it('matches the setting if chunks take no time', async () => {
    const puller = new Puller(64 * mebibyte)
    await puller.pull(65, 0)
    assert.equal(puller.sentMs.at(-1), 1_000)
  })

  it('pauses for a multiple of the time that a chunk took', async () => {
    const puller = new Puller(1024 * mebibyte)
    await puller.pull(40, 10)
    assert.ok(Math.abs(puller.gapMs - (1 + restFactor) * 10) < 0.1, `${puller.gapMs}`)
  })

  it('is never slower than one chunk per gapMsMax, so that every move finishes', async () => {
    const puller = new Puller(1024 * mebibyte)
    await puller.pull(20, gapMsMax - 1)
    assert.equal(puller.gapMs, gapMsMax)
  })

  it('pauses less after a smaller chunk', async () => {
    const puller = new Puller(1024 * mebibyte)
    await puller.pull(40, 10, wholeChunkBytes / 2)
    assert.ok(Math.abs(puller.gapMs - ((1 + restFactor) * 10) / 2) < 0.1, `${puller.gapMs}`)
  })

  it('returns to full speed a few chunks after they become fast again', async () => {
    const puller = new Puller(64 * mebibyte)
    await puller.pull(20, 200)
    await puller.pull(12, 0)
    assert.equal(puller.gapMs, 1_000 / 64)
  })

  it('gives every queued download its turn before the sender gives up, at any bandwidth', async () => {
    for (const bytesPerSecond of [4 * 1024, 64 * 1024, mebibyte, 64 * mebibyte]) {
      const puller = new Puller(bytesPerSecond)
      await puller.pull(incomingMax + 1, 0, Math.min(wholeChunkBytes, puller.pace.chunkBytesMax))
      assert.ok(puller.nowMs < idleMsMax, `${puller.nowMs} ms at ${bytesPerSecond} bytes per second`)
    }
  })

  it('applies to all pulls together', async () => {
    const puller = new Puller(mebibyte)
    await Promise.all([puller.pull(2, 0), puller.pull(2, 0)])
    assert.equal(puller.sentMs.length, 4)
    assert.equal(puller.nowMs, 3_000)
  })
})
