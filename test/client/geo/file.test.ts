import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { readGeoFile } from '../../../src/client/geo/file.ts'
import { type GeoColumns, UnknownFormat } from '../../../src/client/geo/row.ts'

/** Each object as `id latitude longitude`, followed by the errors. */
function read(text: string, columns?: GeoColumns): string[] {
  const { objects, errors } = readGeoFile(text, columns)
  return [...[...objects.values()].map(each => Object.values(each).join(' ')), ...errors]
}

const feature = (fields: string, geometry = '"type":"Point","coordinates":[2,1]') =>
  `{"type":"Feature",${fields},"geometry":{${geometry}}}`
const collection = (...features: string[]) =>
  `{"type":"FeatureCollection","features":[\n${features.join(',\n')}\n]}`

describe('a CSV file of positions', () => {
  it('may have any common separator, decimal commas, spaces and a title', () => {
    assert.deepEqual(read('id,lat,lon\n007,1.5,-2\n1e3,0,0\n-5,1,1\n'), ['007 1.5 -2', '1e3 0 0', '-5 1 1'])
    assert.deepEqual(read('"Our fleet;;\n\nLng;Name;Latitude\n-112,2;"a;""b""";33,5\n;;\n'), [
      'a;"b" 33.5 -112.2',
    ])
    assert.deepEqual(read('x\ty\tplate\n1\t2\tA 1', { id: 'Plate' }), ['A 1 2 1'])
    assert.deepEqual(read('lat, lon, id\n−1.5°, 2, "a, b"\n1, 2, 5" pipe'), ['a, b -1.5 2', '5" pipe 1 2'])
    assert.deepEqual(read('id,lat,lon\na,1,2,\nb,3,4,'), ['a 1 2', 'b 3 4'])
  })

  it('has its columns recognized by common names, or chosen', () => {
    for (const header of [
      'stop_id,zone_id,stop_lat,stop_lon',
      'gbifID,long_name,decimalLatitude,decimalLongitude',
      'Name,note,Latitude (°N),"Longitude\n(deg)"',
      'id,name,POINT_Y,POINT_X',
    ])
      assert.deepEqual(read(`${header}\na,b,1,2`), ['a 1 2'], header)
    const trips = 'id,start_lat,start_lng,end_lat,end_lng\na,1,2,3,4'
    assert.throws(() => read(trips), /line 1: .*latitude \(start_lat, end_lat\); choose one with --lat/)
    assert.deepEqual(read(trips, { lat: 'end_lat', lon: 'END_LNG' }), ['a 3 4'])
    assert.throws(() => read('id,north,east\na,1,2'), /--lat COLUMN names one of id, north, east/)
    assert.throws(() => read('plate,lat,lon\n'), /--id COLUMN names one of plate, lat, lon/)
  })

  it('reports invalid rows with their lines', () => {
    assert.deepEqual(read('id,lat,lon\na,91,0\n"b\nc",1,2\n,1,1\nd,1,east\ne,1,\n'), [
      'b\nc 1 2',
      'line 2: invalid latitude "91": expected decimal degrees from -90 to 90',
      'line 5: the ID is missing',
      'line 6: invalid longitude "east": expected decimal degrees from -180 to 180',
      'line 7: the longitude is missing',
    ])
  })

  it('reports a row of totals', () => {
    const rows = 'name,lat,lon\na,61,2\n'
    assert.deepEqual(read(`${rows}Total,,`), ['a 61 2', 'line 3: the latitude is missing'])
    assert.match(read(`${rows}Total,122,4`)[1]!, /^line 3: invalid latitude "122"/)
    assert.match(read(`${rows}Total,61,2`)[1]!, /^line 3: "Total" may be a row of totals.*--id "name"/)
    assert.deepEqual(read(`${rows}Total,48.85,2.35`, { id: 'name' }), ['a 61 2', 'Total 48.85 2.35'])
  })

  it('never saves a row whose cells have shifted', () => {
    for (const text of [
      'name,lat,lon\nGate 5, 12,50,10\nb,1,2',
      'name,lat,lon,note\nGate 5, 12,50,10,\nb,1,2,',
      'name,lat,lon,\nGate 5, 12,50,10\nb,1,2,',
    ])
      assert.match(read(text).join('|'), /^b 1 2\|line 2: the row has \d cells but the header has \d/, text)
  })

  it('never saves a row that lacks a cell, whichever it is', () => {
    const cells = ['7', '48.1', '11.5', '51']
    for (const end of ['', ','])
      for (const missing of cells.keys()) {
        const text =
          ['id,lat,lon,height', 'a,1,2,', cells.toSpliced(missing, 1).join()].join(`${end}\n`) + end
        const counts = `${3 + end.length} cells but the header has ${4 + end.length}`
        assert.deepEqual(read(text), [
          'a 1 2',
          `line 3: the row has ${counts}; add a "," for each empty cell`,
        ])
      }
    for (const text of ['id,lat,lon,height\n5,1,2\n6,3,4', 'id,lat,lon,height,\n48.1,11.5,51,'])
      assert.equal(readGeoFile(text).objects.size, 0, text)
    assert.deepEqual(read('id,lat,lon,\na,1,2\nb,3,4'), ['a 1 2', 'b 3 4'])
  })

  it('is rejected at the line of an unclosed quote, even if a later quote closes it', () => {
    for (const last of ['x', '"x"', '5"'])
      assert.throws(
        () => read(`id,lat,lon,note\nz,0,0,\na,1,2,"big\nb,3,4,x\nc,5,6,${last}\n`),
        /line 3: .*quote/,
      )
  })
})

