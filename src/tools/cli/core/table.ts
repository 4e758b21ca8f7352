import Table from 'cli-table3'
import type { Colors } from './colors.ts'

/** A table without borders, so that tools such as awk can split it. */
export function table(
  colors: Colors,
  head: readonly string[],
  rows: readonly (readonly (string | number)[])[],
): string {
  const grid = new Table({
    head: head.map(each => colors.bold(each)),
    style: { head: [], border: [], 'padding-left': 0, 'padding-right': 2 },
    chars: Object.fromEntries(frame.map(part => [part, ''])),
  })
  for (const row of rows) grid.push(row.map(String))
  return grid
    .toString()
    .split('\n')
    .map(line => line.trimEnd())
    .join('\n')
}

const frame = [
  ...['top', 'top-mid', 'top-left', 'top-right', 'bottom', 'bottom-mid', 'bottom-left', 'bottom-right'],
  ...['left', 'left-mid', 'mid', 'mid-mid', 'right', 'right-mid', 'middle'],
]
