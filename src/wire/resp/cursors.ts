/**
 * Scans on the Redis ports. Positions are translated to numeric cursors (commands/shared/numeric-cursors.ts), and on the
 * cluster port a scan covers only this node's shards.
 */

import { type Bytes, equalBytes, toLatin1 } from '../../base/lib/bytes.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { readKeyCursor, scanEnd, writeKeyCursor } from '../../core/commands/shared/cursor.ts'
import { cursorIndexOf, type Scan, scanOf } from '../../core/commands/shared/numeric-cursors.ts'
import { shardsOfCursor } from '../../core/commands/shared/scan-doubling.ts'
import type { RespClient } from './client.ts'
import type { ClusterMap } from './cluster-map.ts'
import { array, text } from './values.ts'

/** Like `withPosition`, but returns null if the cursor must first be looked up at other nodes or in the data. */
export function withKnownPosition(
  { principal, database }: RespClient,
  name: Scan['command'],
  args: readonly Bytes[],
): readonly Bytes[] | null {
  const at = cursorIndexOf(name)
  const cursor = args[at]
  // The command itself rejects anything else that is not a position.
  if (cursor === undefined || cursor.length > 20 || !/^\d+$/.test(toLatin1(cursor))) return args
  const position = principal.service.scanCursors.known(scanOf(name, args, database), Number(toLatin1(cursor)))
  return position && args.with(at, position)
}

/** Returns the arguments with the position in place of the cursor. */
export async function withPosition(
  client: RespClient,
  name: Scan['command'],
  args: readonly Bytes[],
): Promise<readonly Bytes[]> {
  const known = withKnownPosition(client, name, args)
  if (known !== null) return known
  const { principal, signal, database } = client
  const at = cursorIndexOf(name)
  const cursor = Number(toLatin1(args[at]!))
  return args.with(
    at,
    await principal.service.scanCursors.decode(scanOf(name, args, database), cursor, signal),
  )
}

/** Returns the page with a cursor in place of its position. */
export function withCursor(
  client: RespClient,
  name: Scan['command'],
  args: readonly Bytes[],
  page: RedisValue,
): RedisValue {
  if (page.kind !== 'array') return page
  const [next, items] = page.items
  if (next?.kind !== 'bulk') return page
  const isOfOwnShards = name === 'SCAN' && client.mode === 'cluster'
  const position = isOfOwnShards ? skipOtherShards(client, next.value) : next.value
  const cursor = client.principal.service.scanCursors.encode(scanOf(name, args, client.database), position)
  return array([text(String(cursor)), items!])
}

/**
 * Returns the shards that a command covers, or undefined for all. Cluster clients send these commands to every node and
 * combine the replies. FLUSHALL stays cluster-wide, so that a leader change cannot make it miss a shard.
 */
export function shardsCovered(
  { redirects, dispatcher }: RespClient,
  name: string,
  args: readonly Bytes[],
): ReadonlySet<number> | undefined {
  if (redirects === null) return undefined
  if (name === 'DBSIZE' || name === 'RANDOMKEY') return new Set(dispatcher.map.ownShards())
  if (name !== 'KEYS' && name !== 'SCAN') return undefined
  const stranded = redirects.strandedShards(dispatcher.map)
  if (name === 'KEYS') return new Set([...dispatcher.map.ownShards(), ...stranded])
  const shards = new Set([...dispatcher.map.scannedShards(), ...stranded])
  // A scan finishes the shard that it is in, even if another node has taken it over.
  if (!equalBytes(args[0]!, scanEnd))
    for (const shard of shardsAt(dispatcher.map, args[0]!)) shards.add(shard)
  return shards
}

/**
 * Advances a position that is at the start of a shard to this node's next shard, because `shardsCovered` always
 * includes the position's shard.
 */
function skipOtherShards(client: RespClient, position: Bytes): Bytes {
  if (equalBytes(position, scanEnd)) return position
  if (readKeyCursor(position).after !== null) return position
  const { map } = client.dispatcher
  const covered = [...shardsCovered(client, 'SCAN', [scanEnd])!].sort((a, b) => a - b)
  const [shard] = shardsAt(map, position)
  const next = covered.find(each => each >= shard!)
  return next === undefined
    ? scanEnd
    : writeKeyCursor({ shard: next, after: null, shardEpoch: map.shardEpoch })
}

const shardsAt = (map: ClusterMap, position: Bytes) => shardsOfCursor(readKeyCursor(position), map)
