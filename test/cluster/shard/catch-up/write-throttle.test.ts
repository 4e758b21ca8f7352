import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  allowedBytesPerSecond,
  limitBytesOf,
  needsHurry,
  needsThrottle,
  WriteThrottle,
} from '../../../../src/cluster/shard/catch-up/write-throttle.ts'

const budgetBytes = 256_000
const pressureOf = (protectedBytes: number, freeBytes = Number.POSITIVE_INFINITY, shards = 1) => ({
  protectedBytes,
  budgetBytes,
  limitBytes: limitBytesOf(protectedBytes, budgetBytes, freeBytes),
  shards,
})
const downloading = { state: 'snapshot', bytesPerSecond: 5_000, secondsLeft: 20 }

describe('protected entries', () => {
  it('hurry a snapshot from half of the budget, and slow the writers from the whole', () => {
    const measures = (bytes: number) => [needsHurry(pressureOf(bytes)), needsThrottle(pressureOf(bytes))]
    assert.deepEqual(measures(100_000), [false, false])
    assert.deepEqual(measures(200_000), [true, false])
    assert.deepEqual(measures(300_000), [true, true])
  })

  it('do both sooner if the disk would run out', () => {
    const pressure = pressureOf(50_000, 60_000)
    assert.deepEqual([needsHurry(pressure), needsThrottle(pressure)], [true, true])
  })
})

describe('the write rate of a slowed shard', () => {
  it('spreads its share of the remaining room over the rest of the download', () => {
    assert.equal(allowedBytesPerSecond(pressureOf(312_000), 312_000, downloading), 10_000)
    assert.equal(allowedBytesPerSecond(pressureOf(312_000, 1e9, 2), 156_000, downloading), 5_000)
  })

  it('is half of the rate at which the follower receives the log', () => {
    assert.equal(allowedBytesPerSecond(pressureOf(600_000), 600_000, { ...downloading, state: 'log' }), 2_500)
  })

  it('never reaches zero', () => {
    assert.equal(allowedBytesPerSecond(pressureOf(900_000), 900_000, downloading), 1_000)
  })
})

describe('a write throttle', () => {
  /** Proposes writes of one size for 10 s, whenever the throttle admits one. */
  const admitted = (writeBytes: number) => {
    const node = { bytesLeft: 1e9 }
    const throttle = new WriteThrottle(node, 0)
    throttle.bytesPerSecond = 1_000
    for (let nowMs = 0; nowMs <= 10_000; nowMs += 50) {
      throttle.refill(nowMs)
      while (throttle.bytesLeft > 0) throttle.bytesLeft -= writeBytes
    }
    return 1e9 - node.bytesLeft
  }

  it('admits its rate, and charges the node’s budget too', () => {
    assert.equal(admitted(10), 10_000)
    assert.equal(admitted(500), 10_000)
  })

  it('admits a write per second, however large', () => {
    assert.equal(admitted(1_000_000), 10_000_000)
  })
})
