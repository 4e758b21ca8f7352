import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { PureRedis, type Seen } from './redis/target.ts'

const startMs = 1_700_000_000_000

/** Each step is a call with the reply of Redis 8, or a number of milliseconds that pass. */
function run(steps: readonly (readonly [string, Seen] | number)[]): void {
  const redis = new PureRedis()
  let nowMs = startMs
  for (const step of steps) {
    if (typeof step === 'number') nowMs += step
    redis.nowMs = nowMs
    if (typeof step !== 'number') assert.deepEqual(redis.call(step[0].split(' ')), step[1], step[0])
  }
}

describe('the expiry of hash fields', () => {
  it('hides a field when its time has come, and the key with its last field', () =>
    run([
      ['HSET h a 1 b 2', 2],
      ['HPEXPIRE h 10400 FIELDS 2 a none', [1, -2]],
      ['HTTL h FIELDS 3 a b none', [11, -1, -2]],
      ['HEXPIRE h 20 FIELDS 1 b', [1]],
      10_399,
      ['HPTTL h FIELDS 1 a', [1]],
      1,
      ['HPEXPIRETIME h FIELDS 2 a b', [-2, startMs + 20_000]],
      ['HPERSIST h FIELDS 1 a', [-2]],
      ['HGETALL h', ['b', '2']],
      10_000,
      ['EXISTS h', 0],
      ['HEXPIRE h 20 FIELDS 1 b', [-2]],
    ]))

  it('is changed only if the condition holds', () =>
    run([
      ['HSET h a 1 b 2', 2],
      ['HEXPIRE h 10 XX FIELDS 1 a', [0]],
      ['HEXPIRE h 10 GT FIELDS 1 a', [0]],
      ['HEXPIRE h 10 NX FIELDS 2 a a', [1, 0]],
      ['HEXPIRE h 10 LT FIELDS 2 a b', [0, 1]],
      ['HEXPIRE h 11 FIELDS 1 a GT', [1]],
      ['HEXPIREAT h 1 GT FIELDS 1 a', [0]],
      ['HEXPIRE h 0 LT FIELDS 2 a a', [2, -2]],
    ]))

  it('is kept by HINCRBY and KEEPTTL, and removed by other writes', () =>
    run([
      ['HSETEX h EX 10 FIELDS 4 a 1 b 2 c 3 d 4', 1],
      ['HINCRBY h a 1', 2],
      ['HSETEX h FXX KEEPTTL FIELDS 1 b 5', 1],
      ['HSETEX h FXX FIELDS 2 b 6 none 6', 0],
      ['HSETEX h FIELDS 1 c 5', 1],
      ['HGETEX h PERSIST FIELDS 2 d b', ['4', '5']],
      ['HSET h b 7', 0],
      ['HTTL h FIELDS 4 a b c d', [10, -1, -1, -1]],
      ['HGETEX h EX 0 FIELDS 2 a a', ['2', null]],
    ]))

  it('rejects invalid arguments with the errors of Redis', () =>
    run([
      ['HEXPIRE h -1 FIELDS 1 a', '-ERR invalid expire time, must be >= 0'],
      ['HPEXPIREAT h 70368744177664 FIELDS 1 a', "-ERR invalid expire time in 'hpexpireat' command"],
      ['HEXPIRE h 1 FIELDS 0 a', '-ERR Parameter `numFields` should be greater than 0'],
      [
        'HEXPIRE h 1 NX XX FIELDS 1 a',
        '-ERR Mandatory argument FIELDS is missing or not at the right position',
      ],
      ['HEXPIRE h 1 FIELDS 1 a b', '-ERR The `numfields` parameter must match the number of arguments'],
      ['HEXPIRE h 1 NX FIELDS 3 a b', '-ERR The `numfields` parameter must match the number of arguments'],
      ['HTTL h FIELDS 2 a', '-ERR The `numfields` parameter must match the number of arguments'],
      ['HSETEX h FIELDS 2 a 1', '-ERR wrong number of arguments'],
      ['SET h 1', 'OK'],
      ['HTTL h FIELDS 1 a', '-WRONGTYPE Operation against a key holding the wrong kind of value'],
    ]))
})
