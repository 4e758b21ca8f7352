/** The cheaper ways of feature level 9 give the same replies and rows as those before them. */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { featureLevels } from '../../../../src/base/feature-levels.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { PureRedis } from '../redis/target.ts'

const random = new Prng(1)
const pick = <Item>(...items: Item[]) => items[random.below(items.length)]!
const earlier = () => Object.assign(new PureRedis(), { level: featureLevels.proportionalCosts - 1 })

function compare(targets: readonly [PureRedis, PureRedis], line: string) {
  const [expected, actual] = targets.map(target => target.call(line.split(' ')))
  assert.deepEqual(actual, expected, line.slice(0, 200))
  return actual
}

it('edits of long strings', () => {
  const targets = [earlier(), new PureRedis()] as const
  for (let i = 0; i < 1_500; i++) {
    const key = pick('a', 'b')
    const at = pick(random.below(9_000), 8_190, 512 * random.below(140) + pick(0, 511))
    const text = String(i).repeat(pick(1, 1, 400))
    const line = pick(
      `SETBIT ${key} ${8 * at + random.below(8)} ${pick(0, 1)}`,
      `SETRANGE ${key} ${at} ${text}`,
      `APPEND ${key} ${text}`,
      `BITFIELD ${key} OVERFLOW ${pick('WRAP', 'FAIL')} INCRBY i37 ${8 * at + 5} ${2 ** 36 - i} GET u8 ${8 * at}`,
      pick(`EXPIRE ${key} 100`, `PERSIST ${key}`, 'RENAME a b', 'COPY b a REPLACE', `SET ${key} ${text}`),
    )
    compare(targets, line)
    const whole = (compare(targets, `GET ${key}`) as string | null) ?? ''
    const part = whole.slice(at, at + 600)
    assert.equal(compare(targets, `GETRANGE ${key} ${at} ${at + 599}`), part)
    const bits = [...part].map(char => char.charCodeAt(0).toString(2).padStart(8, '0')).join('')
    const range = `${8 * at + 3} ${8 * (at + 600) - 1} BIT`
    assert.equal(compare(targets, `BITCOUNT ${key} ${range}`), bits.slice(3).replaceAll('0', '').length)
    assert.equal(
      compare(targets, `BITPOS ${key} 1 ${range}`),
      bits.includes('1', 3) ? 8 * at + bits.indexOf('1', 3) : -1,
    )
  }
  assert.deepEqual(targets[1].shards[0]!.dump(), targets[0].shards[0]!.dump())
})

it('a HyperLogLog from its first element until it is dense', () => {
  const targets = [earlier(), new PureRedis()] as const
  for (let i = 0; i < 1_200; i++) {
    compare(
      targets,
      `PFADD k ${Array.from({ length: pick(0, 1, 1, 8) }, () => random.below(20_000)).join(' ')}`.trim(),
    )
    compare(targets, 'GET k')
    if (i % 10 === 0) assert.equal(compare(targets, 'PFCOUNT k'), compare(targets, 'PFCOUNT k none'))
  }
  assert.equal(compare(targets, 'STRLEN k'), 12_304)
})

it('set operations, in one shard and across shards', () => {
  const keys = ['a', 'b', 'c', 'd', 'e', 'list', 'none']
  const all = [earlier(), new PureRedis(), new PureRedis(16)] as const
  const run = (line: string) => {
    const [expected, ...others] = all.map(target => target.call(line.split(' ')))
    for (const actual of others) assert.deepEqual(actual, expected, line.slice(0, 200))
  }
  run('RPUSH list 1')
  for (const [i, size] of [6, 40, 700, 30, 900].entries()) {
    const members = Array.from({ length: size }, (_, at) => (at < 4 ? at : random.below(1_000)))
    const words = members.map(member =>
      i < 2 ? member : `${random.next() * 10 ** random.below(9)} ${member}`,
    )
    run(`${i < 2 ? 'SADD' : 'ZADD'} ${keys[i]} ${words.join(' ')}`)
  }
  run(`SADD f ${Array.from({ length: 800 }, (_, i) => i).join(' ')}`)
  for (let i = 0; i < 250; i++) {
    const sources = Array.from({ length: 2 + random.below(3) }, () => pick(...keys, 'c', 'e', 'f', 'f'))
    const counted = `${sources.length} ${sources.join(' ')}`
    const weights = `WEIGHTS ${sources.map(() => pick(1, 0.1, 3)).join(' ')}`
    run(
      pick(
        `${pick('SINTERSTORE', 'SDIFFSTORE')} out ${sources.join(' ')}`,
        `ZINTERSTORE out ${counted} ${weights}`,
        pick(`ZDIFFSTORE out ${counted}`, `ZINTER ${counted} WITHSCORES`, `SINTER ${sources.join(' ')}`),
        `${pick('SINTERCARD', 'ZINTERCARD')} ${counted} LIMIT ${pick(0, 2, 100)}`,
        `ZRANGESTORE out ${sources[0]} ${pick('3 20', '-9 -2 REV', '5 +inf BYSCORE LIMIT 2 9')}`,
        `SORT ${sources[0]} BY nosort LIMIT ${pick(0, 3, 2_000)} ${pick(-1, 0, 5)} ${pick('ASC', 'DESC')} STORE out`,
      ),
    )
    for (const read of ['SMEMBERS out', 'ZRANGE out 0 -1 WITHSCORES', 'LRANGE out 0 -1']) run(read)
  }
})
