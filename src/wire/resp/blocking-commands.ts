/** The blocking pops for Redis clients: command metadata, reply shapes and blocking of the connection. */
import { isBlockingPop } from '../../base/api/pubsub/blocking-pops.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { firstReady, splitPop } from '../../cluster/node/pubsub/commands.ts'
import { lengthCommands } from '../../cluster/node/pubsub/waiting-pops.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { commands, parseSpanningCall } from '../../core/commands/table.ts'
import { describe, type OwnCommand, type Run } from './own-command.ts'
import { array, RespError } from './values.ts'

/** The command that removes an element, and the conversion of its reply. */
export interface PlainPop {
  readonly name: string
  readonly args: readonly Bytes[]
  readonly toReply: (value: RedisValue) => RedisValue
}

/** These commands run as LMPOP or ZMPOP but reply with a flat array. */
const flatReplies = ['BLPOP', 'BRPOP', 'BZPOPMIN', 'BZPOPMAX']

/** key, [element] → key, element; key, [[member, score]] → key, member, score. */
function flat(value: RedisValue): RedisValue {
  if (value.kind !== 'array') return value
  const [key, elements] = value.items
  const [first] = (elements as RedisValue & { kind: 'array' }).items
  return array([key!, ...(first!.kind === 'array' ? first!.items : [first!])])
}

const replyOf = (name: string) => (flatReplies.includes(name) ? flat : (value: RedisValue) => value)

/** Inside MULTI nothing waits, so a blocking pop runs as its plain pop. Returns undefined for other commands. */
export function plainPopOf(name: string, args: readonly Bytes[]): PlainPop | undefined {
  const upper = name.toUpperCase()
  if (!isBlockingPop(upper)) return undefined
  const { plain } = splitPop(upper, args)
  return { name: plain.command, args: plain.args, toReply: replyOf(upper) }
}

const run =
  (name: string): Run =>
  (client, args) => {
    const { type, keys, waitMs, plain, plainThrough } = splitPop(name, args)
    const { dispatcher, database } = client
    // Invalid arguments are reported now, not when an element arrives.
    dispatcher.find(plain.command, plain.args)
    parseSpanningCall(plain.command, plain.args, commands, false, database)
    const lengthOf = async (key: Bytes) => {
      const length = await dispatcher.execute(client, lengthCommands[type], [key])
      return length.kind === 'integer' ? Number(length.value) : 0
    }
    const find = () => firstReady(keys, lengthOf)
    const pop = async (last?: Bytes) => {
      const value = await dispatcher.execute(client, plain.command, plainThrough(last).args)
      return value.kind === 'null' || value.kind === 'null-array' ? null : replyOf(name)(value)
    }
    return client.block(waitMs > 0, async (signal, onWait) => {
      const taken = await client.principal.service.pops.take(
        { type, keys, database, find, pop, onWait, origin: client.origin },
        waitMs,
        signal,
      )
      if (taken === null && signal.reason instanceof RespError) throw signal.reason
      return taken ?? { kind: 'null-array' }
    })
  }

export const blockingCommands: readonly OwnCommand[] = (
  [
    ['list', 'blpop -3 1 -2 1 write noscript blocking'],
    ['list', 'brpop -3 1 -2 1 write noscript blocking'],
    ['list', 'blmove 6 1 2 1 write denyoom noscript blocking'],
    ['list', 'brpoplpush 4 1 2 1 write denyoom noscript blocking'],
    ['list', 'blmpop -5 0 0 0 write blocking movablekeys'],
    ['sorted-set', 'bzpopmin -3 1 -2 1 write noscript blocking fast'],
    ['sorted-set', 'bzpopmax -3 1 -2 1 write noscript blocking fast'],
    ['sorted-set', 'bzmpop -5 0 0 0 write blocking movablekeys'],
  ] as const
).map(([group, line]) => {
  const info = describe(line, group, 'Waits for an element, then pops it')
  return { info, run: run(info.name.toUpperCase()) }
})
