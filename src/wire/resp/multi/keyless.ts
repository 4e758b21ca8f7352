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
import { type DataCommand, isFlush, isScript, type Keyless } from './queued.ts'

/** A transaction across shards may list and lock a whole database of at most this many keys. */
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

/** Returns which of these commands of the selected database their call can hold. */
export async function inlineTest(
  client: RespClient,
  commands: readonly DataCommand[],
): Promise<(command: Keyless) => boolean> {
  const may = (action: 'read' | 'write') => client.principal.allows(action, keyObject(client.database, '*'))
  // A script cannot leave out the keys that its caller may not read.
  if (!may('read') || commands.every(({ kind }) => kind === 'keyed')) return () => false
  const mayRun = (command: Keyless) => !isFlush(command) || may('write')
  if (!spansShards(client)) return mayRun
  const counted = isCounted(client, commands)
  // On a cluster port, a listing covers only the node's own shards.
  if (client.mode === 'cluster') return counted
  if (commands.every(each => each.kind === 'keyed' || counted(each))) return counted
  if ((await sizeOf(client)) <= keylessLimits.listedKeysMax) return mayRun
  // In a larger database, a listing is worth its locks only if it would otherwise separate commands on keys.
  const keyed = commands.filter(({ kind }) => kind === 'keyed')
  const isBetween = ({ position }: Keyless) =>
    keyed.length > 0 && keyed[0]!.position < position && position < keyed.at(-1)!.position
  return command => counted(command) || (command.name !== 'DBSIZE' && !isFlush(command) && isBetween(command))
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
