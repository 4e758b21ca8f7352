import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { chooseMapBytes } from '../../../../src/storage/state/lmdb/map-size.ts'

const gibibyte = 2 ** 30

describe('the size of the state’s map', () => {
  const path = mkdtempSync(join(tmpdir(), 'map-size-'))
  after(() => rmSync(path, { recursive: true }))
  const sizeWithin = (free: number) => chooseMapBytes(path, bytes => bytes <= free * gibibyte) / gibibyte

  it('is 1 TiB, or less in a small address space', () => {
    assert.deepEqual([100_000, 1_100, 480, 300, 4].map(sizeWithin), [1_024, 512, 256, 128, 2])
  })

  it('is never smaller than the state file', () => {
    writeFileSync(join(path, 'data.mdb'), '')
    truncateSync(join(path, 'data.mdb'), 3 * gibibyte)
    assert.equal(sizeWithin(6), 4)
    assert.throws(() => sizeWithin(5), { code: 'DATA_DIR', message: /too little address space/ })
  })
})
