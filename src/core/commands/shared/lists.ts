import type { Bytes } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import type { End } from '../../keyspace/types/list-forms.ts'
import { type Command, write } from '../command.ts'
import { removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import { pushedElements } from './element-slices.ts'
import { rejectNotPositive } from './errors.ts'
import { parseAmount, parseInt64 } from './integer.ts'
import { count, nil, valueList, valueOrNil } from './replies.ts'
import { secondArgument } from './work.ts'

/** Defines LPUSH and RPUSH. */
export function pushCommand(name: string, end: End): Command {
  return write({
    name,
    summary: `Adds elements to the ${end} of a list one by one, and returns its new length`,
    usage: 'key element [element …]',
    rights: writeOnly,
    redis: { since: '1.0.0', group: 'list', flags: 'denyoom fast', keyFlags: 'RW insert', reply: 'integer' },
    slices: pushedElements,
    run: (keyspace, [key, ...elements]) => count(keyspace.lists.push(key!, elements, end)),
  })
}

export function pushIfExistsCommand(name: string, end: End): Command {
  return write({
    name,
    summary: `Adds elements to the ${end} of a list only if it exists, and returns its length`,
    usage: 'key element [element …]',
    events: end === 'head' ? 'lpush' : 'rpush',
    rights: writeOnly,
    redis: { since: '2.2.0', group: 'list', flags: 'denyoom fast', keyFlags: 'RW insert', reply: 'integer' },
    slices: pushedElements,
    run: ({ lists }, [key, ...elements]) =>
      count(lists.count(key!) === 0 ? 0 : lists.push(key!, elements, end)),
  })
}

/** Defines LPOP and RPOP. They return one element or nil, or a list if a count is given. */
export function popCommand(name: string, end: End): Command {
  return write({
    name,
    summary: `Removes and returns one element, or count elements, from the ${end} of a list`,
    usage: 'key [count]',
    arity: { min: 1, max: 2 },
    events: removes(name.toLowerCase()),
    returns: { default: 'value', count: 'maybeList' },
    takes: true,
    work: secondArgument,
    redis: {
      since: '1.0.0',
      group: 'list',
      flags: 'fast',
      reply: args => (args.length === 1 ? 'bulk' : 'array'),
      check: checkRedisCount,
    },
    frees: true,
    check: args => void (args[1] === undefined || parseCount(args[1])),
    run(keyspace, [key, text]) {
      const popped = keyspace.lists.pop(key!, end, text === undefined ? 1 : parseCount(text))
      if (popped === undefined) return nil
      return text === undefined ? valueOrNil(popped[0]) : valueList(popped, 'pop fewer at once')
    },
  })
}

/** Redis reports a count that is not an integer as not positive. Throws NOT_POSITIVE. */
export function checkRedisCount([, count]: readonly Bytes[]): void {
  if (count !== undefined && parseInt64(count) === undefined) rejectNotPositive(count)
}

/** Parses an index, where -1 is the last element. Huge indexes are clamped, because they are all out of range. */
export function parseIndex(text: Bytes): number {
  return clamped(parseAmount(text))
}

/** Throws NOT_INTEGER, NOT_POSITIVE. */
export function parseCount(text: Bytes): number {
  const amount = parseAmount(text)
  if (amount < 0n) rejectNotPositive(text)
  return clamped(amount)
}

function clamped(amount: bigint): number {
  const max = BigInt(2 * limits.elementsMax)
  return Number(amount > max ? max : amount < -max ? -max : amount)
}
