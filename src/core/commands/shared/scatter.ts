import { keysAmong } from '../../../base/api/command-facts.ts'
import { type ReadArguments, splitRead } from '../../../base/api/redis-streams/read-arguments.ts'
import { assert } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { readLimits } from '../../keyspace/limits.ts'
import type { Command, GatherPart, ListItem, Reply } from '../command.ts'
import { count, ReplyBudget } from './replies.ts'

/**
 * A call whose keys are in several shards is split into one part per shard, and the replies are combined. The parts are
 * atomic together only inside a transaction (transactions/split.ts).
 */

/** Returns the keys of a call, in order. */
export function keysOf(command: Command, args: readonly Bytes[]): readonly Bytes[] {
  const destination = command.destination?.(args)
  return destination === undefined ? keysAmong(args, command.keys) : [args[0]!, destination]
}

/** Returns the arguments of the part whose keys are at `positions` among the call's keys. */
export function argsOfPart(command: Command, args: readonly Bytes[], positions: readonly number[]): Bytes[] {
  if (command.keys === 'all') return positions.map(position => args[position]!)
  if (command.keys === 'behind-first') return [args[0]!, ...positions.map(position => args[1 + position]!)]
  if (command.keys === 'streams') {
    const { head, keys, ids } = splitRead(args) as ReadArguments<Bytes>
    return [...head, ...[keys, ids].flatMap(all => positions.map(position => all[position]!))]
  }
  assert(command.keys === 'alternate', `${command.name} can't be taken apart`)
  const pairs: Bytes[] = []
  for (const position of positions) pairs.push(args[2 * position]!, args[2 * position + 1]!)
  return pairs
}

export function sumCounts(parts: readonly GatherPart[]): Reply {
  let sum = 0
  for (const { reply } of parts) {
    assert(reply.kind === 'count', `a ${reply.kind} among counts`)
    sum += Number(reply.count)
  }
  return count(sum)
}

/** Puts each part's items at its keys' positions. Throws REPLY_TOO_LARGE. */
export function mergeItems(parts: readonly GatherPart[]): Reply {
  const budget = new ReplyBudget('ask for fewer keys at once', readLimits)
  const items: ListItem[] = new Array(parts.reduce((sum, part) => sum + part.positions.length, 0))
  for (const { positions, reply } of parts) {
    assert(reply.kind === 'list' && reply.items.length === positions.length, 'an item for each key')
    for (const [i, item] of reply.items.entries()) {
      budget.spend(item.value)
      items[positions[i]!] = item
    }
  }
  return { kind: 'list', items }
}
