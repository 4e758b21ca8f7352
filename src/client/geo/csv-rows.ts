/** Reads geo objects from CSV with any common separator. Titles and notes may precede the header. */
import { CsvError, type Options, parse } from 'csv-parse/sync'
import { amount } from '../../base/lib/plural.ts'
import { isFormula } from './export.ts'
import { idOfText } from './id-text.ts'
import {
  columnError,
  degreesOf,
  findColumns,
  findIdColumns,
  type GeoColumns,
  guessedColumnOf,
  type Row,
  UnknownFormat,
} from './row.ts'

const delimiters = [',', ';', '\t', '|']
/** The header must be among this many lines. */
const headerLinesMax = 50

/** Quotes inside an unquoted cell, as in `5" pipe`, are text. Cell counts are checked here, row by row. */
const lenient: Options = { record_delimiter: '\n', relax_quotes: true, relax_column_count: true }

interface Header {
  readonly names: readonly string[]
  /** The number of the header's last line. */
  readonly line: number
  readonly options: Options & { readonly delimiter: string }
}

interface CsvRecord {
  /** The line on which the record starts. */
  readonly line: number
  readonly cells: readonly string[]
}

/** Throws UnknownFormat. */
export function* csvRows(text: string, chosen: GeoColumns): Generator<Row> {
  const lines = text.split('\n')
  const header = findHeader(lines.slice(0, headerLinesMax), chosen)
  const { names } = header
  const only = (field: keyof GeoColumns, found: readonly number[]) => {
    if (found.length === 1) return found[0]!
    throw new UnknownFormat(`line ${header.line}: ${columnError(field, found, names, chosen)}`)
  }
  const lat = only('lat', findColumns('lat', names, chosen))
  const lon = only('lon', findColumns('lon', names, chosen))
  const id = only('id', findIdColumns(names, chosen, names[lat]))
  const guessedColumn = guessedColumnOf(names[id]!, chosen)
  const records = recordsOf(lines, header)
  const width = names.findLastIndex(name => name.trim() !== '') + 1
  // Some programs end every row with a separator. In only some rows, it means that their cells have shifted.
  const isUniform = records.every(({ cells }) => cells.length === records[0]!.cells.length)
  const isPadded = isUniform && (records.length > 1 || Math.max(lat, lon) === width - 1)
  // Any cell of a short row may be the missing one.
  const cellsMin = isPadded ? width : names.length
  const hasShifted = (cells: readonly string[]) =>
    (cells.length > names.length && (!isPadded || cells.slice(names.length).some(isFilled))) ||
    // A spreadsheet pads the header to the longest row, so the last number of a shifted row has no column name.
    degreesOf(cells[width], Number.POSITIVE_INFINITY) !== undefined
  const looksLikeRow = (line: string) => {
    const cells = line.split(header.options.delimiter)
    return isPosition(cells[lat], cells[lon])
  }
  for (const { line, cells } of records) {
    const where = `line ${line}`
    if (
      cells.some((cell, i) => i !== id && cell.includes('\n') && cell.split('\n').slice(1).some(looksLikeRow))
    )
      throw new UnknownFormat(`${where}: a quoted cell contains the following rows; close its quote`)
    const isShort = cells.length < cellsMin
    if (isShort || hasShifted(cells)) {
      const delimiter = JSON.stringify(header.options.delimiter)
      const fix = isShort
        ? `${cellsMin}; add a ${delimiter} for each empty cell`
        : `${width}; put quotes around cells that contain ${delimiter}`
      yield { where, error: `the row has ${amount(cells.length, 'cell')} but the header has ${fix}` }
      continue
    }
    const others = () =>
      names.flatMap((name, i) => (i === lat || i === lon ? [] : [[name, cells[i]] as const]))
    yield {
      where,
      id: idOfText(unguarded(cells[id])),
      guessedColumn,
      latitude: cells[lat],
      longitude: cells[lon],
      others,
    }
  }
}

const isFilled = (cell: string) => cell.trim() !== ''

const isPosition = (latitude: string | undefined, longitude: string | undefined) =>
  degreesOf(latitude, 90) !== undefined && degreesOf(longitude, 180) !== undefined

/** Removes the apostrophe that `geo export` puts before a formula. */
const unguarded = (cell = '') => (cell.startsWith("'") && isFormula(cell) ? cell.slice(1) : cell)

/** Plain column names come first, because a title such as "Start lat, start lon" looks like compound ones. */
function findHeader(lines: readonly string[], chosen: GeoColumns): Header {
  const candidates = delimiters.flatMap(delimiter => headerCandidates(lines, delimiter))
  for (const allowsCompounds of [false, true])
    for (const header of candidates) {
      const [lat] = findColumns('lat', header.names, chosen, allowsCompounds)
      const [lon] = findColumns('lon', header.names, chosen, allowsCompounds)
      if (lat !== undefined && lon !== undefined && lat !== lon) return header
    }
  const widest = candidates.reduce<Header | null>(
    (a, b) => (b.names.length > (a?.names.length ?? 0) ? b : a),
    null,
  )
  const names = widest?.names ?? []
  const field = findColumns('lat', names, chosen).length === 0 ? 'lat' : 'lon'
  throw new UnknownFormat(
    `no header with a latitude and a longitude: ${columnError(field, [], names, chosen)}`,
  )
}

function headerCandidates(lines: readonly string[], delimiter: string): Header[] {
  return lines.flatMap((first, start) => {
    if (!first.includes(delimiter)) return []
    // A header written as `id, lat, lon` shows that spaces around cells are layout, not data.
    const isSpaced = first.includes(`${delimiter} `) || first.includes(` ${delimiter}`)
    try {
      // Each line is tried separately, so that a stray quote in a title cannot hide the header.
      const [names = []] = parse(lines.slice(start).join('\n'), { ...lenient, delimiter, to: 1 })
      const trim = isSpaced && names.some(name => name !== name.trim())
      const options = { ...lenient, delimiter, trim }
      const trimmed = trim ? parse(lines.slice(start).join('\n'), { ...options, to: 1 })[0]! : names
      return [{ names: trimmed, line: start + lineCountOf(names), options }]
    } catch (error) {
      if (error instanceof CsvError) return []
      throw error
    }
  })
}

function lineCountOf(cells: readonly string[]): number {
  return cells.reduce((count, cell) => (cell.includes('\n') ? count + cell.split('\n').length - 1 : count), 1)
}

/** The non-empty records after the header. A quoting error is fatal, because nothing after it can be trusted. */
function recordsOf(lines: readonly string[], { line: headerLine, options }: Header): CsvRecord[] {
  const records: CsvRecord[] = []
  let line = headerLine + 1
  const onRecord = (cells: string[]) => {
    const count = lineCountOf(cells)
    // Leniency must not let a later cell's opening quote close an unclosed one, so a multi-line record is parsed strictly.
    if (count > 1)
      parse(lines.slice(line - 1, line - 1 + count).join('\n'), { ...options, relax_quotes: false })
    if (cells.some(isFilled)) records.push({ line, cells })
    line += count
    return null
  }
  try {
    parse(lines.slice(headerLine).join('\n'), { ...options, on_record: onRecord })
  } catch (error) {
    if (!(error instanceof CsvError)) throw error
    throw new UnknownFormat(
      `line ${line}: a quote is not closed where its cell ends; write "" for a quote inside a cell`,
    )
  }
  return records
}
