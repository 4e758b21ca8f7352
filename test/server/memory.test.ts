import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { setEngineMemory } from '../../src/core/commands/scripts/engine.ts'
import { limits } from '../../src/core/keyspace/limits.ts'
import { MemoryGovernor, type ProcessMemory } from '../../src/server/memory-governor.ts'
import { memoryBytesMin, memoryLimitOf, planMemory } from '../../src/server/memory-plan.ts'
import { grpcLimits } from '../../src/wire/grpc/limits.ts'
import { frameLimits } from '../../src/wire/peer/frames.ts'
import { linkLimits } from '../../src/wire/peer/link.ts'
import { connectionLimits } from '../../src/wire/shared/options.ts'
import { ScriptedNode } from '../core/commands/scripts/harness.ts'
import { ManualClock } from '../support/manual-clock.ts'

const mebibyte = 1024 * 1024
const none = Number.POSITIVE_INFINITY

describe('the memory limit', () => {
  it('is the setting, else the limit of the container, else none', () => {
    const machine = 8_192 * mebibyte
    assert.equal(memoryLimitOf(300 * mebibyte, 512 * mebibyte, machine), 300 * mebibyte)
    assert.equal(memoryLimitOf(0, 512 * mebibyte, machine), 512 * mebibyte)
    assert.equal(memoryLimitOf(0, 64 * mebibyte, machine), memoryBytesMin)
    for (const reported of [undefined, 0, 2 ** 64]) assert.equal(memoryLimitOf(0, reported, machine), none)
  })

  it('leaves space for the largest request at its minimum', () => {
    const plan = planMemory(memoryBytesMin)
    assert.ok(plan.linkBytes >= frameLimits.messageBytesMax + linkLimits.controlReserveBytes)
    assert.ok(plan.connectionBytes > grpcLimits.messageBytesMax + connectionLimits.unreadBytesMax)
    assert.ok(Math.min(plan.callsBytes, plan.uncommittedBytes) > 2 * limits.callBytesMax)
  })

  it('keeps the default sizes if there is none', () => {
    const { connectionBytes, allConnectionsBytes, linkBytes, memtablesBytes } = planMemory(none)
    assert.deepEqual(
      [connectionBytes, allConnectionsBytes, linkBytes, memtablesBytes],
      [connectionLimits.connectionBytesMax, connectionLimits.allBytesMax, linkLimits.queuedBytesMax, none],
    )
  })
})

/** All sizes are in MiB. */
class FakeMemory implements ProcessMemory {
  live = 50
  garbage = 0
  young = 2
  isBusy = true
  mayGrow = true
  youngObjects = 0
  shrinks = 0
  holdsFreedPages = false
  /** The collections that discard optimized code. */
  forced = 0
  private readonly clock: ManualClock
  private cpu = 0

  constructor(clock: ManualClock) {
    this.clock = clock
  }

  privateBytes = () => (this.live + this.garbage) * mebibyte
  youngGenerationBytes = () => this.young * mebibyte
  youngObjectBytes = () => this.youngObjects * mebibyte

  collectYoung(): void {
    this.youngObjects = 0
  }

  cpuMs(): number {
    if (this.isBusy) this.cpu = this.clock.now()
    return this.cpu
  }

  allowYoungGenerationGrowth(isAllowed: boolean): void {
    this.mayGrow = isAllowed
  }

  collectNow(): void {
    this.forced++
    this.free()
  }

  async collect(): Promise<void> {
    this.free()
  }

  async shrink(): Promise<void> {
    this.shrinks++
    this.free()
  }

  purge(): void {
    this.forced++
    this.garbage = 0
  }

  private free(): void {
    if (!this.holdsFreedPages) this.garbage = 0
  }
}

