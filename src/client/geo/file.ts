/**
 * Things with a position as people have them in files: CSV with any usual separator, GeoJSON, an array or lines of JSON. What
 * can't be read is named with its line.
 */
import { isFormula } from './export.ts'

export interface ReadThing {
  readonly id: string
  readonly latitude: number
  readonly longitude: number
}

export interface ReadFile {
  /** By id: of those that come twice the last one counts. */
  readonly things: ReadonlyMap<string, ReadThing>
  readonly mistakes: readonly string[]
}

/** It holds no positions that this can find. */
export class UnknownFormat extends Error {
  override readonly name = 'UnknownFormat'
}

const columnNames = {
  id: ['id', 'name', 'key'],
  latitude: ['latitude', 'lat', 'y'],
  longitude: ['longitude', 'lon', 'lng', 'long', 'x'],
} as const
/** Titles and notes may stand above the header. */
const headerRowsMax = 20
/** Begins each text of RFC 8142, GeoJSON's own lines. */
const recordSeparator = '\u001e'

interface Row {
  /** `line 7`, `feature 7`. */
  readonly where: string
  readonly id: unknown
  readonly latitude: unknown
  readonly longitude: unknown
}

/** `idColumn`: where the ids are; null: in the first column or property with a usual name. Throws UnknownFormat. */
export function readThings(text: string, idColumn: string | null): ReadFile {
  const things = new Map<string, ReadThing>()
  const mistakes: string[] = []
  const isJson = ['[', '{', recordSeparator].includes(text.trimStart()[0] ?? '')
  const rows = isJson ? jsonRows(text, idColumn) : csvRows(text, idColumn)
  for (const { where, id, latitude, longitude } of rows) {
    const [name, lat, lon] = [textOfId(id), degreesOf(latitude, 90), degreesOf(longitude, 180)]
    if (name === '') mistakes.push(`${where}: there is no id`)
    else if (lat === undefined) mistakes.push(`${where}: ${shown(latitude)} is no latitude from -90 to 90`)
    else if (lon === undefined)
      mistakes.push(`${where}: ${shown(longitude)} is no longitude from -180 to 180`)
    else things.set(name, { id: name, latitude: lat, longitude: lon })
  }
  return { things, mistakes }
}

const shown = (value: unknown) => (JSON.stringify(value) ?? 'nothing').slice(0, 60)

function textOfId(id: unknown): string {
  return typeof id === 'string' || typeof id === 'number' ? String(id) : ''
}

/** With a point or a comma before the decimals. */
function degreesOf(value: unknown, max: number): number | undefined {
  const text = typeof value === 'number' ? String(value) : typeof value === 'string' ? value.trim() : ''
  if (!/^[+-]?([0-9]+([.,][0-9]*)?|[.,][0-9]+)(e[+-]?[0-9]+)?$/i.test(text)) return undefined
  const degrees = Object.is(value, -0) ? -0 : Number(text.replace(',', '.'))
  return Math.abs(degrees) <= max ? degrees : undefined
}

/** The first of these that is there, whatever its case. */
function placeOf(names: readonly string[], columns: readonly string[]): number {
  const known = columns.map(column => column.trim().toLowerCase())
  return names.map(name => known.indexOf(name.toLowerCase())).find(place => place >= 0) ?? -1
}

// --- CSV ------------------------------------------------------------------------------------------------------------

const unguarded = (cell: string) => (cell.startsWith("'") && isFormula(cell) ? cell.slice(1) : cell)

function* csvRows(text: string, idColumn: string | null): Generator<Row> {
  for (const separator of [',', ';', '\t', '|']) {
    const records = csvRecords(text, separator)
    for (let row = 0; row < headerRowsMax; row++) {
      const { value: header } = records.next()
      if (!header) break
      const latitude = placeOf(columnNames.latitude, header.cells)
      const longitude = placeOf(columnNames.longitude, header.cells)
      if (latitude < 0 || longitude < 0) continue
      const id = placeOf(idColumn === null ? columnNames.id : [idColumn], header.cells)
      if (id < 0)
        throw new UnknownFormat(
          `no column ${idColumn ?? 'id, name or key'}: --id COLUMN names one of ${header.cells.join(', ')}`,
        )
      for (const { line, cells } of records)
        if (cells.some(cell => cell.trim() !== ''))
          yield {
            ...{ where: `line ${line}`, id: unguarded(cells[id] ?? '') },
            ...{ latitude: cells[latitude], longitude: cells[longitude] },
          }
      return
    }
  }
  throw new UnknownFormat('no header with a latitude and a longitude (lat, y; lon, lng, x)')
}

/** RFC 4180: a field in quotes may hold separators, line breaks and doubled quotes. `line` is where the record begins. */
function* csvRecords(
  text: string,
  separator: string,
): Generator<{ readonly line: number; readonly cells: readonly string[] }, undefined> {
  let line = 1
  let at = 0
  while (at < text.length) {
    const begun = line
    const cells: string[] = []
    for (;;) {
      let cell = ''
      if (text[at] === '"') {
        for (at++; at < text.length; at++) {
          if (text[at] === '"' && text[at + 1] !== '"') break
          if (text[at] === '"') at++
          if (text[at] === '\n') line++
          cell += text[at]
        }
        at++
      }
      const from = at
      while (at < text.length && text[at] !== separator && text[at] !== '\n') at++
      cells.push(cell + text.slice(from, at))
      if (text[at++] !== separator) break
    }
    yield { line: begun, cells }
    line++
  }
}

// --- JSON -----------------------------------------------------------------------------------------------------------

type Properties = Readonly<Record<string, unknown>>

function* jsonRows(text: string, idColumn: string | null): Generator<Row> {
  let whole: unknown
  try {
    whole = JSON.parse(text)
  } catch {
    let number = 0
    for (const line of text.split('\n')) {
      number++
      const own = line.replace(recordSeparator, '').trim()
      if (own !== '') yield rowOf(parsed(own), `line ${number}`, idColumn)
    }
    return
  }
  const { type, features } = (whole ?? {}) as Properties
  const isCollection = type === 'FeatureCollection' && Array.isArray(features)
  const values: readonly unknown[] = isCollection ? features : Array.isArray(whole) ? whole : [whole]
  for (const [i, value] of values.entries())
    yield rowOf(value, `${isCollection ? 'feature' : 'object'} ${i + 1}`, idColumn)
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return null
  }
}

function rowOf(value: unknown, where: string, idColumn: string | null): Row {
  const given = (typeof value === 'object' && value !== null ? value : {}) as Properties
  const isFeature = given.type === 'Feature'
  const properties = (isFeature ? (given.properties ?? {}) : given) as Properties
  const names = Object.keys(properties)
  const find = (wanted: readonly string[]) => properties[names[placeOf(wanted, names)] ?? '']
  const id =
    idColumn !== null ? find([idColumn]) : ((isFeature ? given.id : undefined) ?? find(columnNames.id))
  if (!isFeature)
    return { where, id, latitude: find(columnNames.latitude), longitude: find(columnNames.longitude) }
  const { type, coordinates } = (given.geometry ?? {}) as Properties
  const [longitude, latitude] = type === 'Point' && Array.isArray(coordinates) ? coordinates : []
  return { where, id, latitude, longitude }
}
