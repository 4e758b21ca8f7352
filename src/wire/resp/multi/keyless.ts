/**
 * Runs KEYS, SCAN, DBSIZE, RANDOMKEY and FLUSHDB inside the call of a transaction. A call holds only commands on keys and scripts,
 * so each becomes a script. In a database with one shard, that is the command itself.
 *
 * Across shards, a script finds keys by listing and locking them (node/transactions/trial/key-scans.ts). That is too much work
 * for a count, so DBSIZE adds the transaction's own changes to the size just before it.
 */

import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { keyObject } from '../../auth/rules/rights.ts'
import type { RespClient } from '../client.ts'
import { RespError } from '../values.ts'
import { type DataCommand, isFlush, isScript, type Keyless } from './queued.ts'

/** A transaction across shards locks every key to flush or count them, which it does for at most this many. */
export const keylessLimits = { listedKeysMax: 10_000 }

const callScript = fromLatin1('return redis.pcall(unpack(ARGV))')
const countScript = fromLatin1("return #redis.call('KEYS', '*')")
/** The argument is a key that was drawn before the transaction. */
const randomKeyScript = fromLatin1(`if ARGV[1] and redis.call('EXISTS', ARGV[1]) == 1 then return ARGV[1] end
local page = {'0'}
repeat
  page = redis.call('SCAN', page[1], 'COUNT', 100)
  if #page[2] > 0 then return page[2][math.random(#page[2])] end
until page[1] == '0'
return false`)
const noKeys = fromLatin1('0')

/** Whether the selected database has several shards. */
export const spansShards = ({ database, dispatcher }: RespClient): boolean =>
  database === 0 && dispatcher.options.node.status().shardCount > 1

/** Whether a DBSIZE is computed by `SizeProbes`. The keys that an earlier script writes are unknown. */
export function isCounted(
  client: RespClient,
  commands: readonly DataCommand[],
): (command: Keyless) => boolean {
  const firstScript = commands.find(isScript)?.position ?? Number.POSITIVE_INFINITY
  const isAcross = spansShards(client)
  return ({ name, position }) => isAcross && name === 'DBSIZE' && position < firstScript
}

/** Throws unless one call can hold these commands of the selected database. Running some of them apart would break the isolation. */
export async function checkKeyless(client: RespClient, commands: readonly DataCommand[]): Promise<void> {
  const keyless = commands.filter(each => each.kind === 'keyless')
  for (const command of keyless) requireAllKeys(client, command, client.database)
  if (!spansShards(client)) return
  const counted = isCounted(client, commands)
  const listing = keyless.filter(each => !counted(each))
  // On a cluster port, a listing covers only the node's own shards, and a transaction only one slot.
  if (client.mode === 'cluster' && listing.length > 0)
    throw new RespError(
      `ERR ${listing[0]!.name} cannot be part of a transaction on the cluster port: call it outside MULTI`,
    )
  const locking = listing.find(each => isFlush(each) || each.name === 'DBSIZE')
  const { listedKeysMax } = keylessLimits
  if (locking !== undefined && (await sizeOf(client)) > listedKeysMax)
    throw new RespError(
      `ERR ${isFlush(locking) ? 'a flush' : 'DBSIZE behind a script'} cannot be part of a transaction while database 0 has more ` +
        `than ${listedKeysMax} keys: call it outside MULTI, or use a database from 1 to 15`,
    )
}

/** A script cannot leave out the keys that its caller may not use. */
export function requireAllKeys(
  { principal, user }: RespClient,
  command: DataCommand,
  database: number,
): void {
  const object = keyObject(database, '*')
  for (const action of isFlush(command) ? (['read', 'write'] as const) : (['read'] as const))
    if (!principal.allows(action, object))
      throw new RespError(
        `NOPERM ${user} may not ${action} ${object}, which ${command.name} needs in a transaction: call it outside MULTI`,
      )
}

export async function scriptOf(client: RespClient, { name, args }: Keyless): Promise<Operation> {
  const evaluation = (script: Bytes, ...words: Bytes[]) => ({
    command: 'EVAL',
    args: [script, noKeys, ...words],
  })
  if (name === 'DBSIZE' && spansShards(client)) return evaluation(countScript)
  if (name !== 'RANDOMKEY' || !spansShards(client)) return evaluation(callScript, fromLatin1(name), ...args)
  const drawn = await client.dispatcher.execute(client, name, args)
  return drawn.kind === 'bulk' ? evaluation(randomKeyScript, drawn.value) : evaluation(randomKeyScript)
}

export async function sizeOf(client: RespClient): Promise<number> {
  const size = await client.dispatcher.execute(client, 'DBSIZE', [])
  return size.kind === 'integer' ? Number(size.value) : 0
}

/** Collects the keys that are written up to a DBSIZE or a flush. The same EXISTS before and behind those writes gives their change. */
export class SizeProbes {
  private readonly keys = new Map<string, Bytes>()

  add(written: readonly Bytes[]): void {
    for (const key of written) this.keys.set(toLatin1(key), key)
  }

  /** Returns the probe, or null if nothing was written, and starts again. */
  take(): Operation | null {
    const args = [...this.keys.values()]
    this.keys.clear()
    return args.length === 0 ? null : { command: 'EXISTS', args }
  }
}
