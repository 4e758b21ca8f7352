import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { sleep } from '../../../../src/base/lib/clock.ts'
import { gapMsMax, PullPace, wholeChunkBytes } from '../../../../src/cluster/shard/catch-up/pull-pace.ts'
import { incomingMax } from '../../../../src/cluster/shard/catch-up/snapshot-receiver.ts'
import { idleMsMax } from '../../../../src/cluster/shard/catch-up/snapshotter.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

const mebibyte = 1024 * 1024

/** Downloads over one link, which carries a chunk in `carryMs` and adds `tripMs` to each. */
class Link {
  readonly clock = new ManualClock()
  readonly pace: PullPace
  carryMs = 0
  tripMs = 0
  share: number | null = 1
  bytes = wholeChunkBytes
  /** The most that the link had to carry at once. */
  queueMsMax = 0
  private arrived = 0
  private busyUntilMs = 0

  constructor(fields: Partial<Pick<Link, 'carryMs' | 'tripMs' | 'share' | 'bytes'>>, bytesPerSecond = 1e12) {
    Object.assign(this, fields)
    this.pace = new PullPace(this.clock, bytesPerSecond)
    for (let i = 0; i < 12; i++) void this.download()
  }

  /** The chunks that arrive in the next `ms`. */
  async chunksIn(ms: number): Promise<number> {
    this.arrived = this.queueMsMax = 0
    await this.clock.pass(ms)
    return this.arrived
  }

  private async download(): Promise<never> {
    for (; ; this.arrived++)
      await this.pace.pull(this.bytes, this.share === null ? null : () => this.share!, () => {
        const nowMs = this.clock.now()
        this.busyUntilMs = Math.max(nowMs, this.busyUntilMs) + this.carryMs
        this.queueMsMax = Math.max(this.queueMsMax, this.busyUntilMs - nowMs)
        return sleep(this.clock, this.busyUntilMs - nowMs + this.tripMs)
      })
  }
}

const assertNear = (count: number, wanted: number) =>
  assert.ok(Math.abs(count / wanted - 1) <= 0.05, `${count} instead of ${wanted}`)

describe('the pace of pulls', () => {
  it('keeps all downloads together within the bandwidth, whether or not they yield', async () => {
    for (const share of [null, 1]) assertNear(await new Link({ share }, 64 * mebibyte).chunksIn(1_000), 128)
  })

  it('fills a link of 100 Mbit/s, and queues at most two chunks on it', async () => {
    const link = new Link({ carryMs: 42, tripMs: 2 })
    assertNear(await link.chunksIn(10_000), 10_000 / 42)
    assert.ok(link.queueMsMax <= 2 * 42, `${link.queueMsMax}`)
  })

  it('has several chunks in flight on a fast link with long round trips', async () => {
    const link = new Link({ carryMs: 1, tripMs: 20 })
    await link.chunksIn(1_000)
    assert.ok((await link.chunksIn(1_000)) > (5 * 1_000) / 21)
  })

  it('uses the link for its share of the time, and follows a change at once', async () => {
    const link = new Link({ carryMs: 10 })
    for (const share of [0.25, 0.5, 1]) {
      link.share = share
      await link.chunksIn(200)
      assertNear(await link.chunksIn(2_000), 200 * share)
    }
  })

  it('never rests beyond one chunk per gapMsMax, so that every move finishes', async () => {
    assertNear(await new Link({ carryMs: 100, share: 0.25 }).chunksIn(10_000), 10_000 / gapMsMax)
  })

  it('does not make small chunks wait for each other', async () => {
    assertNear(await new Link({ tripMs: 10, share: 0.25, bytes: 100 }).chunksIn(500), 12 * 50)
  })

  it('gives every download its turn before the sender gives up, at any bandwidth and if chunks hang', async () => {
    for (const bytesPerSecond of [4 * 1024, 64 * 1024, mebibyte, 64 * mebibyte]) {
      const clock = new ManualClock()
      const pace = new PullPace(clock, bytesPerSecond)
      let requested = 0
      for (let i = 0; i <= incomingMax; i++)
        void pace.pull(
          Math.min(wholeChunkBytes, pace.chunkBytesMax),
          () => 0.25,
          () => new Promise(() => requested++),
        )
      await clock.pass(idleMsMax - 1)
      assert.equal(requested, incomingMax + 1, `at ${bytesPerSecond} bytes per second`)
    }
  })

  it('frees the window when a chunk fails', async () => {
    const pace = new PullPace(new ManualClock(), Number.POSITIVE_INFINITY)
    for (let i = 0; i < 3; i++)
      await assert.rejects(
        pace.pull(
          wholeChunkBytes,
          () => 0.25,
          () => Promise.reject(new Error('lost')),
        ),
        /lost/,
      )
  })
})
