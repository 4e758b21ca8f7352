/** Reads geo objects from GeoJSON, a JSON array, or JSON lines (including RFC 8142 sequences). */
import { bytesOfJson, isUnicode, unpairedSurrogate } from '../../base/api/json/bytes.ts'
import { isJsonObject, JsonError, numberText, parseJson } from '../../base/api/json/parse.ts'
import { idOfText } from './id-text.ts'
import {
  columnError,
  findColumns,
  findIdColumns,
  type GeoColumns,
  guessedColumnOf,
  type Row,
  UnknownFormat,
} from './row.ts'

/** Starts each text of an RFC 8142 sequence. */
export const recordSeparator = '\u001e'

type ColumnsOf = (names: readonly string[]) => Readonly<Record<keyof GeoColumns, readonly number[]>>

/** Throws UnknownFormat for a syntax error in a single document. In JSON lines, it is an error of that row only. */
export function* jsonRows(text: string, chosen: GeoColumns): Generator<Row> {
  const reader = { chosen, columnsOf: columnFinder(chosen), lines: new Map<unknown, number>() }
  const tryParse = (json: string): unknown => {
    reader.lines.clear()
    try {
      return parseJson(json, { onObject: (object, line) => reader.lines.set(object, line) })
    } catch (error) {
      if (error instanceof JsonError) return error
      throw error
    }
  }
  const whole = tryParse(text.replaceAll(recordSeparator, ' '))
  if (!(whole instanceof JsonError)) return yield* rowsOf(whole, 0, reader)
  const lines = text.replaceAll(recordSeparator, ' ').split('\n')
  const filled = lines.filter(line => line.trim() !== '')
  const isObject = (line = '') => line.trimStart().startsWith('{') && !(tryParse(line) instanceof JsonError)
  if (filled.length < 2 || !(isObject(filled[0]) || isObject(filled.at(-1))))
    throw new UnknownFormat(`line ${whole.line}, ${whole.message}`)
  for (const [i, line] of lines.entries()) {
    if (line.trim() === '') continue
    const value = tryParse(line)
    if (value instanceof JsonError) yield { where: `line ${i + 1}`, error: value.message }
    else yield* rowsOf(value, i, reader)
  }
}

/** Consecutive objects usually have the same properties, so the last result is reused. */
function columnFinder(chosen: GeoColumns): ColumnsOf {
  let last: { readonly names: readonly string[]; readonly found: ReturnType<ColumnsOf> } | null = null
  return names => {
    if (last?.names.length === names.length && last.names.every((name, i) => name === names[i]))
      return last.found
    const [lat, lon] = [findColumns('lat', names, chosen), findColumns('lon', names, chosen)]
    last = { names, found: { lat, lon, id: findIdColumns(names, chosen, names[lat[0] ?? -1]) } }
    return last.found
  }
}

interface Reader {
  readonly chosen: GeoColumns
  readonly columnsOf: ColumnsOf
  /** The line on which each object of the latest parsed text starts. */
  readonly lines: ReadonlyMap<unknown, number>
}

function* rowsOf(value: unknown, linesBefore: number, reader: Reader): Generator<Row> {
  const isCollection = isJsonObject(value) && value.type === 'FeatureCollection'
  const list = isCollection ? value.features : value
  const lineOf = (each: unknown) => `line ${linesBefore + (reader.lines.get(each) ?? 1)}`
  if (!Array.isArray(list)) {
    if (isCollection) yield { where: lineOf(value), error: 'the FeatureCollection has no "features" array' }
    else yield rowOf(value, lineOf(value), reader)
    return
  }
  for (const [i, each] of list.entries()) {
    const where = `${isCollection ? 'feature' : 'object'} ${i + 1}`
    yield rowOf(each, isJsonObject(each) ? `${where} (${lineOf(each)})` : where, reader)
  }
}

function rowOf(value: unknown, where: string, { chosen, columnsOf }: Reader): Row {
  if (!isJsonObject(value)) return { where, error: 'expected a JSON object' }
  const isFeature = value.type === 'Feature'
  const holder = isFeature ? value.properties : value
  const properties = isJsonObject(holder) ? Object.entries(holder) : []
  const names = properties.map(([name]) => name)
  const found = columnsOf(names)
  const errorIn = (field: keyof GeoColumns) => ({
    where,
    error: columnError(field, found[field], names, chosen),
  })

  let point: readonly unknown[]
  if ('coordinates' in value && found.lat.length === 0)
    return { where, error: 'a bare geometry has no ID; put it in a Feature' }
  if (isFeature && chosen.lat === undefined && chosen.lon === undefined) {
    const coordinates = pointOf(value.geometry)
    if (typeof coordinates === 'string') return { where, error: coordinates }
    point = coordinates
  } else if (found.lat.length !== 1) return errorIn('lat')
  else if (found.lon.length !== 1) return errorIn('lon')
  else point = [properties[found.lon[0]!]![1], properties[found.lat[0]!]![1]]

  const wantsOwnId = chosen.id === undefined || (chosen.id === 'id' && found.id.length === 0)
  const ownId = isFeature && wantsOwnId ? (value.id ?? null) : null
  if (ownId === null && found.id.length !== 1) return errorIn('id')
  const [idName, id] = ownId === null ? properties[found.id[0]!]! : (['id', ownId] as const)
  const text = idOf(id)
  if (text !== undefined && !isUnicode(text)) return { where, error: `the ID ${unpairedSurrogate}` }
  const given = text === undefined ? bytesOfJson(id) : isFeature ? idOfText(text) : text
  if (id !== null && given === null)
    return { where, error: 'the ID must be a string, a number or {"base64": "…"}' }
  return {
    where,
    id: given ?? undefined,
    guessedColumn: guessedColumnOf(idName, chosen),
    latitude: textOf(point[1]),
    longitude: textOf(point[0]),
    others: () =>
      properties.flatMap(([name, each], i) =>
        i === found.lat[0] || i === found.lon[0] ? [] : [[name, idOf(each)] as const],
      ),
  }
}

/** Returns the longitude and latitude, or the reason why the geometry has none. */
function pointOf(geometry: unknown): readonly unknown[] | string {
  if (!isJsonObject(geometry)) return 'the feature has no geometry'
  const type = textOf(geometry.type)?.slice(0, 60)
  const given = geometry.coordinates
  // GIS programs often export a point as a MultiPoint with one member.
  const isSingle = type === 'MultiPoint' && Array.isArray(given) && given.length === 1
  if (type !== 'Point' && !isSingle)
    return `geometry ${type === undefined ? 'has no type' : `is a ${type}`}; only Point is supported`
  const coordinates = isSingle ? given[0] : given
  return Array.isArray(coordinates) ? coordinates : 'the Point has no coordinates'
}

function textOf(value: unknown): string | undefined {
  if (value === null || value === undefined) return undefined
  return isJsonObject(value) ? '{…}' : Array.isArray(value) ? '[…]' : String(value)
}

/** `7.0` is the ID 7. A number that a double may not hold exactly keeps all its digits. */
function idOf(value: unknown): string | undefined {
  const text = numberText(value)
  if (text === null) return typeof value === 'string' ? value : undefined
  const isExact = text.length <= 15 && Number.isFinite(Number(text))
  return isExact ? String(Number(text)) : text.replace(/\.0+$/, '')
}
