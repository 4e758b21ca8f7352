/** Some clients send an option twice. Redis takes the last, the first or neither, depending on the command. */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { commands } from '../../../src/core/commands/table.ts'
import { startCluster } from '../../../src/testing.ts'
import { ownUsages } from '../../../src/wire/resp/introspection/usages.ts'
import { differs } from '../../core/commands/redis/compare.ts'
import { RealRedis, RedisConnection } from '../../core/commands/redis/real-redis.ts'
import type { Seen } from '../../core/commands/redis/target.ts'
import { fixtures, type OptionForm, optionForms } from './option-forms.ts'
import { redisCommands } from './redis-commands.ts'

/** Every ordered pair of the options, including each with itself, and each pair sent twice. */
function callsOf([call, list]: OptionForm): string[] {
  const options = list.split(', ')
  const pairs = options.flatMap(first => options.map(second => `${first} ${second}`))
  return [...pairs, ...pairs.map(pair => `${pair} ${pair}`)].map(given => call.replace(' _', ` ${given}`))
}

/** Redis rejects these repetitions, although their meaning is clear. Roundhouse accepts them. */
const tolerated = /^ZRANGE(STORE)? .*(REV|BYSCORE|BYLEX) .*\2|^XGROUP .*(ENTRIESREAD|MKSTREAM) .*\3/

/** The reads that show what a write has done to a key. */
const readsOf: Readonly<Record<string, readonly string[]>> = {
  '{k}s': ['GET {k}s', 'TTL {k}s'],
  '{k}t': ['TYPE {k}t'],
  '{k}h': ['HTTL {k}h FIELDS 1 a'],
  '{k}l': ['LLEN {k}l'],
  '{k}z': ['ZRANGE {k}z 0 -1 WITHSCORES'],
  '{k}g': ['GEOHASH {k}g a'],
  '{k}x': ['XINFO STREAM {k}x FULL'],
  '{k}d': ['LRANGE {k}d 0 -1', 'ZRANGE {k}d 0 -1 WITHSCORES'],
}

/** Returns the calls of a form, each between the commands that prepare its keys and those that show its effect. */
function stepsOf(form: OptionForm): (readonly [call: string, line: string])[] {
  const name = form[0].split(' ')[0]!
  const keys = [...new Set(form.join().match(/\{k\}\w/g))]
  const reset = [`DEL {k}d ${Object.keys(fixtures).join(' ')}`, ...keys.flatMap(key => fixtures[key] ?? [])]
  const isRead = commands.get(name)?.access === 'read'
  const reads = isRead ? [] : keys.flatMap(key => readsOf[key] ?? [])
  if (name === 'HELLO' || form[0].startsWith('CLIENT TRACKING'))
    reads.push('CLIENT GETNAME', 'CLIENT TRACKINGINFO', 'RESET')
  return callsOf(form)
    .filter(call => !tolerated.test(call))
    .flatMap((call, i) =>
      [...(isRead && i > 0 ? [] : reset), call, ...reads].map(line => [call, line] as const),
    )
}

const isError = (reply: Seen) => typeof reply === 'string' && /^-[A-Z]+ /.test(reply)

/** A call with several faults may get the error of any. HELLO and MEMORY describe the server, and a cursor is opaque. */
function isAlike(words: readonly string[], ours: Seen, theirs: Seen): boolean {
  if (isError(ours) || isError(theirs)) return isError(ours) && isError(theirs)
  return ['HELLO', 'MEMORY', 'SCAN'].includes(words[0]!) || !differs(words, rounded(ours), rounded(theirs))
}

/** A stored distance differs in its last digit. */
function rounded(reply: Seen): Seen {
  if (Array.isArray(reply)) return reply.map(rounded)
  return typeof reply === 'string' && /^\d+\.\d{12}/.test(reply) ? Number(reply).toFixed(9) : reply
}

it('every command of Redis 7.4 that has options is checked', () => {
  const usages = [
    ...[...commands.values()].flatMap(({ name, usage, redis }) => (redis ? [[name, usage] as const] : [])),
    ...Object.entries(ownUsages).map(([name, usage]) => [name.toUpperCase(), usage] as const),
  ]
  const unchecked = usages
    .filter(([name, usage]) => /\[[A-Z]/.test(usage) && redisCommands.has(name.toLowerCase()))
    .filter(([name]) => !optionForms.some(([call]) => call.startsWith(`${name} `)))
  assert.deepEqual(unchecked, [])
})

it('repeated options have the reply and the effect that they have in Redis 7.4', async t => {
  const server = await RealRedis.run('redis-server-7.4')
  if (server === null) return t.skip('redis-server-7.4 is not installed')
  t.after(() => server.stop())
  const cluster = await startCluster({ nodes: 1, shardCount: 1 })
  t.after(() => cluster.stop())
  const redis = await RedisConnection.open(server.port)
  const node = await RedisConnection.open(Number(cluster.addresses[0]!.split(':')[1]))
  t.after(() => [redis, node].map(each => each.close()))
  const differences: string[] = []
  for (const form of optionForms) {
    const compare = async ([call, line]: readonly [string, string]) => {
      const words = line.split(' ')
      const [ours, theirs] = await Promise.all([node.call(words), redis.call(words)])
      if (!isAlike(words, ours, theirs))
        differences.push(
          `${call}: ${line === call ? '' : line} gives ${JSON.stringify(ours)}, not ${JSON.stringify(theirs)}`,
        )
    }
    await Promise.all(stepsOf(form).map(compare))
  }
  assert.deepEqual(differences, [])

  const transaction = ['MULTI', 'SET k v EX 10 EX 20000', 'GETEX k PERSIST PERSIST', 'EXEC']
  const replies = await Promise.all(transaction.map(line => node.call(line.split(' '))))
  assert.deepEqual(replies.at(-1), ['OK', 'v'])
})
