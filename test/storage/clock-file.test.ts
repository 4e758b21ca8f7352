import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, beforeEach, describe, it } from 'node:test'
import { ClockFile, machineClock } from '../../src/storage/clock-file.ts'

const nowMs = 1_700_000_000_000
const hourMs = 3_600_000

describe('the cluster time of a process that exited', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-clock-'))
  const path = join(directory, 'clock')
  const machine = { boot: 'first', awake: 1_000_000, slept: 0 }
  const open = () =>
    new ClockFile(directory, {
      boot: machine.boot,
      awakeMs: () => machine.awake,
      upMs: () => machine.awake + machine.slept,
    })

  beforeEach(() => {
    Object.assign(machine, { boot: 'first', awake: 1_000_000, slept: 0 })
    rmSync(path, { force: true })
    const file = open()
    assert.equal(file.load(), null)
    file.keep(nowMs)
  })
  after(() => rmSync(directory, { recursive: true }))

  it('continues in the next process', () => {
    machine.awake += 5_000
    assert.equal(open().load(), nowMs + 5_000)
  })

  it('includes the hours that the machine slept', () => {
    machine.slept = 8 * hourMs
    assert.equal(open().load(), nowMs + 8 * hourMs)
  })

  it('does not mistake a container’s new uptime for sleep', () => {
    machine.slept = -machine.awake
    machine.awake += 5_000
    assert.equal(open().load(), nowMs + 5_000)
  })

  it('is discarded after a reboot or if the file is corrupt', () => {
    machine.boot = 'second'
    assert.equal(open().load(), null)
    machine.boot = 'first'
    for (const text of [
      '',
      '{}',
      '{"boot":"first","originMs":null,"sleptMs":0}',
      readFileSync(path, 'utf8').slice(1),
    ]) {
      writeFileSync(path, text)
      assert.equal(open().load(), null, text)
    }
  })

  it('tells after a reboot when the process last ran, within an hour', () => {
    const file = open()
    machine.awake += 50 * hourMs
    file.keep(nowMs + 50 * hourMs)
    machine.boot = 'second'
    assert.deepEqual([open().load(), open().lastMs], [null, nowMs + 50 * hourMs])
  })

  it('is rewritten within an hour only after a correction', () => {
    const file = open()
    const before = readFileSync(path, 'utf8')
    machine.awake += 60_000
    file.keep(nowMs + 60_100)
    assert.equal(readFileSync(path, 'utf8'), before)
    file.keep(nowMs + hourMs)
    assert.notEqual(readFileSync(path, 'utf8'), before)
  })

  it('is measured by a local clock that advances', () => {
    const { awakeMs, upMs } = machineClock()
    assert.ok(awakeMs() > 0 && upMs() > awakeMs() - 2_000)
  })
})
