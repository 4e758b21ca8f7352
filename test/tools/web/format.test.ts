import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { listText } from '../../../src/base/lib/plural.ts'
import { commandLine } from '../../../src/tools/web/command-line.ts'
import { bytesText, countText, durationText, latencyText, rangesText } from '../../../src/tools/web/format.ts'
import { readable } from '../../../src/tools/web/text.ts'

describe('formatted numbers', () => {
  it('join consecutive partitions into ranges', () => {
    assert.deepEqual([[], [4], [0, 1, 2, 3, 7, 9, 10]].map(rangesText), ['', '4', '0–3, 7, 9–10'])
  })

  it('have few digits and a unit', () => {
    assert.deepEqual([0, 0.25, 42, 9_999, 12_345, 999_400, 2.5e6].map(countText), [
      ...['0', '0.3', '42', '9,999', '12.3k', '999k', '2.5M'],
    ])
    assert.deepEqual([0, 999, 1_024, 1.5 * 2 ** 30].map(bytesText), ['0 B', '999 B', '1 KiB', '1.5 GiB'])
    assert.deepEqual([0.354, 12, 1_500].map(latencyText), ['0.35 ms', '12 ms', '1.5 s'])
    assert.deepEqual([900, 99_000, 3.6e6, 8.64e8].map(durationText), ['1 s', '99 s', '60 min', '10 days'])
    assert.equal(listText(['a', 'b', 'c']), 'a, b and c')
    assert.equal(listText(['a', 'b', 'c', 'd', 'e']), 'a, b, c and 2 more')
  })
})

describe('a command line', () => {
  it('names the cluster and quotes user-chosen names', () => {
    assert.equal(commandLine(['leave', 'node2'], '127.0.0.1:8082'), './roundhouse leave node2')
    assert.equal(commandLine(['leave', 'n2'], 'db:1'), 'roundhouse leave n2 --node db:1')
    assert.equal(commandLine(['recover', '--help'], 'db:1'), 'roundhouse recover --help')
    assert.equal(
      commandLine(['consume', "$(rm -rf ~)'"], 'localhost:8081'),
      "./roundhouse consume '$(rm -rf ~)'\\'''",
    )
  })
})

describe('a JSON value', () => {
  it('is indented like JSON.stringify does it', () => {
    const value = { a: [1, {}, [], { 'b, "c": [': '\\ \n}' }], d: null }
    assert.equal(readable(JSON.stringify(value, null, 5)), JSON.stringify(value, null, 2))
  })

  it('keeps large numbers exact, and other text unchanged', () => {
    assert.equal(readable('[12345678901234567890,1.0]'), '[\n  12345678901234567890,\n  1.0\n]')
    assert.equal(readable('{not json, really}'), '{not json, really}')
  })
})
