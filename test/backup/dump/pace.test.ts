import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  type Machine,
  type Pace,
  processorShare,
  sharingMachine,
  sharingThread,
} from '../../../src/backup/dump/pace.ts'

class FakeMachine implements Machine {
  readonly processors: number
  /** Number of CPUs that other processes keep busy. */
  taken: number
  private nowMs = 0
  private workedMs = 0
  private unusedMs = 0

  constructor(processors: number, taken: number) {
    this.processors = processors
    this.taken = taken
  }

  now = () => this.nowMs
  ownMs = () => this.workedMs
  idleMs = () => this.unusedMs

  async pause(ms: number): Promise<void> {
    this.nowMs += ms
    this.unusedMs += ms * (this.processors - this.taken)
  }

  /** Returns the fraction of the time that a backup of 500 steps spends working. */
  async shareOf(pace: Pace): Promise<number> {
    const [startedMs, stepMs] = [this.nowMs, 40]
    for (let step = 0; step < 500; step++) {
      void this.pause(stepMs)
      this.workedMs += stepMs
      this.unusedMs -= stepMs
      await pace(stepMs)
    }
    return (500 * stepMs) / (this.nowMs - startedMs)
  }
}

const assertNear = (share: number, wanted: number) =>
  assert.ok(Math.abs(share / wanted - 1) < 0.05, `${share}`)

describe('the pace of a backup', () => {
  it('is a small share of a CPU while the machine is busy, and full speed once it is idle', async () => {
    const machine = new FakeMachine(2, 1)
    const pace = sharingMachine(machine)
    assertNear(await machine.shareOf(pace), processorShare)
    machine.taken = 0.1
    assertNear(await machine.shareOf(pace), 1)
  })

  it('is full speed on a large machine with spare CPUs, and on an idle one with a single CPU', async () => {
    for (const machine of [new FakeMachine(16, 12), new FakeMachine(1, 0)])
      assertNear(await machine.shareOf(sharingMachine(machine)), 1)
  })

  it('is the share that it is given on a thread that serves clients', async () => {
    const machine = new FakeMachine(16, 0)
    for (const share of [0.25, 1])
      assertNear(await machine.shareOf(sharingThread(() => share, machine)), share)
  })
})
