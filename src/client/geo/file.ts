/** Reads geo objects from CSV, GeoJSON or JSON. Every row is either returned, counted as replaced, or reported with its line. */
import { utf8Of } from '../../base/api/json/bytes.ts'
import { foreignFormatOf, formatHeadBytes } from '../../base/lib/file-formats.ts'
import { textOf } from '../../base/lib/saved-text.ts'
import { csvRows } from './csv-rows.ts'
import { jsonRows, recordSeparator } from './json-rows.ts'
import { degreesOf, type GeoColumns, type ObjectRow, UnknownFormat } from './row.ts'

export interface GeoFileObject {
  /** A Buffer if it is not UTF-8. */
  readonly id: string | Buffer
  readonly latitude: number
  readonly longitude: number
}

export interface GeoFile {
  /** By `nameOf` their ID. */
  readonly objects: ReadonlyMap<string, GeoFileObject>
  /** The number of rows that a later row with the same explicit ID replaced. */
  readonly replaced: number
  /** One message for each row that was left out. */
  readonly errors: readonly string[]
  readonly warnings: readonly string[]
}

/** Returns the text of a file. Throws UnknownFormat, UnreadableText. */
export function geoFileText(saved: Buffer): string {
  const foreign = foreignFormatOf(saved.toString('latin1', 0, formatHeadBytes), 'CSV, GeoJSON and JSON')
  if (foreign !== null) throw new UnknownFormat(foreign)
  return textOf(saved)
}

/** No text starts with half of a surrogate pair. */
const nameOf = (id: string | Buffer) => (typeof id === 'string' ? id : `\ud800${id.toString('base64')}`)

/** Throws UnknownFormat. */
export function readGeoFile(text: string, columns: GeoColumns = {}): GeoFile {
  const objects = new Map<string, GeoFileObject>()
  const firstSeen = new Map<string, string>()
  const errors: string[] = []
  const warnings: string[] = []
  const isJson = ['[', '{', recordSeparator].includes(text.trimStart()[0] ?? '')
  const rows = () => (isJson ? jsonRows : csvRows)(text, columns)
  let replaced = 0
  let advice: string | null = null
  for (const row of rows()) {
    const object = 'error' in row ? row.error : objectOf(row)
    if (typeof object === 'string') {
      errors.push(`${row.where}: ${object}`)
      continue
    }
    const { guessedColumn } = row as ObjectRow
    // Sums that are valid degrees look like any other position. In a column of IDs, every value is possible.
    if (!isJson && /^(grand |sub)?total:?$/i.test(String(object.id))) {
      const doubt = `${row.where}: ${quoted(String(object.id))} may be a row of totals; if so, remove it`
      if (guessedColumn !== null) {
        errors.push(`${doubt}, or else pass --id ${quoted(guessedColumn)}`)
        continue
      }
      warnings.push(doubt)
    }
    const name = nameOf(object.id)
    const first = firstSeen.get(name)
    if (first !== undefined && guessedColumn !== null) {
      advice ??= adviceOf([...rows()].filter(each => 'others' in each))
      errors.push(`${row.where}: ${guessedColumn} ${quoted(String(object.id))} repeats ${first}; ${advice}`)
      continue
    }
    if (first === undefined) firstSeen.set(name, row.where)
    else replaced++
    objects.set(name, object)
  }
  return { objects, replaced, errors, warnings }
}

const quoted = (text: string) => JSON.stringify(text.slice(0, 60))

/** Returns the reason if the row is invalid. */
function objectOf(row: ObjectRow): GeoFileObject | string {
  const [latitude, longitude] = [degreesOf(row.latitude, 90), degreesOf(row.longitude, 180)]
  const invalid = (description: string, text: string | undefined, max: number) =>
    text === undefined || text.trim() === ''
      ? `the ${description} is missing`
      : `invalid ${description} ${quoted(text)}: expected decimal degrees from -${max} to ${max}`
  if (row.id === undefined || row.id.length === 0) return 'the ID is missing'
  if (latitude === undefined) return invalid('latitude', row.latitude, 90)
  if (longitude === undefined) return invalid('longitude', row.longitude, 180)
  const id = typeof row.id === 'string' ? row.id : (utf8Of(row.id) ?? row.id)
  return { id, latitude, longitude }
}

/** Suggests a column whose values are all different, if there is one. */
function adviceOf(rows: readonly ObjectRow[]): string {
  const values = new Map<string, Set<string>>()
  for (const row of rows)
    for (const [name, value] of row.others())
      if (value) values.set(name, (values.get(name) ?? new Set<string>()).add(value))
  const unique = [...values].find(([, all]) => all.size === rows.length)?.[0]
  const hint = unique === undefined ? '' : ` (${quoted(unique.trim())} is unique)`
  return `choose the ID column with --id${hint}`
}
