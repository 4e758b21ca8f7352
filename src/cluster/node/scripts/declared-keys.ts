/**
 * Recognizes scripts that can use only the keys that their call declares, as locks and rate limiters do.
 *
 * The proof: a script reaches data only through `redis.call` and `redis.pcall`, and reaches the table `redis` only by its name or
 * through `indirect`. This file removes from the source every call whose only key is `KEYS[n]`, or a local variable that was
 * initialized with it, and every other use of these names that can neither change nor shadow them. If none of the names is left,
 * they keep their values, and there is no other call.
 */

import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Command, CommandTable } from '../../../core/commands/command.ts'

/** A longer script is not examined. */
const bodyBytesMax = 8 * 1024

/** The globals that give access to other globals, or run code that is not in the source. */
const indirect: readonly string[] = ['_G', 'getfenv', 'setfenv', 'load', 'loadstring']

/** A long comment or string, a short comment, a short string, a name or number, an operator. Each may end with the source. */
const token =
  /(?:--)?\[(=*)\[[\s\S]*?(?:\]\1\]|$)|--[^\n\r]*|(["'])(?:\\[\s\S]|(?!\2)[^\\])*\2?|\w+|[=~<>]=|\.{2,3}|\S/g

const isKeyless = /^(time|s?publish)$/i
const declaredKey = String.raw`KEYS \[ \w+ \]`
const declaration = new RegExp(String.raw` local (\w+) = ${declaredKey}(?= ;| (?!and |or )[A-Za-z_])`, 'g')

export function usesOnlyDeclaredKeys(body: Bytes, commands: CommandTable): boolean {
  if (body.length > bodyBytesMax) return false
  const variables: string[] = []
  const source = normalized(toLatin1(body)).replace(declaration, (_, name: string) => {
    variables.push(name)
    return ' ;'
  })
  const key = `(?:${[declaredKey, ...variables].join('|')})`
  const call = new RegExp(String.raw` redis \. p?call \( '(\w+)'( , ${key})?(?= ([,)]))`, 'g')
  const rest = source
    .replace(call, (whole, name: string, first: string | undefined, next: string) =>
      isKeyless.test(name) ||
      (first !== undefined && hasOneKey(commands.get(name.toUpperCase()), next === ')'))
        ? ' ('
        : whole,
    )
    .replace(new RegExp(String.raw` (?:# KEYS|\.\. ${key}|${key} \.\.)(?= )`, 'g'), ' ..')
    .replace(/ redis \. (?!p?call )/g, ' . ')
  const names = new Set(rest.split(' '))
  return !['redis', 'KEYS', ...indirect, ...variables].some(name => names.has(name))
}

/** A script that passes `usesOnlyDeclaredKeys` spells out the name of each command that it calls. */
export const namesPublish = (body: Bytes) => /publish/i.test(toLatin1(body))

/** Separates the tokens by spaces, without comments. A string keeps its text only if that is one word. */
function normalized(source: string): string {
  const tokens = (source.match(token) ?? []).filter(each => !each.startsWith('--'))
  const plain = (each: string) =>
    /^["']|^\[./s.test(each) ? `'${/^["'](\w+)["']$/.exec(each)?.[1] ?? '?'}'` : each
  return ` ${tokens.map(plain).join(' ')} `
}

/** `isLast` means that no argument follows the first. The patterns of SORT name further keys. */
function hasOneKey(command: Command | undefined, isLast: boolean): boolean {
  if (command === undefined || command.destination !== undefined || command.name.startsWith('SORT'))
    return false
  return command.keys === 'first' || (command.keys === 'all' && isLast)
}
