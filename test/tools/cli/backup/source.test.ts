import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { atOf } from '../../../../src/tools/cli/backup/source.ts'

const nowMs = Date.parse('2026-12-29T14:00:00Z')
const parse = (at: string) => atOf({ options: { at }, positionals: [], problems: [] }, nowMs)!.at

describe('--at', () => {
  const zone = process.env.TZ
  before(() => {
    process.env.TZ = 'Europe/Berlin'
  })
  after(() => {
    if (zone === undefined) Reflect.deleteProperty(process.env, 'TZ')
    else process.env.TZ = zone
  })

  it('accepts RFC 3339, local times, ages and latest', () => {
    for (const [text, expected] of Object.entries({
      '2026-12-29T14:02:59.500Z': '2026-12-29T14:02:59.500Z',
      '2026-12-29t14:02:59.500999z': '2026-12-29T14:02:59.500Z',
      '2026-12-29 15:02:59+01:00': '2026-12-29T14:02:59.000Z',
      ' 2026-12-29 15:02 ': '2026-12-29T14:02:00.000Z',
      '2026-07-01 15:02:59.5': '2026-07-01T13:02:59.500Z',
      '2026-10-25 03:00': '2026-10-25T02:00:00.000Z',
      '2026-12-29': '2026-12-28T23:00:00.000Z',
      '10m': '2026-12-29T13:50:00.000Z',
      '1d2h': '2026-12-28T12:00:00.000Z',
    }))
      assert.equal(new Date(parse(text)).toISOString(), expected, text)
    assert.deepEqual([parse('latest'), parse('LATEST')], ['latest', 'latest'])
  })

  it('rejects what it would have to guess', () => {
    for (const text of [
      '',
      '10',
      '1M',
      '1790000000',
      'earliest',
      'yesterday',
      '2026-06-31 10:00',
      '12/29/2026',
      '14:02',
    ])
      assert.throws(() => parse(text), /is not a time such as/, text)
    for (const text of ['2026-10-25 02:30', '2026-03-29 02:30'])
      assert.throws(() => parse(text), /daylight saving time/, text)
  })
})