describe('the memory governor', () => {
  const start = (limitBytes: number) => {
    const clock = new ManualClock()
    const memory = new FakeMemory(clock)
    const warnings: string[] = []
    const log = { ...silentLogger, warn: (message: string) => void warnings.push(message) }
    return {
      clock,
      memory,
      warnings,
      governor: new MemoryGovernor(planMemory(limitBytes), memory, clock, log),
    }
  }

  it('stops the young generation at its share of the limit', async () => {
    const { clock, memory } = start(256 * mebibyte)
    for (const [young, mayGrow] of [
      [16, true],
      [32, false],
      [4, true],
    ] as const) {
      memory.young = young
      await clock.pass(50)
      assert.equal(memory.mayGrow, mayGrow)
    }
  })

  it('collects the young generation early during long work, and only then', async () => {
    const { clock, memory, governor } = start(Number.POSITIVE_INFINITY)
    for (const [objects, isLongWork, left] of [
      [40, false, 40],
      [8, true, 8],
      [16, true, 0],
    ] as const) {
      memory.youngObjects = objects
      await clock.pass(10_000)
      if (isLongWork) governor.noteLongWork()
      assert.equal(memory.youngObjects, left)
    }
  })

  it('collects garbage near the limit without slowing clients down', async () => {
    const { clock, memory, governor } = start(256 * mebibyte)
    memory.garbage = 100
    await clock.pass(50)
    assert.equal(memory.garbage, 100)
    // A collection is forced only if clients would otherwise be slowed down.
    for (const [garbage, forced] of [
      [140, 0],
      [180, 1],
    ] as const) {
      memory.garbage = garbage
      await clock.pass(50)
      assert.deepEqual([memory.garbage, memory.forced, governor.isUnderPressure], [0, forced, false])
    }
  })

  it('slows clients down instead of blocking while a large limit has space left', async () => {
    const { clock, memory } = start(1024 * mebibyte)
    for (const [garbage, forced] of [
      [850, 0],
      [850, 0],
      [900, 1],
    ] as const) {
      memory.garbage = garbage
      await clock.pass(50)
      assert.deepEqual([memory.garbage, memory.forced], [0, forced])
    }
  })

  it('does not block directly after a stall, but does after the second in a row', async () => {
    const { clock, memory } = start(256 * mebibyte)
    memory.garbage = 180
    for (const forced of [0, 1]) {
      clock.stall(500)
      await clock.pass(0)
      assert.equal(memory.forced, forced)
    }
  })

  it('collects the memory of large scripts before the next one runs', async t => {
    const { memory, governor } = start(256 * mebibyte)
    setEngineMemory({ programCacheBytes: mebibyte, onGarbage: bytes => governor.noteScriptGarbage(bytes) })
    t.after(() => setEngineMemory({ programCacheBytes: 16 * mebibyte, onGarbage: () => {} }))
    const node = new ScriptedNode()
    for (const [doublings, garbageLeft] of [
      [20, 1],
      [23, 0],
    ] as const) {
      memory.garbage = 1
      await node.eval(`local s = 'x' for i = 1, ${doublings} do s = s .. s end`)
      await node.eval('return 1')
      assert.equal(memory.garbage, garbageLeft)
    }
  })

  it('reports pressure while live data stays near the limit, and warns once', async () => {
    const { clock, memory, governor, warnings } = start(256 * mebibyte)
    memory.live = 220
    await clock.pass(1_000)
    assert.deepEqual([governor.isUnderPressure, warnings.length], [true, 1])
    memory.live = 100
    await clock.pass(50)
    assert.equal(governor.isUnderPressure, false)
  })

  it('returns the memory of a burst once the node is idle, and then rarely tries again', async () => {
    const { clock, memory } = start(none)
    memory.live = 150
    memory.garbage = 300
    await clock.pass(60_000)
    assert.equal(memory.garbage, 300)
    memory.isBusy = false
    await clock.pass(10_000)
    assert.equal(memory.garbage, 0)
    await clock.pass(3_600_000)
    assert.ok(memory.shrinks < 10)
    assert.equal(memory.forced, 0)
  })

  it('purges the pages that V8 holds once after a long pause, but not after a short one', async () => {
    const { clock, memory } = start(none)
    Object.assign(memory, { holdsFreedPages: true, live: 150, garbage: 300 })
    for (const isBusy of [true, false, true, false]) {
      memory.isBusy = isBusy
      await clock.pass(90_000)
    }
    assert.equal(memory.forced, 0)
    await clock.pass(3_600_000)
    assert.deepEqual([memory.garbage, memory.forced], [0, 1])
  })

  it('purges the pages that V8 holds if they keep the node near its limit', async () => {
    const { clock, memory } = start(256 * mebibyte)
    Object.assign(memory, { holdsFreedPages: true, garbage: 140 })
    await clock.pass(40_000)
    assert.deepEqual([memory.garbage, memory.forced], [0, 1])
  })
})