describe('repeated IDs', () => {
  const text = 'code,name,lat,lon\nA,Field,1,2\nB,Field,3,4\n'

  it('are errors in a guessed column, with a suggestion', () => {
    const advice = 'choose the ID column with --id ("code" is unique)'
    assert.deepEqual(read(text), ['Field 1 2', `line 3: name "Field" repeats line 2; ${advice}`])
    const features = ['A', 'B'].map(code => feature(`"properties":{"name":"Field","code":"${code}"}`))
    assert.ok(read(collection(...features))[1]!.endsWith(advice))
  })

  it('replace earlier rows in an explicit column, and are counted', () => {
    assert.deepEqual(read(text, { id: 'name' }), ['Field 3 4'])
    assert.equal(readGeoFile(text, { id: 'name' }).replaced, 1)
    assert.equal(readGeoFile(text.replace('name', 'ID')).replaced, 1)
  })
})

describe('a JSON file of positions', () => {
  it('is GeoJSON, an array or lines', () => {
    const text = collection(feature('"id":"a","properties":{"plate":"p"}'))
    assert.deepEqual([read(text), read(text, { id: 'plate' })], [['a 1 2'], ['p 1 2']])
    assert.deepEqual(read('{"id":7.0,"lat":1,"lng":2}\n\n{"key":"b","lat":"3","lng":4}\n'), [
      '7 1 2',
      'b 3 4',
    ])
    assert.deepEqual(read('[{"id":"a","y":1,"x":2}]'), ['a 1 2'])
    assert.deepEqual(read(`\u001e${feature('"id":1')}\n\u001e${feature('"id":2')}\n`), ['1 1 2', '2 1 2'])
  })

  it('keeps every digit of a numeric ID', () => {
    const ids = ['9007199254740992', '9007199254740993']
    assert.deepEqual(
      read(collection(...ids.map(id => feature(`"id":${id}`)))),
      ids.map(id => `${id} 1 2`),
    )
  })

  it('names syntax errors and unsupported geometries', () => {
    assert.throws(
      () => read(collection(feature('"id":1'), '')),
      /line 4, column 1: invalid JSON: trailing comma/,
    )
    assert.match(
      read('{"id":1 "lat":1}\n{"id":2,"lat":1,"lon":2}').join(),
      /^2 1 2,line 1: column 9: .*comma expected/,
    )
    const geometries = ['"MultiPoint","coordinates":[[2,1]]', '"Polygon","coordinates":[]']
    assert.deepEqual(
      read(collection(...geometries.map((each, i) => feature(`"id":${i}`, `"type":${each}`)))),
      ['0 1 2', 'feature 2 (line 3): geometry is a Polygon; only Point is supported'],
    )
  })
})

it('a damaged file is read or rejected with UnknownFormat', () => {
  const random = new Prng(3)
  const samples = [
    't\nname, lat,lon\n"a\nb",1,2\nc,3,4\n',
    collection(feature('"id":1'), feature('"properties":{"key":2}')),
  ]
  const pieces = ['"', ',', '\n', '\r', '[', ']', '{', '}', 'null', ';', '\0', '1e999', '', '['.repeat(600)]
  let rejected = 0
  for (let i = 0; i < 600; i++) {
    const text = samples[i % 2]!
    const at = random.below(text.length)
    const damaged = text.slice(0, at) + pieces[random.below(pieces.length)] + text.slice(at + random.below(6))
    try {
      for (const { latitude } of readGeoFile(damaged).objects.values()) assert.ok(Math.abs(latitude) <= 90)
    } catch (error) {
      assert.ok(error instanceof UnknownFormat, `${error}: ${damaged}`)
      rejected++
    }
  }
  assert.ok(rejected > 60 && rejected < 570)
})
