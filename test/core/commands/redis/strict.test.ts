import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { PureRedis } from './target.ts'

/** Sequences of calls, each with the reply of Redis 7.4. */
const reported: Readonly<Record<string, readonly (readonly [call: string, response: unknown])[]>> = {
  'EXPIRE rejects a time that overflows 64 bits, and accepts one in the past': [
    ['SET k v', 'OK'],
    ['EXPIRE k -9223372036854776', "-ERR invalid expire time in 'expire' command"],
    ['EXPIRE k 9223372036854775', "-ERR invalid expire time in 'expire' command"],
    ['TTL k', -1],
    ['EXPIRE k -1', 1],
    ['EXISTS k', 0],
  ],
  'INCRBYFLOAT and HINCRBYFLOAT reject infinity, each with its own message': [
    ['INCRBYFLOAT k inf', '-ERR increment would produce NaN or Infinity'],
    ['HINCRBYFLOAT k f -inf', '-ERR value is NaN or Infinity'],
  ],
  'an expiry that stands for forever is accepted': [
    ['SET k v PX 9007199254740991', 'OK'],
    ['EXPIRE k 9999999999999', 1],
    ['PEXPIREAT k 9223372036854775807', 1],
    ['GETEX k EXAT 9223372036854775', 'v'],
    ['SETEX k 99999999999999 w', 'OK'],
    ['SET k v PX 9223372036854775807', "-ERR invalid expire time in 'set' command"],
    ['GET k', 'w'],
    ['PERSIST k', 1],
  ],
  'XREAD with + returns the last entry that exists': [
    ['XREAD STREAMS s +', null],
    ['XADD s 0-1 a 1', '0-1'],
    ['XREAD STREAMS s +', [['s', [['0-1', ['a', '1']]]]]],
    ['XADD s 7-0 a 2', '7-0'],
    ['XADD s 8-0 a 3', '8-0'],
    ['XDEL s 8-0', 1],
    ['XREAD COUNT 5 STREAMS s +', [['s', [['7-0', ['a', '2']]]]]],
    ['XTRIM s MAXLEN 0', 2],
    ['XREAD STREAMS s +', null],
  ],
  'errors describe the call that was sent': [
    [
      'XREADGROUP GROUP g c STREAMS s t >',
      "-ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.",
    ],
    [
      'XREAD STREAMS s t 0',
      "-ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified.",
    ],
    ['BITCOUNT k 0 1 BIT more', '-ERR syntax error'],
    ['SPOP k 1 more', '-ERR syntax error'],
    ['LPOP k 1 more', "-ERR wrong number of arguments for 'lpop' command"],
  ],
  'COPY validates its database': [
    ['SET k v', 'OK'],
    ['COPY k {k}2 DB 0', 1],
    ['COPY k {k}2 DB 0', 0],
    ['COPY k {k}2 REPLACE DB 0', 1],
    ['COPY k {k}2 DB 99', '-ERR DB index is out of range'],
    ['COPY k {k}2 DB x', '-ERR value is not an integer or out of range'],
    ['COPY k {k}2 DB', '-ERR syntax error'],
    ['DEL k {k}2', 2],
  ],
  'HRANDFIELD and ZRANDMEMBER reject a count of pairs that would overflow the reply length': [
    ['HRANDFIELD k -9223372036854770000 WITHVALUES', '-ERR value is out of range'],
    ['ZRANDMEMBER k 4611686018427387904 WITHSCORES', '-ERR value is out of range'],
    ['ZRANDMEMBER k 4611686018427387903 WITHSCORES', []],
  ],
}

describe('Redis error messages and limits', () => {
  for (const [fact, calls] of Object.entries(reported))
    it(fact, () => {
      const redis = new PureRedis()
      for (const [call, response] of calls) assert.deepEqual(redis.call(call.split(' ')), response, call)
    })
})
