import stringWidth from 'string-width'
import type { Colors } from './colors.ts'

const gap = 2

/** A table without borders, so that tools such as awk can split it. A cell with line breaks continues in its column. */
export function table(
  colors: Colors,
  head: readonly string[],
  rows: readonly (readonly (string | number)[])[],
): string {
  const lines = [head.map(each => colors.bold(each)), ...rows]
    .flatMap(linesOf)
    .map(cells => cells.map(text => ({ text, width: stringWidth(text) })))
  const widths: number[] = []
  for (const cells of lines)
    for (const [i, { width }] of cells.entries()) widths[i] = Math.max(widths[i] ?? 0, width)
  return lines
    .map(cells =>
      cells
        .map(({ text, width }, i) => text + ' '.repeat(widths[i]! - width + gap))
        .join('')
        .trimEnd(),
    )
    .join('\n')
}

function linesOf(row: readonly (string | number)[]): string[][] {
  const cells = row.map(cell => String(cell).split('\n'))
  const height = Math.max(...cells.map(({ length }) => length))
  return Array.from({ length: height }, (_, line) => cells.map(cell => cell[line] ?? ''))
}
