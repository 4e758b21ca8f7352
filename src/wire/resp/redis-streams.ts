/** XREAD and XREADGROUP with BLOCK, which no shard runs. */

import type { Bytes } from '../../base/lib/bytes.ts'
import { startRead } from '../../cluster/node/redis-streams/blocking-read.ts'
import { redisValue } from '../../core/commands/redis/reply.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { commands } from '../../core/commands/table.ts'
import type { RespClient } from './client.ts'
import { RespError } from './values.ts'

export async function blockingRead(
  client: RespClient,
  name: string,
  args: readonly Bytes[],
): Promise<RedisValue> {
  const { dispatcher } = client
  const command = dispatcher.find(name, args)
  dispatcher.checkRedirect(client, keysOf(command, args))
  const started = await startRead(name, args, async (step, stepArgs) => ({
    reply: await dispatcher.call(client, commands.get(step)!, stepArgs),
  }))
  if (started.kind === 'done') return redisValue(command, args, started.result.reply)
  // The client counts as blocked only from here on, when it can no longer miss an entry.
  return client.block(started.waitMs > 0, async (signal, onWait) => {
    const pop = { ...started.pop, database: client.database, onWait, origin: client.origin }
    const found = await client.principal.service.pops.take(pop, started.waitMs, signal)
    if (found === null && signal.reason instanceof RespError) throw signal.reason
    return redisValue(command, args, found?.reply ?? { kind: 'nil' })
  })
}
