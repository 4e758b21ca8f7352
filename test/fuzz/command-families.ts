/** Fuzzes Redis commands with arguments that no real program would send. */

import type { Prng } from '../../src/base/lib/prng.ts'
import { commands } from '../../src/core/commands/table.ts'
import { randomCall } from '../core/commands/redis/random-calls.ts'
import { PureRedis } from '../core/commands/redis/target.ts'
import type { Family } from './family.ts'

const isKnown = (name: string) => commands.get(name)?.redis !== undefined

const extremes = [
  ...[
    '',
    ' ',
    '-',
    '+',
    '*',
    '[',
    '(',
    '#',
    '\0',
    '-0',
    '00',
    '1.',
    '1e308',
    '1e-320',
    '-inf',
    'nan',
    '0x10',
  ],
  ...[
    '9223372036854775807',
    '-9223372036854775808',
    '9223372036854775808',
    '4294967296',
    '67108863',
    '2097152',
  ],
  ...['i64', 'u63', 'u0', 'LIMIT', 'COUNT', 'STORE', 'WITHSCORES', 'GET', '{k}s1', '{k}z1', 'other'],
]

function extreme(random: Prng): string {
  const chance = random.below(10)
  // The registers add up to 16,384 only by chance.
  if (chance === 0)
    return `HYLL\x01${'\0'.repeat(11)}${String.fromCharCode(...random.bytes(random.below(40)))}`
  if (chance === 1) return 'x'.repeat(random.below(2_000))
  if (chance === 2) return String.fromCharCode(...random.bytes(random.below(12)))
  return extremes[random.below(extremes.length)]!
}

/** Each sequence of calls has its own keyspace, and is long enough for odd values to meet commands of other types. */
const callsAtOnce = 100

const calls: Family = {
  name: 'redis-call',
  rejects: 'an error of the table',
  share: 0.2,
  isStateful: true,
  open: async () => {
    let redis = new PureRedis()
    let count = 0
    return {
      run(random) {
        if (++count % callsAtOnce === 0) redis = new PureRedis()
        const call = randomCall(random, isKnown)
        for (let changes = random.below(3); changes > 0; changes--)
          call[1 + random.below(call.length)] = extreme(random)
        const seen = redis.call(Array.from(call, word => word ?? ''))
        return typeof seen === 'string' && /^-[A-Z]+ /.test(seen) ? 'rejected' : 'taken'
      },
    }
  },
}

export const commandFamilies = [calls]
