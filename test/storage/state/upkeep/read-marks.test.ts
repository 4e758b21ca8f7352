import assert from 'node:assert/strict'
import { existsSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it, type TestContext } from 'node:test'
import {
  ReadMarks,
  reading,
  readMarks,
  workerMarks,
} from '../../../../src/storage/state/upkeep/read-marks.ts'

function directoryFor(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-marks-'))
  t.after(() => rmSync(directory, { recursive: true }))
  return directory
}

describe('the read marks of workers', () => {
  it('show the next process whose pages each worker was reading', t => {
    const directory = directoryFor(t)
    new ReadMarks(directory, 0).close()
    workerMarks(directory, false)(7)
    workerMarks(directory, true)(9)
    assert.deepEqual(readMarks(directory).replicas, [7, 9])
  })

  it('do not crash their worker when the disk is full', { skip: !existsSync('/dev/full') }, t => {
    const directory = directoryFor(t)
    symlinkSync('/dev/full', join(directory, 'reading'))
    assert.doesNotThrow(() => workerMarks(directory, false)(7))
  })

  it('end the sweeps only after two processes in a row have died in one', t => {
    const directory = directoryFor(t)
    const deathsAfter = (diesInSweep: boolean) => {
      new ReadMarks(directory, readMarks(directory).sweepDeaths).close()
      if (diesInSweep) workerMarks(directory, true)(reading.leftovers)
      return readMarks(directory).sweepDeaths
    }
    assert.deepEqual([true, false, true, true, false].map(deathsAfter), [1, 0, 1, 2, 2])
  })
})
