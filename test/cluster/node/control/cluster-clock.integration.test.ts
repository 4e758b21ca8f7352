import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { ClusterClock } from '../../../../src/cluster/node/control/cluster-clock.ts'
import type { ClockMemory } from '../../../../src/cluster/node/control/ports.ts'

const minuteMs = 60_000
const hourMs = 60 * minuteMs
const dayMs = 24 * hourMs
const yearMs = 365 * dayMs
const startMs = 1_700_000_000_000
const three = ['node1', 'node2', 'node3']

interface Machine {
  readonly node: string
  clock: ClusterClock
  /** The error of the node's wall clock. */
  offMs: number
  isUp: boolean
}

/** Nodes that exchange heartbeats every second. The true time is `startMs + passed`. */
class Machines {
  passedMs = 0
  /** The latest timestamp in the log that all nodes share. */
  stampedMs = 0
  /** For the nodes that start from now on. */
  jumpMsMax: number | undefined
  readonly errors: string[] = []
  readonly all: Machine[]

  constructor(offsMs: readonly number[]) {
    this.all = offsMs.map((offMs, i) => {
      const node = `node${i + 1}`
      return { node, offMs, isUp: true, clock: this.started(node) }
    })
    this.pass(0)
  }

  get trueMs(): number {
    return startMs + this.passedMs
  }

  /** How far the node's cluster time is ahead, or NaN if it has none. */
  aheadMs(i = 0): number {
    return this.all[i]!.clock.nowMs(this.all.map(({ node }) => node)) - this.trueMs
  }

  private started(node: string, memory?: ClockMemory): ClusterClock {
    const wall = () => this.trueMs + this.all.find(each => each.node === node)!.offMs
    const clock = { now: () => this.passedMs, wall, after: () => () => {} }
    const log = { ...silentLogger, error: (message: string) => void this.errors.push(message) }
    const hasOthers = () => this.all.length > 1
    const facts = {
      nodeId: node,
      clock,
      log,
      stampedMs: () => this.stampedMs,
      hasOthers,
      jumpMsMax: this.jumpMsMax,
    }
    return new ClusterClock({ ...facts, ...(memory === undefined ? {} : { memory }) })
  }

  restart(i: number, memory?: ClockMemory): void {
    const machine = this.all[i]!
    machine.clock = this.started(machine.node, memory)
    machine.isUp = true
  }

  greet(): void {
    for (const { node, clock, offMs, isUp } of this.all)
      for (const other of this.all)
        if (isUp && other.isUp && other.node !== node)
          other.clock.receive(node, this.trueMs + offMs, clock.heartbeatTimeMs)
  }

  pass(ms: number): void {
    for (let leftMs = ms; leftMs >= 0; leftMs -= 1_000) {
      this.greet()
      for (const { clock, isUp } of this.all) if (isUp) clock.tick()
      if (leftMs === 0) return
      this.passedMs += Math.min(1_000, leftMs)
    }
  }

  set(offMs: number): void {
    for (const machine of this.all) machine.offMs = offMs
  }
}

/** Returns three nodes that have been running for a while. */
function running(offsMs = [0, 0, 0]): Machines {
  const machines = new Machines(offsMs)
  for (let i = 0; i < offsMs.length; i++) machines.aheadMs(i)
  machines.pass(minuteMs)
  return machines
}

const near = (actual: number, expected: number, withinMs: number) =>
  assert.ok(Math.abs(actual - expected) <= withinMs, `${actual}, and not ${expected}`)

