import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { plainLine } from '../../../../src/tools/cli/core/plain-line.ts'
import { yargsLine } from '../../../../src/tools/cli/core/yargs-line.ts'
import { geoSubcommands } from '../../../../src/tools/cli/geo/geo.ts'
import { areaOf, metersOf } from '../../../../src/tools/cli/geo/text.ts'

describe('an area on the command line', () => {
  it('may start with a minus sign', () => {
    for (const line of [plainLine, (args: string[]) => yargsLine(args, geoSubcommands, 80)] as const) {
      const found = line(['geo', 'within', 'fleet', '--circle', '-33.4,151.2,6km'], geoSubcommands)
      assert.ok(found !== null && 'parsed' in found)
      assert.deepEqual([found.parsed.circle, found.parsed._], ['-33.4,151.2,6km', ['geo', 'within', 'fleet']])
      const saved = line(['geo', 'save', 'fleet', '-5', '-33.4', '-1'], geoSubcommands)
      assert.ok(saved !== null && 'parsed' in saved)
      assert.deepEqual(saved.parsed._, ['geo', 'save', 'fleet', '-5', '-33.4', '-1'])
    }
    const circle = { latitude: -33.4, longitude: 151.2, meters: 6_000 }
    assert.deepEqual(areaOf({ circle: '-33.4,151.2,6km' }), { circle })
    assert.deepEqual(
      ['5', '5m', '1.5km', '1mi'].map(text => metersOf(text, '')),
      [5, 5, 1_500, 1_609.344],
    )
  })
})
