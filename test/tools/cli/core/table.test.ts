import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { stripVTControlCharacters } from 'node:util'
import { colorsFor } from '../../../../src/tools/cli/core/colors.ts'
import { table } from '../../../../src/tools/cli/core/table.ts'

const colors = colorsFor({ isTerminal: true }, {})

describe('a table', () => {
  it('aligns columns by their width in a terminal', () => {
    const rows = [
      ['注文', 1],
      ['e\u0301', colors.red('two\nlines')],
      ['', ''],
    ]
    assert.deepEqual(stripVTControlCharacters(table(colors, ['ID', 'N'], rows)).split('\n'), [
      'ID    N',
      '注文  1',
      'e\u0301     two',
      '      lines',
      '',
    ])
  })

  it('takes a row for every partition of a cluster', () => {
    const rows = Array.from({ length: 50_000 }, (_, i) => [i, 'x'])
    const lines = table(colors, ['ID', 'N'], rows).split('\n')
    assert.deepEqual([lines.length, lines[1], lines.at(-1)], [50_001, '0      x', '49999  x'])
  })
})