describe('the cluster time', () => {
  for (const nodes of [1, 3])
    for (const stepMs of [2 * hourMs, -2 * hourMs, 2 * yearMs, -2 * yearMs])
      it(`of ${nodes} does not move when all clocks step by ${stepMs / hourMs} h and back within minutes`, () => {
        const machines = running(Array.from({ length: nodes }, () => 0))
        machines.set(stepMs)
        for (let i = 0; i < 9; i++) {
          machines.pass(minuteMs)
          assert.equal(machines.aheadMs(), 0)
        }
        machines.set(0)
        machines.pass(hourMs)
        assert.equal(machines.aheadMs(), 0)
      })

  function unlimited(nodes: number): Machines {
    const machines = new Machines(Array.from({ length: nodes }, () => 0))
    machines.jumpMsMax = 0
    for (let i = 0; i < nodes; i++) machines.restart(i)
    machines.greet()
    machines.aheadMs()
    machines.pass(minuteMs)
    return machines
  }

  for (const nodes of [1, 3])
    for (const stepMs of [4_000, -4_000, 6_000, -6_000, 14 * hourMs, -hourMs, yearMs, -yearMs])
      it(`of ${nodes} without a limit on jumps measures every duration that starts after a step of ${stepMs} ms`, () => {
        const machines = unlimited(nodes)
        machines.set(stepMs)
        machines.passedMs += 100
        machines.greet()
        let lastMs = machines.aheadMs()
        for (let i = 0; i < 70; i++) {
          machines.pass(minuteMs)
          near(machines.aheadMs(), lastMs, 0.0101 * minuteMs)
          lastMs = machines.aheadMs()
        }
        if (stepMs > -hourMs) near(lastMs, stepMs, 1)
      })

  it('of a single node ignores a clock that is wrong for three seconds', () => {
    const machines = running([0])
    machines.set(8 * hourMs)
    machines.pass(3_000)
    machines.set(0)
    machines.pass(minuteMs)
    assert.equal(machines.aheadMs(), 0)
  })

  it('follows a step at once if the limit is lifted', () => {
    const machines = unlimited(3)
    machines.set(14 * hourMs)
    machines.pass(1_000)
    assert.equal(machines.aheadMs(), 14 * hourMs)
  })

  it('does not follow one clock of three, even if the limit is lifted', () => {
    const machines = unlimited(3)
    machines.all[0]!.offMs = hourMs
    machines.pass(hourMs)
    assert.equal(machines.aheadMs(), 0)
  })

  it('jumps after ten minutes if the clocks stay ahead', () => {
    const machines = running()
    machines.set(hourMs)
    machines.pass(9 * minuteMs)
    assert.equal(machines.aheadMs(), 0)
    machines.pass(2 * minuteMs)
    assert.deepEqual(
      [0, 1, 2].map(i => machines.aheadMs(i)),
      [hourMs, hourMs, hourMs],
    )
  })

  it('waits ten minutes for each step, even for consecutive ones', () => {
    const machines = running()
    for (const offMs of [2 * yearMs, 2 * hourMs, hourMs]) {
      machines.set(offMs)
      machines.pass(9 * minuteMs)
      assert.equal(machines.aheadMs(), 0)
    }
  })

  it('ignores the last readings of nodes that have gone silent', () => {
    const machines = running()
    machines.set(2 * hourMs)
    machines.pass(5 * minuteMs)
    machines.all[1]!.isUp = machines.all[2]!.isUp = false
    machines.set(0)
    machines.pass(hourMs)
    assert.equal(machines.aheadMs(), 0)
  })

  it('approaches clocks that were set back by running 1% slower', () => {
    const machines = running()
    machines.set(-minuteMs)
    machines.pass(60 * minuteMs)
    near(machines.aheadMs(), -minuteMs / 2, 100)
    machines.pass(51 * minuteMs)
    near(machines.aheadMs(), -minuteMs, 1)
  })

  it('follows the median from the start, whatever one clock of three shows', () => {
    for (const offMs of [yearMs, -yearMs, 10_000]) {
      const machines = running([offMs, 0, 0])
      assert.deepEqual(
        [0, 1, 2].map(i => machines.aheadMs(i)),
        [0, 0, 0],
      )
      assert.equal(machines.all[1]!.clock.offMs('node1'), offMs)
    }
  })

  it('is unknown until the clocks of a majority of the voters are known', () => {
    const machines = new Machines([0, 0, 0])
    machines.restart(0)
    const { clock } = machines.all[0]!
    assert.equal(clock.nowMs(three), Number.NaN)
    clock.receive('node4', startMs, 0)
    assert.equal(clock.nowMs(three), Number.NaN)
    clock.receive('node2', startMs, 0)
    assert.equal(clock.nowMs(three), startMs)
  })

  it('is awaited by a sole voter while another member may still provide it', () => {
    const machines = new Machines([yearMs, 0])
    const { clock } = machines.all[0]!
    machines.restart(0)
    const alone = machines.all[0]!.clock
    assert.notEqual(alone, clock)
    assert.equal(alone.nowMs(['node1']), Number.NaN)
    alone.receive('node2', machines.trueMs, machines.trueMs)
    assert.equal(alone.nowMs(['node1']), machines.trueMs)
    // No other node is running.
    machines.restart(0)
    assert.equal(machines.all[0]!.clock.nowMs(['node1']), Number.NaN)
    machines.passedMs += 2_000
    assert.equal(machines.all[0]!.clock.nowMs(['node1']), machines.trueMs + yearMs)
  })

  it('is passed to a node that starts with a wrong clock while another is down', () => {
    for (const offMs of [-23 * hourMs, 23 * hourMs, yearMs]) {
      const machines = running()
      machines.all[2]!.isUp = false
      machines.all[0]!.offMs = offMs
      machines.restart(0)
      machines.pass(0)
      assert.equal(machines.aheadMs(0), 0)
    }
  })

  it('survives a rolling restart while all clocks are wrong', () => {
    const machines = running()
    machines.set(2 * hourMs)
    for (const i of [0, 1, 2]) {
      machines.restart(i)
      machines.pass(minuteMs)
    }
    assert.deepEqual(
      [0, 1, 2].map(i => machines.aheadMs(i)),
      [0, 0, 0],
    )
  })

  it('is never earlier than the last timestamp after all nodes restart', () => {
    const machines = new Machines([-23 * hourMs, 0])
    machines.stampedMs = machines.trueMs - 1_000
    machines.restart(0)
    machines.restart(1)
    machines.greet()
    assert.deepEqual([machines.aheadMs(0), machines.aheadMs(1)], [0, 0])
  })

  /** Three nodes that boot with this error of all clocks, when their last write is this old. */
  function rebooted(offMs: number, writtenAgoMs: number, lastMs?: number): Machines {
    const machines = new Machines([offMs, offMs, offMs])
    machines.stampedMs = machines.trueMs - writtenAgoMs
    machines.jumpMsMax = 30 * dayMs
    for (let i = 0; i < 3; i++) machines.restart(i, { load: () => null, keep: () => {}, lastMs })
    machines.greet()
    return machines
  }

  it('is unknown while all clocks are too far ahead at a start, and known once they are corrected', () => {
    const machines = rebooted(yearMs, minuteMs)
    machines.pass(0)
    assert.equal(machines.all[0]!.clock.offMs('node1'), yearMs + minuteMs)
    for (let i = 0; i < 3; i++) {
      assert.ok(machines.all[i]!.clock.isTooFarAhead, 'even before the first call')
      assert.ok(Number.isNaN(machines.aheadMs(i)))
      machines.pass(hourMs)
    }
    assert.match(machines.errors[0]!, /serves no data.*--clock-jump-max 0/)
    machines.set(0)
    machines.pass(1_000)
    assert.equal(machines.all[0]!.clock.isTooFarAhead, false)
    assert.deepEqual([machines.aheadMs(0), machines.aheadMs(1)], [0, 0])
  })

  it('follows the clocks after a downtime within the limit, however long the cluster had been idle', () => {
    assert.equal(rebooted(0, 29 * dayMs).aheadMs(), 0)
    assert.equal(rebooted(0, yearMs, startMs - dayMs).aheadMs(), 0)
  })

  it('never follows a step beyond the limit', () => {
    const machines = rebooted(0, minuteMs)
    machines.aheadMs()
    machines.pass(minuteMs)
    machines.set(yearMs)
    machines.pass(hourMs)
    near(machines.aheadMs(), 0, 1)
    assert.match(machines.errors[0]!, /does not follow/)
  })

  it('is corrected at once by the third clock if only two were known at startup', () => {
    const machines = new Machines([-hourMs, 0, 0])
    machines.all[2]!.isUp = false
    machines.restart(0)
    machines.restart(1)
    machines.greet()
    assert.equal(machines.aheadMs(1), -hourMs)
    machines.all[2]!.isUp = true
    machines.pass(1_000)
    assert.equal(machines.aheadMs(1), 0)
  })

  it('is adopted from the other nodes by a machine that was suspended with its clocks', () => {
    const machines = running()
    const { clock } = machines.all[0]!
    // As after a suspension, the machine's monotonic clock has missed time that the others counted.
    for (const node of ['node2', 'node3'])
      clock.receive(node, machines.trueMs + hourMs, machines.trueMs + hourMs)
    clock.tick()
    assert.equal(machines.aheadMs(0), hourMs)
  })

  it('is not set back by old heartbeats that a process receives after a pause', () => {
    const machines = running()
    machines.set(-2 * hourMs)
    machines.pass(minuteMs)
    const { clock } = machines.all[0]!
    const old = machines.trueMs
    machines.passedMs += minuteMs
    for (const node of ['node2', 'node3']) clock.receive(node, old - 2 * hourMs, old)
    clock.tick()
    machines.pass(minuteMs)
    assert.equal(machines.aheadMs(0), 0)
  })

  it('is not set back by heartbeats that a partition has held back', () => {
    for (const delayMs of [3_000, 5_001, 9_000, minuteMs]) {
      const machines = running()
      const [{ clock }, ...others] = machines.all as [Machine, ...Machine[]]
      for (const other of others) other.isUp = false
      const sentMs = machines.trueMs + 1_000
      machines.pass(1_000 + delayMs)
      for (const { node } of others) clock.receive(node, sentMs, sentMs)
      machines.pass(3_000)
      assert.equal(machines.aheadMs(), 0)
    }
  })

  it('survives a process restart and keeps advancing while the machine sleeps', () => {
    const machines = running([0])
    let sleptMs = 0
    let origin = Number.NaN
    const memory: ClockMemory = {
      load: () => (Number.isNaN(origin) ? null : origin + machines.passedMs + sleptMs),
      keep: clusterMs => {
        origin = clusterMs - machines.passedMs - sleptMs
      },
    }
    machines.restart(0, memory)
    machines.aheadMs()
    machines.pass(minuteMs)
    machines.set(2 * hourMs)
    machines.restart(0, memory)
    assert.equal(machines.aheadMs(), 0)
    machines.pass(minuteMs)
    assert.equal(machines.aheadMs(), 0)
    sleptMs = 8 * hourMs
    machines.set(8 * hourMs)
    machines.pass(1_000)
    assert.equal(machines.aheadMs(), 8 * hourMs)
  })
})

describe('a node that has not needed the time yet', () => {
  it('does not take it from its own clock when the readings of the others are too old', () => {
    const machines = new Machines([0, 0, 0])
    for (const other of machines.all.slice(1)) other.isUp = false
    machines.all[0]!.offMs = hourMs
    machines.pass(3 * minuteMs)
    assert.equal(machines.aheadMs(), Number.NaN)
    for (const other of machines.all) other.isUp = true
    machines.pass(1_000)
    assert.equal(machines.aheadMs(), 0)
  })
})
