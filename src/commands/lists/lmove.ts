import type { End } from '../../keyspace/types/lists.ts'
import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import { write } from '../command.ts'
import { moveElement } from '../shared/move-element.ts'
import { refuseSyntax } from '../shared/refusals.ts'

export const lmove = write({
  name: 'LMOVE',
  summary: 'Moves an element from an end of a list to an end of another in the same slot',
  usage: 'source destination LEFT | RIGHT LEFT | RIGHT',
  keys: 'pair',
  takes: true,
  redis: { since: '6.2.0', group: 'list', flags: 'denyoom', reply: 'bulk' },
  since: 3,
  check([, , from, to]) {
    endOf(from!)
    endOf(to!)
  },
  run: (keyspace, [source, destination, from, to]) =>
    moveElement(keyspace, source!, destination!, endOf(from!), endOf(to!)),
})

/** Throws SYNTAX. */
function endOf(text: Bytes): End {
  const word = toLatin1(text).toUpperCase()
  if (word === 'LEFT') return 'head'
  return word === 'RIGHT' ? 'tail' : refuseSyntax('LEFT or RIGHT, twice')
}
