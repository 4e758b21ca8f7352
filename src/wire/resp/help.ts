/** The subcommand HELP of the commands that otherwise run on a shard. */

import type { Bytes } from '../../base/lib/bytes.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { type Subcommands, wordOf } from '../../core/commands/redis-streams/arguments.ts'
import { xgroupSubcommands } from '../../core/commands/redis-streams/xgroup.ts'
import { xinfoSubcommands } from '../../core/commands/redis-streams/xinfo.ts'
import { helpOf } from './own-command.ts'

const formsOf = (subcommands: Subcommands) =>
  Object.entries(subcommands).map(([name, [, , usage]]) => `${name} ${usage}`)

const forms: ReadonlyMap<string, readonly string[]> = new Map([
  ['MEMORY', ['USAGE key [SAMPLES count]']],
  ['OBJECT', ['ENCODING key', 'REFCOUNT key']],
  ['XGROUP', formsOf(xgroupSubcommands)],
  ['XINFO', formsOf(xinfoSubcommands)],
])

/** Returns null for any other call. `name` is in upper case. */
export function helpFor(name: string, args: readonly Bytes[]): RedisValue | null {
  const found = args.length === 1 ? forms.get(name) : undefined
  return found !== undefined && wordOf(args[0]) === 'HELP' ? helpOf(name, found) : null
}
