/**
 * Fuzzes Loggerhead lines. A parsed request passes the node's validation, and all else gets Loggerhead's error texts.
 */

import type { Prng } from '../../src/base/lib/prng.ts'
import { parseCall } from '../../src/core/commands/table.ts'
import { LineSplitter } from '../../src/wire/loggerhead/lines.ts'
import { readQuery } from '../../src/wire/loggerhead/queries.ts'
import type { Family } from './family.ts'

const words = [
  ...[
    'SAVE',
    'DELETE',
    'GET',
    'POLY',
    'SUBPOLY',
    'true',
    'fleet',
    'truck7',
    '',
    ' ',
    '0',
    '-0',
    '33.5',
    '-112.2',
    '180',
    '-180',
    '90',
  ],
  ...[
    '1e1',
    '1e-999',
    '1e999',
    'NaN',
    '-Inf',
    '0x1p3',
    '90.00000000000001',
    '540',
    '-1e300',
    '\r',
    '\n',
    '\0',
    'ÿ',
  ],
]

const lines: Family = {
  name: 'loggerhead-line',
  rejects: 'an answer in words',
  share: 1,
  open: async () => ({
    run(random: Prng) {
      const shape = [...words.slice(random.below(4)).slice(0, 1)]
      for (let more = random.below(9); more > 0; more--) shape.push(words[random.below(words.length)]!)
      const noise = random.below(4) === 0 ? Buffer.from(random.bytes(random.below(40))) : Buffer.alloc(0)
      const text = Buffer.concat([Buffer.from(shape.join(' '), 'latin1'), noise, Buffer.from('\n')])
      const splitter = new LineSplitter()
      const splitAt = random.below(text.length)
      let requested = 0
      for (const piece of [text.subarray(0, splitAt), text.subarray(splitAt)])
        for (const line of splitter.push(piece))
          for (const port of ['read', 'write'] as const) {
            const query = readQuery(line!, port)
            if (query.kind === 'response') continue
            requested++
            if (query.kind !== 'area' && query.kind !== 'subscription') parseCall(query.command, query.args)
            else parseCall('GEO.WITHIN', [query.namespace, ...query.box.map(word => Buffer.from(word))])
          }
      return requested > 0 ? 'taken' : 'rejected'
    },
  }),
}

export const loggerheadFamilies = [lines]
