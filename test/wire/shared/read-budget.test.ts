import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { RoundhouseError } from '../../../src/base/errors.ts'
import { ReadBudget, ReservedReads, readBudgetLimits } from '../../../src/wire/shared/read-budget.ts'
import { ManualClock } from '../../support/manual-clock.ts'

const mebibyte = 1024 * 1024
const limits = { connectionBytesMax: 64 * mebibyte, allBytesMax: 85 * mebibyte, stalledMsMax: 10_000 }

function setUp() {
  const all = { bytes: 0, clock: new ManualClock(), limits }
  const budget = new ReadBudget(all)
  const pass = async (ms: number) => {
    for (let left = ms; left > 0; left -= readBudgetLimits.reviewMs) {
      await nextTurn()
      await all.clock.pass(readBudgetLimits.reviewMs)
    }
    await nextTurn()
  }
  const connect = () => {
    const reader = { bytes: 0, reserved: new ReservedReads(), socket: { bytesWritten: 0 } }
    const gone = new AbortController()
    const sizes: number[] = []
    const errors: string[] = []
    const charge = (bytes: number) => {
      reader.bytes += bytes
      all.bytes += bytes
      budget.noteFreed()
    }
    /** Starts reads whose responses stay unsent. */
    const read = (count: number, bytesOf = async (bytesMax: number) => bytesMax) => {
      for (let i = 0; i < count; i++)
        budget.read(reader, mebibyte / 2, gone.signal, bytesOf).then(
          bytes => {
            sizes.push(bytes)
            charge(bytes)
          },
          (error: RoundhouseError) => errors.push(error.code),
        )
    }
    return { reader, gone, sizes, errors, charge, read }
  }
  return { all, pass, connect }
}

const largeRecord = async () => mebibyte

describe('the reads of consumers', () => {
  it('shrink, so that all calls of a connection get a response even if none is read', async () => {
    const { pass, connect } = setUp()
    const { read, sizes, reader } = connect()
    read(1_000)
    await pass(20_000)
    assert.deepEqual(
      [sizes.length, sizes[0], sizes.at(-1)],
      [1_000, mebibyte / 2, readBudgetLimits.readBytesMin],
    )
    assert.ok(reader.bytes < limits.connectionBytesMax / 2)
  })

  it('wait for a slow client, and fail once it takes nothing', async () => {
    const { pass, connect } = setUp()
    const { read, sizes, errors, reader, charge } = connect()
    read(100, largeRecord)
    for (let i = 0; i < 3; i++) {
      await pass(limits.stalledMsMax / 2)
      reader.socket.bytesWritten += 100_000
    }
    assert.deepEqual([sizes.length, errors], [41, []])
    charge(-5 * mebibyte)
    await pass(2 * limits.stalledMsMax)
    assert.deepEqual([sizes.length, errors], [46, Array(54).fill('OVERLOADED')])
  })

  it('pass those of a full connection, which end with their calls', async () => {
    const { pass, connect } = setUp()
    const [full, other] = [connect(), connect()]
    full.read(50, largeRecord)
    await pass(2_000)
    other.read(1)
    await pass(0)
    assert.equal(other.sizes.length, 1)
    full.gone.abort()
    await pass(500)
    assert.equal(full.errors.length, 9)
  })

  it('wait while the node is full, but not for clients that do not read', async () => {
    const { pass, connect } = setUp()
    for (let i = 0; i < 60; i++) connect().charge(mebibyte)
    const { read, sizes } = connect()
    read(5)
    await pass(readBudgetLimits.stuckMsMax / 2)
    assert.equal(sizes.length, 0)
    await pass(readBudgetLimits.stuckMsMax)
    assert.equal(sizes.length, 5)
  })

  it('do not wait for a shard that has no leader', async () => {
    const { pass, connect } = setUp()
    const { read, sizes } = connect()
    read(40, () => new Promise(() => {}))
    read(1)
    await pass(readBudgetLimits.reservedMsMax + 500)
    assert.equal(sizes.length, 1)
  })
})
