import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { plainLine } from '../../../src/cli/core/plain-line.ts'
import { yargsLine } from '../../../src/cli/core/yargs-line.ts'
import { geoVerbs } from '../../../src/cli/geo/geo.ts'
import { areaOf, metersOf } from '../../../src/cli/geo/text.ts'
import { readThings, UnknownFormat } from '../../../src/client/geo/file.ts'

const things = (text: string, column: string | null = null) =>
  [...readThings(text, column).things.values()].map(({ id, latitude, longitude }) => [
    id,
    latitude,
    longitude,
  ])

describe('a file of positions', () => {
  it('is CSV with any usual separator, names of columns and decimals, and a title above', () => {
    assert.deepEqual(things('id,lat,lon\n007,1.5,-2\n1e3,0,0\n-5,1,1\n'), [
      ['007', 1.5, -2],
      ['1e3', 0, 0],
      ['-5', 1, 1],
    ])
    assert.deepEqual(things('Our fleet;;\n\nLng;Name;Latitude\n-112,2;"a;""b""";33,5\n;;\n'), [
      ['a;"b"', 33.5, -112.2],
    ])
    assert.deepEqual(things('x\ty\tplate\n1\t2\tA 1', 'Plate'), [['A 1', 2, 1]])
  })

  it('is GeoJSON, which has the longitude first, or JSON', () => {
    const feature = {
      type: 'Feature',
      id: 'a',
      geometry: { type: 'Point', coordinates: [-112.2, 33.5] },
      properties: { plate: 'p' },
    }
    const collection = JSON.stringify({ type: 'FeatureCollection', features: [feature] })
    assert.deepEqual(
      [things(collection), things(collection, 'plate')],
      [[['a', 33.5, -112.2]], [['p', 33.5, -112.2]]],
    )
    assert.deepEqual(things('{"id":7,"lat":1,"lng":2}\n\n{"key":"b","lat":"3","lng":4}\n'), [
      ['7', 1, 2],
      ['b', 3, 4],
    ])
    assert.deepEqual(things('[{"id":"a","y":1,"x":2}]'), [['a', 1, 2]])
  })

  it('names what it can’t read with its line', () => {
    const { things, mistakes } = readThings('id,lat,lon\na,91,0\n"b\nc",1,2\n,1,1\nd,1,east\ne,1\n', null)
    assert.deepEqual([...things.keys()], ['b\nc'])
    assert.deepEqual(mistakes, [
      'line 2: "91" is no latitude from -90 to 90',
      'line 5: there is no id',
      'line 6: "east" is no longitude from -180 to 180',
      'line 7: nothing is no longitude from -180 to 180',
    ])
    assert.throws(() => things.size && readThings('a,b\n1,2\n', null), UnknownFormat)
    assert.throws(() => readThings('plate,lat,lon\n', null), /--id COLUMN names one of plate, lat, lon/)
  })
})

describe('an area on the command line', () => {
  it('may begin with a minus', () => {
    for (const line of [plainLine, (args: string[]) => yargsLine(args, geoVerbs, 80)] as const) {
      const found = line(['geo', 'within', 'fleet', '--circle', '-33.4,151.2,6km'], geoVerbs)
      assert.ok(found !== null && 'parsed' in found)
      assert.deepEqual([found.parsed.circle, found.parsed._], ['-33.4,151.2,6km', ['geo', 'within', 'fleet']])
      const saved = line(['geo', 'save', 'fleet', '-5', '-33.4', '-1'], geoVerbs)
      assert.ok(saved !== null && 'parsed' in saved)
      assert.deepEqual(saved.parsed._, ['geo', 'save', 'fleet', '-5', '-33.4', '-1'])
    }
    const circle = { latitude: -33.4, longitude: 151.2, meters: 6_000 }
    assert.deepEqual(areaOf({ circle: '-33.4,151.2,6km' }), { circle })
    assert.deepEqual(
      ['5', '5m', '1.5km', '1mi'].map(text => metersOf(text, '')),
      [5, 5, 1_500, 1_609.344],
    )
  })
})
