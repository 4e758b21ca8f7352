import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { geoFormats } from '../../../src/client/geo/export.ts'
import { Geo } from '../../../src/client/geo/geo.ts'

/** Opens the file API on one in-memory namespace. */
function open() {
  const saved = new Map<string, string>()
  const geo: Geo<Buffer> = new Geo<Buffer>(
    async (command, _, id, latitude, longitude) => {
      if (command === 'GEO.WITHIN')
        return {
          cursor: '0',
          items: [...saved].map(([id, at]) => [Buffer.from(id), Buffer.from(at)] as const),
        }
      saved.set(String(id), `${latitude} ${longitude}`)
      return true
    },
    work => work(geo),
    () => assert.fail('nothing is watched'),
    () => geo,
  )
  return { geo, saved }
}

async function joined(pieces: AsyncIterable<string>): Promise<string> {
  let text = ''
  for await (const piece of pieces) text += piece
  return text
}

describe('geo files in the client', () => {
  const ids = ['007', '-5', "'-5", 'a,"b"\n', 'Köln', '=1+1', "'=1+1", '@SUM(A1)', '-1+A1', "'tis"]

  for (const format of geoFormats)
    it(`round-trip through ${format}`, async () => {
      const [from, to] = [open(), open()]
      await from.geo.saveAll(
        'n',
        ids.map((id, i) => ({ id, latitude: i / 3, longitude: -180 })),
      )
      const text = await joined(from.geo.export('n', { format }))
      const result = await to.geo.import('n', text)
      assert.deepEqual(result, { objects: ids.length, errors: [] })
      assert.deepEqual(to.saved, from.saved)
      assert.doesNotMatch(text, /^(=|@|-1\+)/m, 'a spreadsheet finds no formula')
    })

  it('of another format are named', async () => {
    for (const [content, error] of [
      ['<?xml version="1.0"?>\n<gpx version="1.1">', /it is a GPX file, and only CSV, GeoJSON and JSON/],
      ['PK\x03\x04\xff', /it is a ZIP archive or a spreadsheet/],
      ['\x1f\x8b\x08\x00', /it is compressed with gzip/],
    ] as const)
      await assert.rejects(open().geo.import('n', Buffer.from(content, 'latin1')), error)
  })

  it('are read as spreadsheets save them, and are saved despite an invalid line only on request', async () => {
    const { geo, saved } = open()
    const file = Buffer.from('\ufeffTrucks\r\nPlate;LAT;Lng\r\na;33,5;-112,2\r\nb;north;1\r\n', 'utf16le')
    await assert.rejects(
      geo.import('n', file, { id: 'plate' }),
      /nothing was saved: line 4: invalid latitude "north"/,
    )
    assert.equal(saved.size, 0)
    const { errors } = await geo.import('n', file, { id: 'plate', skipBad: true })
    assert.deepEqual([[...saved], errors.length], [[['a', '33.5 -112.2']], 1])
  })
})
