/** List commands. LPOS has its own file. */

import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { End } from '../../keyspace/types/list-forms.ts'
import { read, write } from '../command.ts'
import { isRowOf, removal, removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import { readPop } from '../shared/counted-keys.ts'
import { rejectIndex, rejectNoSuchKey, rejectSyntax } from '../shared/errors.ts'
import { parseInt64 } from '../shared/integer.ts'
import { parseIndex, popCommand, pushCommand, pushIfExistsCommand } from '../shared/lists.ts'
import { moveElement } from '../shared/move-element.ts'
import { count, done, nil, rowList, valueOrNil } from '../shared/replies.ts'
import { countOption } from '../shared/work.ts'
import { lpos } from './lpos.ts'

const lpush = pushCommand('LPUSH', 'head')

const rpush = pushCommand('RPUSH', 'tail')

const lpop = popCommand('LPOP', 'head')

const rpop = popCommand('RPOP', 'tail')

const llen = read({
  name: 'LLEN',
  summary: 'Returns the length of a list',
  usage: 'key',
  redis: { since: '1.0.0', group: 'list', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: (keyspace, [key]) => count(keyspace.lists.count(key!)),
})

const lrange = read({
  name: 'LRANGE',
  summary: 'Returns the elements from start to stop, inclusive; -1 is the last element',
  usage: 'key start stop',
  redis: { since: '1.0.0', group: 'list', reply: 'array' },
  check(args) {
    parseIndex(args[1]!)
    parseIndex(args[2]!)
  },
  run: (keyspace, [key, start, stop]) =>
    rowList(
      keyspace.lists.range(key!, parseIndex(start!), parseIndex(stop!)),
      'values',
      'ask for a shorter range',
      keyspace.keys.limits,
    ),
})

const lindex = read({
  name: 'LINDEX',
  summary: 'Returns the element at an index; 0 is the first and -1 the last',
  usage: 'key index',
  redis: { since: '1.0.0', group: 'list', reply: 'bulk' },
  check: args => void parseIndex(args[1]!),
  run: (keyspace, [key, index]) => valueOrNil(keyspace.lists.at(key!, parseIndex(index!))),
})

/**
 * The Redis form has an index and one element. Every other form is GOKV's, which replaces all elements. The GOKV form
 * therefore cannot set a list of two elements whose first is an integer.
 */
const lset = write({
  name: 'LSET',
  summary: 'Sets the element at an index',
  usage: 'key index element',
  returns: 'custom',
  rights: writeOnly,
  arity: { min: 2, max: Number.POSITIVE_INFINITY },
  redis: {
    since: '1.0.0',
    group: 'list',
    flags: 'denyoom',
    reply: 'ok',
    arity: { min: 3, max: 3 },
    check: args => void parseIndex(args[1]!),
  },
  run(keyspace, [key, ...elements]) {
    const [index, element] = elements
    if (elements.length !== 2 || parseInt64(index!) === undefined) {
      keyspace.lists.replace(key!, elements)
      return done
    }
    const at = parseIndex(index!)
    const outcome = keyspace.lists.setAt(key!, at, element!)
    if (outcome === 'no-key') rejectNoSuchKey(key!)
    if (outcome === 'out-of-range') rejectIndex(at)
    return done
  },
})

const ltrim = write({
  name: 'LTRIM',
  summary: 'Trims a list to the elements from start to stop, inclusive',
  usage: 'key start stop',
  rights: writeOnly,
  events: removes('ltrim'),
  redis: { since: '1.0.0', group: 'list', reply: 'ok' },
  frees: true,
  check(args) {
    parseIndex(args[1]!)
    parseIndex(args[2]!)
  },
  run(keyspace, [key, start, stop]) {
    keyspace.lists.trim(key!, parseIndex(start!), parseIndex(stop!))
    return done
  },
})

const lrem = write({
  name: 'LREM',
  summary:
    'Removes the first count occurrences of an element, the last ones if count is negative, or all if it is 0',
  usage: 'key count element',
  rights: writeOnly,
  events: removes('lrem'),
  work: 'unbounded',
  redis: { since: '1.0.0', group: 'list', reply: 'integer' },
  frees: true,
  check: args => void parseIndex(args[1]!),
  run: (keyspace, [key, wanted, element]) =>
    count(keyspace.lists.removeEqual(key!, parseIndex(wanted!), element!)),
})

const lpushx = pushIfExistsCommand('LPUSHX', 'head')

const rpushx = pushIfExistsCommand('RPUSHX', 'tail')

const linsert = write({
  name: 'LINSERT',
  summary:
    'Inserts an element before or after the first occurrence of pivot; returns the new length, or -1 if pivot is not found',
  usage: 'key BEFORE | AFTER pivot element',
  rights: writeOnly,
  redis: { since: '2.2.0', group: 'list', flags: 'denyoom', keyFlags: 'RW insert', reply: 'integer' },
  work: 'unbounded',
  check: args => void sideOf(args),
  run: (keyspace, args) => count(keyspace.lists.insertBeside(args[0]!, args[2]!, args[3]!, sideOf(args))),
})

/** Throws SYNTAX. */
function sideOf([, side]: readonly Bytes[]): 'before' | 'after' {
  const word = toLatin1(side!).toLowerCase()
  return word === 'before' || word === 'after' ? word : rejectSyntax('expected BEFORE or AFTER')
}

const lmove = write({
  name: 'LMOVE',
  summary: 'Moves an element from one end of a list to one end of another list',
  usage: 'source destination LEFT | RIGHT LEFT | RIGHT',
  events: (args, isGone, row) => moveEvents(args, isGone, row, endOf(args[2]!), endOf(args[3]!)),
  keys: 'pair',
  takes: true,
  redis: { since: '6.2.0', group: 'list', flags: 'denyoom', reply: 'bulk' },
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
  return word === 'RIGHT' ? 'tail' : rejectSyntax('expected LEFT or RIGHT for both lists')
}

/** The source and the destination may be the same key. */
function moveEvents(args: readonly Bytes[], isGone: boolean, row: string, from: End, to: End): string {
  const events = isRowOf(row, args[1]!) ? [to === 'head' ? 'lpush' : 'rpush'] : []
  if (isRowOf(row, args[0]!)) events.push(removal(from === 'head' ? 'lpop' : 'rpop', isGone))
  return events.join(' ')
}

const rpoplpush = write({
  name: 'RPOPLPUSH',
  summary: 'Moves the last element of a list to the head of another list',
  usage: 'source destination',
  events: (args, isGone, row) => moveEvents(args, isGone, row, 'tail', 'head'),
  keys: 'pair',
  takes: true,
  redis: { since: '1.2.0', group: 'list', flags: 'denyoom', reply: 'bulk' },
  run: (keyspace, [source, destination]) => moveElement(keyspace, source!, destination!, 'tail', 'head'),
})

const lmpop = write({
  name: 'LMPOP',
  summary: 'Removes and returns elements from one end of the first list that is not empty',
  usage: 'numkeys key [key …] LEFT | RIGHT [COUNT count]',
  events: (args, isGone) =>
    removal(readPop(args, ['LEFT', 'RIGHT']).side === 'LEFT' ? 'lpop' : 'rpop', isGone),
  keys: 'counted',
  takes: true,
  redis: { since: '7.0.0', group: 'list', reply: 'popped' },
  across: 'pop',
  work: countOption(1),
  frees: true,
  check: args => void readPop(args, ['LEFT', 'RIGHT']),
  run(keyspace, args) {
    const { keys, side, count } = readPop(args, ['LEFT', 'RIGHT'])
    const key = keys.find(key => keyspace.lists.count(key) > 0)
    if (key === undefined) return nil
    const popped = keyspace.lists.pop(key, side === 'LEFT' ? 'head' : 'tail', count)!
    return { kind: 'list', items: [{ key }, ...popped.map(value => ({ value }))] }
  },
})

export const listCommands = [
  lpush,
  rpush,
  lpop,
  rpop,
  llen,
  lrange,
  lindex,
  lset,
  ltrim,
  lrem,
  lpushx,
  rpushx,
  linsert,
  lpos,
  lmove,
  rpoplpush,
  lmpop,
]
