/**
 * A write that runs in each of its shards separately may be retried after a doubling. If a parent has applied its part, each of its
 * descendants returns the parent's reply, which must count only once. Such a reply is recognized by the number of keys that it covers.
 */

import { toLatin1 } from '../../../base/lib/bytes.ts'
import type { Command, GatherPart, Reply } from '../../../core/commands/command.ts'
import { geoDelete, geoDeletePart } from '../../../core/commands/geo/geo.ts'
import { load } from '../../../core/commands/keys/load.ts'
import { count } from '../../../core/commands/shared/replies.ts'

/** The command that each shard runs. The reply of GEO.DELETE itself does not say how many IDs it covers. */
export const partCommandOf = (command: Command, shardEpoch: number): Command =>
  command.name === geoDelete.name && shardEpoch > 0 ? geoDeletePart : command

/** Joins the parts that have the reply of a common ancestor. `shards` has the shard of each part. */
export function joinInherited(
  command: Command,
  parts: readonly GatherPart[],
  shards: readonly number[],
  shardEpoch: number,
): readonly GatherPart[] {
  if (shardEpoch === 0 || (command.name !== geoDelete.name && command.name !== load.name)) return parts
  const joined: GatherPart[] = []
  const left = new Set(parts.keys())
  for (const i of left) {
    const { reply, keys } = coverageOf(command, parts[i]!.reply)
    let { positions } = parts[i]!
    for (let depth = 1; depth <= shardEpoch && positions.length < keys; depth++) {
      const relatives = [...parts.keys()].filter(other => shards[other]! >> depth === shards[i]! >> depth)
      positions = relatives.flatMap(other => parts[other]!.positions).sort((a, b) => a - b)
      for (const other of relatives) left.delete(other)
    }
    joined.push({ positions, reply })
  }
  return joined
}

function coverageOf(command: Command, reply: Reply): { readonly reply: Reply; readonly keys: number } {
  // The reply is from plain GEO.DELETE, which ran either before the first doubling or in a shard that had all IDs.
  if (reply.kind !== 'value') return { reply, keys: Number.POSITIVE_INFINITY }
  if (command.name === load.name) return { reply, keys: reply.value.length }
  const [deleted, keys] = toLatin1(reply.value).split(' ').map(Number)
  return { reply: count(deleted!), keys: keys! }
}
