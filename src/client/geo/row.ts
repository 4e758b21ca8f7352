/** What the CSV and JSON readers of geo files have in common: rows, and how their columns are recognized. */

/** Column or property names that the user chose. */
export interface GeoColumns {
  readonly id?: string | undefined
  readonly lat?: string | undefined
  readonly lon?: string | undefined
}

/** The file as a whole cannot be read. */
export class UnknownFormat extends Error {
  override readonly name = 'UnknownFormat'
}

/** `where` locates the row, such as `line 7`. */
export type Row = ObjectRow | { readonly where: string; readonly error: string }

export interface ObjectRow {
  readonly where: string
  readonly id: string | Buffer | undefined
  /** The name of the ID's column if it is only a guess, else null. */
  readonly guessedColumn: string | null
  readonly latitude: string | undefined
  readonly longitude: string | undefined
  /** The other named values of the row, from which a better ID column may be suggested. */
  readonly others: () => Iterable<readonly [name: string, value: string | undefined]>
}

const usualNames = {
  id: ['id', 'name', 'key'],
  lat: ['latitude', 'lat', 'y'],
  lon: ['longitude', 'lon', 'lng', 'long', 'x'],
} as const

/** Matches such names as `stop_lat`, `decimalLatitude`, `latitude_deg` and `POINT_Y`, once they are split into words. */
const unit = '(?: (?:deg|degrees?|dd|dec|decimal|wgs ?84|n|e))*$'
const compoundNames = {
  lat: new RegExp(`(?:(?:^| )(?:latitude|lat)|^(?:point|coord) y|^y coord(?:inate)?)${unit}`),
  lon: new RegExp(`(?:(?:^| )(?:longitude|lon|lng|long)|^(?:point|coord) x|^x coord(?:inate)?)${unit}`),
  id: / id$/,
} as const

const wordsOf = (name: string) =>
  name
    .replace(/([a-z])([A-Z])/g, '$1 $2')
    .toLowerCase()
    .replace(/[^\p{L}\p{N}]+/gu, ' ')
    .trim()

/** Indexes of the columns that may hold the field. More than one means that the header is ambiguous. */
export function findColumns(
  field: keyof GeoColumns,
  names: readonly string[],
  chosen: GeoColumns,
  allowsCompounds = true,
): number[] {
  const where = (matches: (name: string) => boolean) => names.flatMap((name, i) => (matches(name) ? [i] : []))
  const own = chosen[field]?.trim()
  const exact = where(name => name.trim() === own)
  if (exact.length > 0) return exact
  for (const wanted of own === undefined ? usualNames[field] : [own.toLowerCase()]) {
    const found = where(name => name.trim().toLowerCase() === wanted)
    if (found.length > 0) return found
  }
  return own === undefined && allowsCompounds ? where(name => compoundNames[field].test(wordsOf(name))) : []
}

/** Among several columns such as `stop_id` and `zone_id`, prefers the one that is named like the latitude, `stop_lat`. */
export function findIdColumns(names: readonly string[], chosen: GeoColumns, latitude = ''): number[] {
  const found = findColumns('id', names, chosen)
  const alike = found.filter(i => wordsOf(names[i]!) === wordsOf(latitude).replace(/ \w+$/, ' id'))
  return alike.length === 1 ? alike : found
}

/** Explains why `found` is not exactly one column. */
export function columnError(
  field: keyof GeoColumns,
  found: readonly number[],
  names: readonly string[],
  chosen: GeoColumns,
): string {
  const description = { id: 'ID', lat: 'latitude', lon: 'longitude' }[field]
  const list = (some: readonly string[]) =>
    some
      .slice(0, 30)
      .map(name => name.trim().slice(0, 60))
      .join(', ')
  if (found.length > 1)
    return `several columns could be the ${description} (${list(found.map(i => names[i]!))}); choose one with --${field}, or rename the others`
  const missing = chosen[field] === undefined ? `no ${description} column` : `no column "${chosen[field]}"`
  return names.length === 0 ? missing : `${missing}; --${field} COLUMN names one of ${list(names)}`
}

/** A column named `id` declares its values to be IDs. Any other choice of ours is a guess. */
export function guessedColumnOf(name: string, chosen: GeoColumns): string | null {
  return chosen.id !== undefined || name.trim().toLowerCase() === 'id' ? null : name.trim()
}

/** Accepts a decimal point or comma, the minus sign U+2212, and a degree sign. Returns undefined beyond ±`max`. */
export function degreesOf(value: string | undefined, max: number): number | undefined {
  const text = (value ?? '').trim().replaceAll('\u2212', '-').replace(/ ?°$/, '')
  if (!/^[+-]?([0-9]+([.,][0-9]*)?|[.,][0-9]+)(e[+-]?[0-9]+)?$/i.test(text)) return undefined
  const degrees = Number(text.replace(',', '.'))
  return Math.abs(degrees) <= max ? degrees : undefined
}
