/** WATCH records a token for each key, which EXEC checks (commands/server/guard.ts). */

import { hasCode } from '../../../base/errors.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { Command } from '../../../core/commands/command.ts'
import { guard, revision, watch } from '../../../core/commands/server/guard.ts'
import type { RespClient } from '../client.ts'

/** The tokens of the watched keys of one database. */
export type Tokens = ReadonlyMap<string, number>

const callsAtOnce = 512

/** Returns the token of each key of the selected database. */
export function tokensOf(client: RespClient, keys: readonly Bytes[]): Promise<number[]> {
  return inParallel(keys, callsAtOnce, key => tokenOf(client, key))
}

/** Checks keys of the selected database outside of a transaction. */
export async function areUnchanged(client: RespClient, watched: Tokens): Promise<boolean> {
  const isUnchanged = async ([key, token]: readonly [string, number]) => {
    if (token >= 0) return (await countOf(client, revision, fromLatin1(key))) === token
    try {
      await client.dispatcher.call(client, guard, guardArgs(key, token))
      return true
    } catch (error) {
      if (hasCode(error, 'CONDITION_NOT_MET')) return false
      throw error
    }
  }
  return (await inParallel([...watched], callsAtOnce, isUnchanged)).every(Boolean)
}

/** Watching an existing key is a read. Only a missing key costs a write. */
async function tokenOf(client: RespClient, key: Bytes): Promise<number> {
  const current = await countOf(client, revision, key)
  return current !== 0 ? current : countOf(client, watch, key)
}

async function countOf(client: RespClient, command: Command, key: Bytes): Promise<number> {
  const reply = await client.dispatcher.call(client, command, [key])
  return reply.kind === 'count' ? Number(reply.count) : 0
}

export function guardArgs(key: string, token: number): readonly Bytes[] {
  return [fromLatin1(key), fromLatin1(String(token))]
}
