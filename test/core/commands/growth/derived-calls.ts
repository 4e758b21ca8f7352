/**
 * Calls that follow from the description of a Redis command. The tables of calls add one for each command that they do not list, so
 * a new command is tested without a line in them. It needs one only if its usage has options, or arguments of a special form.
 */
import type { Command, RedisGroup } from '../../../../src/core/commands/command.ts'
import { commands } from '../../../../src/core/commands/table.ts'

export type KeysByGroup = Partial<Record<RedisGroup, string>>

/** The large keys of data.ts. */
export const largeKeys: KeysByGroup = {
  generic: ':text',
  string: ':text',
  bitmap: ':text',
  hash: ':hash',
  list: ':list',
  set: ':set',
  'sorted-set': ':zset',
  hyperloglog: ':visitors',
  geo: ':places',
  stream: ':stream',
}

/** `key`, then values, then perhaps a repetition of the last one or `[count]`. */
const plainUsage = /^key((?: [a-z]+)*?)(?: ([a-z]+) \[\2 …\]| (\[count\]))?$/

const wordFor = (name: string) => (/^(field|member|element)$/.test(name) ? 'm7' : '1')

/** Returns null unless the usage is plain. With `isLarge`, it asks for much work, in the notation of stalls/large-calls.ts. */
export function derivedCall(
  { name, usage, redis }: Command,
  keys: KeysByGroup,
  isLarge = false,
): string | null {
  const key = redis && keys[redis.group]
  const match = plainUsage.exec(usage)
  if (key === undefined || match === null) return null
  const [, values, repeated, count] = match
  const words = [name, key, ...values!.split(' ').slice(1).map(wordFor)]
  if (repeated !== undefined) words.push(isLarge ? `… ${wordFor(repeated).slice(0, -1)}#` : wordFor(repeated))
  else if (isLarge && count !== undefined) words.push('99999')
  else if (isLarge) return null
  return words.join(' ')
}

/** Returns calls of the commands that `listed` lacks. A line of it starts with names, separated by `|`. */
export function derivedCalls(listed: readonly string[], keys: KeysByGroup, isLarge = false): string[] {
  const names = new Set(listed.flatMap(line => line.split(' ')[0]!.split('|')))
  return [...commands.values()].flatMap(each =>
    names.has(each.name) ? [] : (derivedCall(each, keys, isLarge) ?? []),
  )
}
