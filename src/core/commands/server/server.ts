/** Commands that have no key, and the list of all server and transaction commands. */

import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { Prng } from '../../../base/lib/prng.ts'
import { limits, readLevel } from '../../keyspace/limits.ts'
import { anyLiveKey, countExpiring, randomKey } from '../../keyspace/scan.ts'
import { type Command, type Plan, type Reply, read, write } from '../command.ts'
import { packedWrite } from '../machine/large-writes.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { integerBytes, parseSafeInteger } from '../shared/integer.ts'
import { count, done, nil, valueOrNil } from '../shared/replies.ts'
import { sumCounts } from '../shared/scatter.ts'
import { atomic } from './atomic.ts'
import { checkShard } from './check-shard.ts'
import { databaseSizes } from './databases.ts'
import { exec } from './exec.ts'
import { guard, match, revision, watch } from './guard.ts'
import { scan } from './scan.ts'
import { stepwise } from './stepwise.ts'

const pong = fromLatin1('PONG')

const ping = read({
  name: 'PING',
  summary: 'Returns PONG, or the message',
  usage: '[message]',
  returns: 'text',
  arity: { min: 0, max: 1 },
  keys: 'none',
  redis: {
    since: '1.0.0',
    group: 'connection',
    flags: 'fast',
    reply: args => (args.length === 0 ? 'status' : 'bulk'),
  },
  run: (_keyspace, [message]) => valueOrNil(message ?? pong),
})

const echo = read({
  name: 'ECHO',
  summary: 'Returns the message',
  usage: 'message',
  returns: 'text',
  keys: 'none',
  redis: { since: '1.0.0', group: 'connection', flags: 'loading stale fast', reply: 'bulk' },
  run: (_keyspace, [message]) => valueOrNil(message),
})

/** As in Redis, an expired key counts until the sweep removes it. */
const dbsize = read({
  name: 'DBSIZE',
  summary: 'Returns the number of keys',
  usage: '',
  keys: 'every-shard',
  redis: { since: '1.0.0', group: 'server', flags: 'fast', reply: 'integer' },
  gather: sumCounts,
  run: keyspace => count(keyspace.keyCount),
})

/** Counting reads the expiry index, so the caller limits the work. */
export const expiring = read({
  name: 'KEY.EXPIRING',
  summary: 'Number of keys with an expiry; nothing if that takes more than so many rows of one shard',
  usage: 'rows',
  keys: 'every-shard',
  mayBeAtomic: false,
  check: ([rows]) => void rowsOf(rows!),
  gather: parts => (parts.some(({ reply }) => reply.kind === 'nil') ? nil : sumCounts(parts)),
  run(keyspace, [rows]) {
    const found = countExpiring(keyspace.keys, rowsOf(rows!))
    return found === null ? nil : count(found)
  },
})

function rowsOf(text: Bytes): number {
  const rows = parseSafeInteger(text)
  if (rows === undefined || rows < 1 || rows > limits.rowsVisitedMax)
    rejectSyntax(`rows must be an integer from 1 to ${limits.rowsVisitedMax}`)
  return rows
}

const seedMax = 2 ** 32

/**
 * Chooses a shard in proportion to its number of keys, and queries the others only if it finds no live one there.
 * keyspace/scan.ts describes the choice within a shard. Nodes pass each other the seed for that choice as an argument.
 */
