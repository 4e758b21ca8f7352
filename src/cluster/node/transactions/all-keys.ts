/** Which transactions a command has to wait for if it names no keys: SCAN, KEYS, DBSIZE, FLUSHALL and the like. */

import { toLatin1 } from '../../../base/lib/bytes.ts'
import type { Command } from '../../../core/commands/command.ts'
import { keyList } from '../../../core/commands/keys/list.ts'
import { readListQuery } from '../../../core/commands/keys/list-query.ts'
import { keys } from '../../../core/commands/keys/match-keys.ts'
import { scan } from '../../../core/commands/server/scan.ts'
import { Glob } from '../../../core/commands/shared/glob.ts'
import { parseScanOptions } from '../../../core/commands/shared/paging.ts'
import { endOfPrefix, type KeyRange, noEnd } from '../../../core/keyspace/list.ts'
import type { Locks } from '../../../core/keyspace/transactions/locks.ts'
import type { LocatedCall } from '../routing/located-call.ts'

export function isOnAllKeys({ keys, name }: Command): boolean {
  return (
    (keys === 'every-shard' || keys === 'shard-by-shard') && (!name.includes('.') || name.startsWith('KEY.'))
  )
}

/**
 * Returns the IDs of the prepared transactions that the call waits for. They include every transaction that was acknowledged
 * before the call arrived and that can change its reply. The call need not see later ones.
 */
export function awaitedBy(located: LocatedCall, { holders }: Locks): string[] {
  const { command, call } = located
  // Only database 0 has locks.
  if (holders.size === 0 || ((call.database ?? 0) !== 0 && command.name !== 'FLUSHALL')) return []
  // A flush waits for all holders. It cannot delete a key even under a shared lock, and would otherwise be repeated in a tight loop.
  if (command.access === 'write') return holders.keys()
  const { from, to } = rangeOf(located)
  const isAll = from === '' && to === noEnd
  const isRead = ([key, isExclusive]: readonly [string, boolean]) => isExclusive && key >= from && key < to
  return holders
    .entries()
    .filter(([, { writeBytes, locks }]) => writeBytes > 0 && (isAll || [...locks].some(isRead)))
    .map(([id]) => id)
}

/** The range of all keys that the call can return. */
function rangeOf(located: LocatedCall): KeyRange {
  if (located.command.name === keyList.name) return readListQuery(located.args).range
  const prefix = prefixOf(located)
  return { from: prefix, to: endOfPrefix(prefix) }
}

function prefixOf({ command, args }: LocatedCall): string {
  if (command.name === keys.name) return new Glob(toLatin1(args[0]!)).prefix
  if (command.name !== scan.name) return ''
  return parseScanOptions(args, 1, ['MATCH', 'COUNT', 'TYPE']).glob?.prefix ?? ''
}
