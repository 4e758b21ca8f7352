/** The forms of the stream commands that no shard runs: blocking reads, and HELP. */
import { isBlockingRead } from '../../api/redis-streams/read-arguments.ts'
import { redisValue } from '../../commands/redis/reply.ts'
import type { RedisValue } from '../../commands/redis/value.ts'
import { type Subcommands, wordOf } from '../../commands/redis-streams/arguments.ts'
import { xgroupSubcommands } from '../../commands/redis-streams/xgroup.ts'
import { xinfoSubcommands } from '../../commands/redis-streams/xinfo.ts'
import { keysOf } from '../../commands/shared/scatter.ts'
import { commands } from '../../commands/table.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { startRead } from '../../node/redis-streams/blocking-read.ts'
import type { Conversation } from './conversation.ts'
import { array, RespError } from './values.ts'

/** Returns null for any other call. `name` is in upper case. */
export function runStreamForm(
  conversation: Conversation,
  name: string,
  args: readonly Bytes[],
): RedisValue | Promise<RedisValue> | null {
  if (name[0] !== 'X') return null
  if (isBlockingRead(name, args)) return blockingRead(conversation, name, args)
  if (args.length !== 1 || wordOf(args[0]) !== 'HELP') return null
  return name === 'XGROUP'
    ? help(name, xgroupSubcommands)
    : name === 'XINFO'
      ? help(name, xinfoSubcommands)
      : null
}

async function blockingRead(
  conversation: Conversation,
  name: string,
  args: readonly Bytes[],
): Promise<RedisValue> {
  const { dispatcher } = conversation
  const command = dispatcher.find(name, args)
  dispatcher.checkPlace(conversation, keysOf(command, args))
  const started = await startRead(name, args, async (step, stepArgs) => ({
    reply: await dispatcher.call(conversation, commands.get(step)!, stepArgs),
  }))
  if (started.kind === 'done') return redisValue(command, args, started.result.reply)
  // The client counts as blocked only from here on, when it can no longer miss an entry.
  return conversation.block(started.waitMs > 0, async signal => {
    const pop = { ...started.pop, database: conversation.database }
    const found = await conversation.principal.service.pops.take(pop, started.waitMs, signal)
    if (found === null && signal.reason instanceof RespError) throw signal.reason
    return redisValue(command, args, found?.reply ?? { kind: 'nil' })
  })
}

function help(command: string, subcommands: Subcommands): RedisValue {
  const lines = Object.entries(subcommands).map(([name, [, , usage]]) => `${name} ${usage}`)
  return array(
    [`${command} <subcommand> [<arg> ...]. Subcommands are:`, ...lines, 'HELP'].map(text => ({
      kind: 'status',
      text,
    })),
  )
}