const randomkey = read({
  name: 'RANDOMKEY',
  work: 'unbounded',
  summary: 'Returns a random key, or nil if there are no keys',
  usage: '',
  arity: { min: 0, max: 1 },
  keys: 'shard-by-shard',
  redis: { since: '1.0.0', group: 'generic', reply: 'bulk', arity: { min: 0, max: 0 } },
  check: ([seed]) => void (seed === undefined || parseSeed(seed)),
  plan([given], { shardCount }, random, level = readLevel) {
    const seed = given === undefined ? random.below(seedMax) : parseSeed(given)
    const args = [integerBytes(seed)]
    const shards = Array.from({ length: shardCount }, (_, shard) => shard)
    const startAt = (first: number): Plan => ({
      request: [{ shard: first, args }],
      next([reply]): Plan | Reply {
        if (reply!.kind !== 'nil' || shardCount === 1) return reply!
        // Start after the first shard, so that the seed also chooses among the shards that have keys.
        return {
          request: [...shards.slice(first + 1), ...shards.slice(0, first)].map(shard => ({ shard, args })),
          next: replies => replies.find(({ kind }) => kind !== 'nil') ?? nil,
        }
      },
    })
    if (shardCount === 1 || level < featureLevels.proportionalCosts) return startAt(seed % shardCount)
    return {
      request: shards.map(shard => ({ shard, command: dbsize.name, args: [] })),
      next(replies): Plan | Reply {
        const sizes = replies.map(reply => (reply.kind === 'count' ? Number(reply.count) : 0))
        // The choice within the shard uses the seed as it is. Inverting the seed here keeps the two choices independent.
        let rank = new Prng(~seed).below(sizes.reduce((sum, size) => sum + size))
        let first = 0
        while (first < shardCount && rank >= sizes[first]!) rank -= sizes[first++]!
        return first === shardCount ? nil : startAt(first)
      },
    }
  },
  run({ keys, level }, [given]) {
    const seed = given === undefined ? 0 : parseSeed(given)
    // Below this level every replica runs a script, so replaying an old entry must give the same reply as its first run.
    const maySearch = level >= featureLevels.effects
    return valueOrNil(randomKey(keys, seed) ?? (maySearch ? anyLiveKey(keys, seed) : undefined))
  },
})

function parseSeed(text: Uint8Array): number {
  const seed = parseSafeInteger(text)
  if (seed === undefined || seed < 0 || seed >= seedMax) rejectSyntax('the seed must be a 32-bit integer')
  return seed
}

/**
 * Usually one entry empties a shard (keyspace/flushes.ts). Below feature level 6, and while transactions hold locks there,
 * an entry deletes only some keys, and the shard gets further ones until it is empty.
 */
const flushall = write({
  name: 'FLUSHALL',
  summary: 'Deletes the keys of all databases, but not streams or consumer groups',
  usage: '[ASYNC | SYNC]',
  events: () => '',
  arity: { min: 0, max: 1 },
  keys: 'shard-by-shard',
  redis: { since: '1.0.0', group: 'server', reply: 'ok', arity: { min: 0, max: Number.POSITIVE_INFINITY } },
  frees: true,
  destroys: true,
  mayBeAtomic: false,
  check,
  plan(_args, { shardCount }) {
    const planFor = (shards: readonly number[]): Plan => ({
      request: shards.map(shard => ({ shard, args: [] })),
      next(replies): Plan | Reply {
        const left = shards.filter((_, i) => {
          const reply = replies[i]!
          assert(reply.kind === 'count', 'a shard says how many keys it has left')
          return reply.count !== 0
        })
        return left.length === 0 ? done : planFor(left)
      },
    })
    return planFor(Array.from({ length: shardCount }, (_, shard) => shard))
  },
  run(keyspace) {
    const filled = keyspace.everyDatabase().filter(({ keyCount }) => keyCount > 0)
    for (const each of keyspace.level >= featureLevels.flushes ? filled : filled.slice(0, 1)) each.flush()
    return count(filled.reduce((sum, { keyCount }) => sum + keyCount, 0))
  },
})

const flushdb: Command = {
  ...flushall,
  name: 'FLUSHDB',
  summary: 'Deletes the keys of the selected database',
  run: keyspace => count(keyspace.flush()),
}

function check([option]: readonly Bytes[]): void {
  if (option !== undefined && !/^a?sync$/i.test(toLatin1(option))) rejectSyntax('expected ASYNC or SYNC')
}

export const serverCommands = [
  ping,
  echo,
  dbsize,
  databaseSizes,
  checkShard,
  expiring,
  scan,
  randomkey,
  atomic,
  exec,
  packedWrite,
  guard,
  stepwise,
  match,
  revision,
  watch,
  flushall,
  flushdb,
]
