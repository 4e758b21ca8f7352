/**
 * Fuzzes RESP. Mutated client input must yield a command that the node accepts, a Redis error text, or a closed
 * connection. Also fuzzes the replies of a Redis server.
 */

import { NotRedis, ReplyParser } from '../../src/backup/import/redis/replies.ts'
import { isError } from '../../src/base/errors.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { redisCommand } from '../../src/core/commands/redis/call.ts'
import { redisError } from '../../src/core/commands/redis/error.ts'
import { commands, parseCall } from '../../src/core/commands/table.ts'
import { ProtocolError, RespParser } from '../../src/wire/resp/parser.ts'
import type { Family } from './family.ts'

const names = [...commands.values()].flatMap(({ name, redis }) => (redis === undefined ? [] : [name]))
const words = ['a', '{a}b', '', '0', '-1', '1.5', 'inf', 'NaN', '(1', '[a', '+', 'EX', 'COUNT', 'WITHSCORES']
const breaks = ['*', '$', '\r\n', '\n', '-1', '99999999999', '"', '\\x', '*3\r\n', '$5\r\n', '\0']

function commandOf(random: Prng): string {
  const all = [names[random.below(names.length)]!]
  for (let more = random.below(6); more > 0; more--) all.push(words[random.below(words.length)]!)
  if (random.below(4) === 0) return `${all.join(' ')}\r\n`
  return `*${all.length}\r\n${all.map(word => `$${word.length}\r\n${word}\r\n`).join('')}`
}

function isRejectedCleanly([name, ...args]: readonly Buffer[]): boolean {
  try {
    const command = redisCommand(name!.toString('latin1'), args)
    parseCall(command.name, args)
    return false
  } catch (error) {
    if (!isError(error) || !/^-?[A-Z]+ [^\r\n]+$/.test(redisError(error))) throw error
    return true
  }
}

const respCommands: Family = {
  name: 'resp-commands',
  rejects: 'Redis’s words, or a protocol error',
  share: 0.5,
  open: async () => ({
    run(random: Prng) {
      let text = ''
      for (let more = 1 + random.below(3); more > 0; more--) text += commandOf(random)
      if (random.below(2) === 0) {
        const at = random.below(text.length)
        text = text.slice(0, at) + breaks[random.below(breaks.length)]! + text.slice(at + random.below(4))
      }
      const bytes = Buffer.from(text, 'latin1')
      let taken = 0
      const parser = new RespParser({
        command(name, args) {
          if (!isRejectedCleanly([Buffer.from(name, 'latin1'), ...args])) taken++
        },
        skipped() {},
      })
      const splitAt = random.below(bytes.length)
      try {
        for (const piece of [bytes.subarray(0, splitAt), bytes.subarray(splitAt)]) parser.push(piece)
      } catch (error) {
        if (!(error instanceof ProtocolError)) throw error
      }
      return taken > 0 ? 'taken' : 'rejected'
    },
  }),
}

const scalars = [
  '+OK\r\n',
  '-ERR no\r\n',
  ':-2\r\n',
  '$0\r\n\r\n',
  '$3\r\na\r\n\r\n',
  '$-1\r\n',
  '*-1\r\n',
  '*0\r\n',
]

function replyOf(random: Prng, depth = 0): string {
  if (depth === 4 || random.below(2) === 0) return scalars[random.below(scalars.length)]!
  const items = Array.from({ length: random.below(5) }, () => replyOf(random, depth + 1))
  // The last two are a push and a map of RESP3.
  const starts = [
    `*${items.length}\r\n`,
    `>${items.length}\r\n`,
    `%${items.length}\r\n${'_\r\n'.repeat(items.length)}`,
  ]
  return starts[random.below(starts.length)] + items.join('')
}

const respReplies: Family = {
  name: 'resp-replies',
  rejects: 'it is no Redis',
  share: 1,
  open: async () => ({
    run(random: Prng) {
      let text = replyOf(random) + replyOf(random)
      if (random.below(2) === 0) {
        const at = random.below(text.length)
        text = text.slice(0, at) + breaks[random.below(breaks.length)]! + text.slice(at + random.below(4))
      }
      const bytes = Buffer.from(text, 'latin1')
      let taken = 0
      const parser = new ReplyParser(() => taken++)
      const splitAt = random.below(bytes.length)
      try {
        for (const piece of [bytes.subarray(0, splitAt), bytes.subarray(splitAt)]) parser.push(piece)
      } catch (error) {
        if (!(error instanceof NotRedis)) throw error
      }
      return taken > 0 ? 'taken' : 'rejected'
    },
  }),
}

export const respFamilies = [respCommands, respReplies]
