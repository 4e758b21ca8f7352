/**
 * Renders a window as text, with one row per operation in call order and a bar from call to return. The axis counts
 * events instead of time, because only overlap matters.
 *
 *   line   process  operation  result
 *    4–5   1        write 1    ok      ├──┤
 *    6–7   2        write 2    ok            ├──┤
 *    8–9   1        read       1                   ├──┤
 */
import { callText, type Operation, valueText } from './operation.ts'

/** Only this many operations are shown. They are the last ones, because the ordering fails at the end. */
export const rowsMax = 60
const barColumnsMin = 24
/** Maximum number of columns between two events. */
const gapMax = 4

/** Returns lines without line breaks. The bars are scaled to fit within `columns` if possible. */
export function timeline(operations: readonly Operation[], columns: number): string[] {
  const shown = operations.slice(-rowsMax)
  const hasTimes = shown.some(each => each.calledMs !== null)
  const texts = [
    ['line', 'process', 'operation', 'result', ...(hasTimes ? ['ms'] : [])],
    ...shown.map(each => [
      each.returnedAt === Number.POSITIVE_INFINITY
        ? `${each.calledAt}–`
        : `${each.calledAt}–${each.returnedAt}`,
      each.process,
      callText(each),
      resultText(each),
      ...(hasTimes ? [timesText(each)] : []),
    ]),
  ]
  const widths = texts[0]!.map((_, column) => Math.max(...texts.map(row => row[column]!.length)))
  const bars = barsOf(shown, columns - widths.reduce((sum, each) => sum + each + 2, 2))
  const lines = texts.map((row, index) =>
    `  ${row.map((text, column) => text.padEnd(widths[column]!)).join('  ')}  ${bars[index - 1] ?? ''}`.trimEnd(),
  )
  if (operations.length > shown.length)
    lines.unshift(`  … ${operations.length - shown.length} earlier operations`)
  return lines
}

function resultText({ result, returnedAt }: Operation): string {
  if (returnedAt === Number.POSITIVE_INFINITY) return 'unknown'
  return result === undefined ? 'ok' : valueText(result)
}

function timesText({ calledMs, returnedMs }: Operation): string {
  const text = (ms: number | null) => (ms === null ? '' : ms.toFixed(3))
  return `${text(calledMs)}–${text(returnedMs)}`
}

function barsOf(operations: readonly Operation[], columns: number): string[] {
  const positions = [...new Set(operations.flatMap(each => [each.calledAt, each.returnedAt]))].sort(
    (a, b) => a - b,
  )
  const gap = Math.min(
    gapMax,
    Math.max(1, Math.floor(Math.max(columns, barColumnsMin) / Math.max(1, positions.length - 1))),
  )
  const columnOf = new Map(positions.map((index, rank) => [index, rank * gap]))
  return operations.map(({ calledAt, returnedAt }) => {
    const from = columnOf.get(calledAt)!
    const to = columnOf.get(returnedAt)!
    const end = returnedAt === Number.POSITIVE_INFINITY ? '▶' : '┤'
    return `${' '.repeat(from)}├${'─'.repeat(Math.max(0, to - from - 1))}${end}`
  })
}
