/** The text of `top`. A terminal gets what fits on its screen, and a pipe gets everything. */
import type { TopRates, TopResponse, TopRow } from '../../../base/gen/roundhouse/v1/admin.ts'
import { bytesText, formatDuration } from '../../../base/lib/units.ts'
import type { Colors } from '../core/colors.ts'
import { shortened, widthOf, wrapped } from '../core/fit.ts'
import { countText, quoted } from '../core/print.ts'
import { table } from '../core/table.ts'

/** Both are infinite for a pipe. */
export interface Screen {
  readonly columns: number
  readonly lines: number
}

/** Columns are omitted until the names have this width. */
const nameColumnsMin = 20
const nodeColumnsMax = 16
const gapColumns = 2
/** The columns in the order in which they are omitted. Those that rank the rows come last. */
const omittedBySort: Readonly<Record<string, readonly string[]>> = {
  calls: ['BYTES/S', 'TIME/S', 'SHARD', 'LEADER', 'CALLED', 'WRITES/S', 'READS/S'],
  bytes: ['TIME/S', 'WRITES/S', 'READS/S', 'SHARD', 'LEADER', 'CALLED', 'BYTES/S'],
  time: ['BYTES/S', 'WRITES/S', 'READS/S', 'SHARD', 'LEADER', 'CALLED', 'TIME/S'],
}

export function topText(colors: Colors, top: TopResponse, shard: number | undefined, screen: Screen): string {
  const { by, durationMs, total } = top
  const [reads, writes, bytes, time] = ratesText(total!)
  const scope = shard === undefined ? 'all shards' : `shard ${shard}`
  const rates = `${reads} reads/s, ${writes} writes/s, ${bytes}/s${time === '-' ? '' : `, ${time}/s`}`
  const summary = wrapped(`${scope} over ${formatDuration(durationMs)}: ${rates}`, screen.columns)
  const notes = Number.isFinite(screen.lines) ? gapsText(top, screen.columns) : []
  if (top.rows.length === 0) return [summary, '', `no calls to list by ${by}`, ...notes].join('\n')
  // The blank line, the head of the table and the cursor take one line each.
  const space = screen.lines - summary.split('\n').length - notes.length - 3
  const rows = top.rows.length <= space ? top.rows : top.rows.slice(0, Math.max(1, space - 1))
  const omitted = top.rows.length - rows.length
  if (omitted > 0) notes.unshift(`-o json or a pipe shows ${countText(omitted, 'more row')}`)
  return [summary, '', rowsTable(colors, { ...top, rows }, screen.columns), ...notes].join('\n')
}

function gapsText({ missingNodes }: TopResponse, columns: number): string[] {
  return missingNodes.length === 0
    ? []
    : [shortened(`calls are missing (no response): ${missingNodes.join(', ')}`, columns, 0)].flat()
}

function rowsTable(colors: Colors, { by, sort, rows }: TopResponse, columns: number): string {
  const isFitted = Number.isFinite(columns)
  const nodeText = (nodeId: string) => (isFitted ? shortened(nodeId, nodeColumnsMax) : nodeId)
  const head = ['SHARE', 'READS/S', 'WRITES/S', 'BYTES/S', 'TIME/S', 'CALLED', 'SHARD', 'LEADER']
  const cells = rows.map(row => [
    `${(100 * row.share).toFixed(1)}%`,
    ...ratesText(row.rates!),
    calledText(row, nodeText),
    String(row.shard ?? '-'),
    nodeText(row.leader || '-'),
  ])
  const names = rows.map(row => (by === 'shard' ? '' : nameText(row)))
  const widths = head.map(
    (title, i) => gapColumns + Math.max(title.length, ...cells.map(row => widthOf(row[i]!))),
  )
  const wanted = Math.min(nameColumnsMin, Math.max(by.length, ...names.map(widthOf)))
  const empty = head.filter((_, i) => cells.every(row => row[i] === '-'))
  const omitted = new Set<string>()
  const left = () => widths.reduce((rest, width, i) => (omitted.has(head[i]!) ? rest : rest - width), columns)
  for (const title of [...empty, ...(omittedBySort[sort] ?? [])]) if (left() < wanted) omitted.add(title)
  const isShown = (_: unknown, i: number) => !omitted.has(head[i]!)
  // The name comes last, so that a long one does not push the other columns aside in a pipe.
  return table(
    colors,
    [...head.filter(isShown), by === 'shard' ? '' : by.toUpperCase()],
    cells.map((row, i) => [...row.filter(isShown), shortened(names[i]!, left())]),
  )
}

/** The node with the largest share, and that share if clients have called others too. */
function calledText({ calledNodes: [first, second] }: TopRow, nodeText: (nodeId: string) => string): string {
  if (first === undefined) return '-'
  return nodeText(first.nodeId) + (second === undefined ? '' : `:${Math.round(100 * first.share)}%`)
}

function nameText({ kind, name, database, partition, user }: TopRow): string {
  if (kind === 'command') return String(name)
  const text = name === undefined ? '(hidden)' : quoted(name)
  if (kind === 'geo' || kind === 'channel') return `${text} (${kind})`
  if (partition !== undefined) return `${text}/${partition}`
  if (user !== '') return `${text} (user ${quoted(Buffer.from(user))})`
  return database === 0 ? text : `${text} (database ${database})`
}

function ratesText({ readsPerSecond, writesPerSecond, bytesPerSecond, timeUsPerSecond }: TopRates): string[] {
  const time = timeUsPerSecond === undefined ? '-' : `${rateText(timeUsPerSecond / 1_000)} ms`
  return [rateText(readsPerSecond), rateText(writesPerSecond), bytesText(bytesPerSecond), time]
}

const rateText = (rate: number) => rate.toFixed(rate > 0 && rate < 10 ? 1 : 0)
