import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { prepareOperation } from '../../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { ChangeRing } from '../../../../src/core/keyspace/watch/changes.ts'
import { Shard } from '../shard.ts'

/** A sequence of calls, each with the notifications that Redis sends (7.0.15, or 8.8.0 for later commands). */
const notified = `
SET a 1                                      a set
SET a 1 EX 100                               a set, a expire
SET a 1 KEEPTTL                              a set
SET a 1 NX
SETEX a 100 1                                a set, a expire
PSETEX a 100000 1                            a set, a expire
GETSET a 1                                   a set
SETNX a 1
GETEX a EX 100                               a expire
GETEX a PERSIST                              a persist
GETEX a PERSIST
GETDEL a                                     a del
MSET a 1 b 2                                 a set, b set
MSETNX c 1 d 2                               c set, d set
RENAME a b                                   a rename_from, b rename_to
RENAMENX b a                                 b rename_from, a rename_to
COPY a b                                     b copy_to
COPY b a REPLACE                             a copy_to
INCR i                                       i incrby
DECR i                                       i incrby
INCRBY i 5                                   i incrby
DECRBY i 3                                   i incrby
INCRBYFLOAT i 1.5                            i incrbyfloat
APPEND i 1                                   i append
SETRANGE i 0 x                               i setrange
EXPIRE i 100                                 i expire
PEXPIRE i 100                                i expire
EXPIREAT i 9999999999                        i expire
PERSIST i                                    i persist
PEXPIREAT i 1                                i del
UNLINK a b                                   a del, b del
RPUSH l 1 2 3                                l rpush
LMOVE l l LEFT RIGHT                         l rpush, l lpop
LMOVE l m LEFT RIGHT                         l lpop, m rpush
RPOPLPUSH l m                                l rpop, m lpush
RPOPLPUSH l m                                l rpop, l del, m lpush
LTRIM m 5 6                                  m ltrim, m del
LPUSH l 1                                    l lpush
LMOVE l l LEFT LEFT                          l lpush, l lpop
LPUSHX l 2                                   l lpush
RPUSHX l 2                                   l rpush
LINSERT l BEFORE 1 0                         l linsert
LREM l 0 0                                   l lrem
LSET l 0 9                                   l lset
LPOP l                                       l lpop
RPOP l                                       l rpop
LMPOP 2 m l LEFT COUNT 10                    l lpop, l del
SADD s 1 2                                   s sadd
SADD s 1 2
SMOVE s t 1                                  s srem, t sadd
SMOVE s t 2                                  s srem, s del, t sadd
SREM t 2                                     t srem
SPOP t 5                                     t spop, t del
SADD s 1 2                                   s sadd
SUNIONSTORE t s                              t sunionstore
SDIFFSTORE t s none                          t sdiffstore
SINTERSTORE t s                              t sinterstore
SINTERSTORE t s none                         t del
SINTERSTORE t s none
ZADD z 1 a 2 b                               z zadd
ZADD z XX INCR 1 a                           z zincr
ZADD z 1 INCR                                z zadd
ZINCRBY z 1 a                                z zincr
ZPOPMIN z                                    z zpopmin
ZPOPMAX z                                    z zpopmax
ZMPOP 1 z MAX                                z zpopmax, z del
ZADD z 1 a 2 b 3 c 4 d                       z zadd
ZUNIONSTORE y 1 z                            y zunionstore
ZINTERSTORE y 1 z                            y zinterstore
ZDIFFSTORE y 2 z none                        y zdiffstore
ZRANGESTORE y z 0 -1                         y zrangestore
ZRANGESTORE y none 0 -1                      y del
SORT z ALPHA STORE y                         y sortstore
ZREMRANGEBYRANK z 0 0                        z zremrangebyrank
ZREMRANGEBYSCORE z 2 2                       z zremrangebyscore
ZREMRANGEBYLEX z - (d                        z zremrangebylex
ZREM z d                                     z zrem, z del
GEOADD g 13 38 P                             g zadd
GEOSEARCHSTORE h g FROMMEMBER P BYRADIUS 1 km  h geosearchstore
GEORADIUS g 13 38 100 km STORE h             h georadiusstore
GEORADIUSBYMEMBER g P 100 km STORE h         h georadiusstore
GEORADIUS g 0 0 1 km STORE h                 h del
SETBIT x 1 1                                 x setbit
BITFIELD x SET u8 0 1                        x setbit
BITOP NOT w x                                w set
BITOP NOT w none                             w del
PFADD p a                                    p pfadd
PFMERGE q p                                  q pfadd
HSET e a 1                                   e hset
HMSET e a 1                                  e hset
HSETNX e b 1                                 e hset
HINCRBY e a 1                                e hincrby
HINCRBYFLOAT e a 1.5                         e hincrbyfloat
HSETEX hx FIELDS 3 a 1 b 2 c 3                hx hset
HSETEX hx EX 100 FIELDS 1 d 4                 hx hset, hx hexpire
HSETEX hx FNX FIELDS 1 d 4
HSETEX hx EX 0 FIELDS 1 d 4                   hx hset, hx hdel
HEXPIRE hx 100 FIELDS 2 a b                   hx hexpire
HPEXPIRE hx 100 NX FIELDS 1 a
HPERSIST hx FIELDS 1 a                        hx hpersist
HPERSIST hx FIELDS 1 a
HGETEX hx FIELDS 1 a
HGETEX hx EX 100 FIELDS 1 a                   hx hexpire
HGETEX hx PERSIST FIELDS 1 a                  hx hpersist
HGETDEL hx FIELDS 1 a                         hx hdel
HEXPIREAT hx 1 FIELDS 1 b                     hx hdel
HPEXPIREAT hx 1 FIELDS 1 c                    hx hdel, hx del
HDEL e a                                     e hdel
HDEL e b                                     e hdel, e del
RPUSH d 1
SET e 1                                      e set
DEL d                                        d del
RPUSH d 1                                    d rpush
SET d 1                                      d set
XADD xs 1 f v                                xs xadd
XADD xs MAXLEN 5 2 f v                       xs xadd
XADD xs MAXLEN 2 3 f v                       xs xadd, xs xtrim
XGROUP CREATE xs g 0                         xs xgroup-create
XREADGROUP GROUP g c STREAMS xs >            xs xgroup-createconsumer
XREADGROUP GROUP g c STREAMS xs 0
XCLAIM xs g d 0 2                            xs xgroup-createconsumer
XAUTOCLAIM xs g c 0 0
XACK xs g 2
XGROUP CREATECONSUMER xs g e                 xs xgroup-createconsumer
XGROUP DELCONSUMER xs g e                    xs xgroup-delconsumer
XGROUP SETID xs g 0                          xs xgroup-setid
XGROUP DESTROY xs g                          xs xgroup-destroy
XDEL xs 3                                    xs xdel
XTRIM xs MAXLEN 1
XTRIM xs MAXLEN 0                            xs xtrim
XSETID xs 9                                  xs xsetid
FLUSHALL
`

class Noted extends Shard {
  readonly changes = new ChangeRing()
  override readonly machine = new StateMachine(this.rows, commands, this.changes)

  /** Returns the events of one entry with these calls. Their keys may be in any slots. */
  eventsOf(...calls: string[]): string {
    const context = { wallMs: this.nowMs, random: new Prng(1) }
    const operations = calls.map(call => {
      const [name, ...args] = call.split(' ')
      return prepareOperation(commands.get(name!)!, args.map(fromLatin1), context)
    })
    this.applyOperations(operations)
    return this.lastEvents()
  }

  lastEvents(): string {
    const { length } = this.entries
    const everything = { kind: 'prefix', prefix: '' } as const
    const { changes } = this.changes.read(length - 1, length, everything, Number.POSITIVE_INFINITY)
    return changes
      .flatMap(({ key, events }) => (events === '' ? [] : events!.split(' ')).map(event => `${key} ${event}`))
      .join(', ')
  }
}

describe('the events of a change', () => {
  const lines = notified.trim().split('\n')

  it('match those of Redis', () => {
    const shard = new Noted()
    for (const line of lines) {
      const [call, events = ''] = line.split(/ {2,}/) as [string, string?]
      assert.equal(shard.eventsOf(call), events, call)
    }
  })

  it('are defined for every write command', () => {
    const seen = new Set(lines.map(line => line.split(' ')[0]))
    const others = [...commands.values()]
      .filter(({ access, redis, name }) => access === 'write' && redis !== undefined && !seen.has(name))
      .map(({ name }) => name)
    assert.deepEqual(others, ['FLUSHDB', 'EVAL', 'EVALSHA', 'SCRIPT'])
  })

  it('cover all commands of a transaction', () => {
    const shard = new Noted()
    assert.equal(shard.eventsOf('HSET s f 1', 'EXPIRE s 60'), 's hset, s expire')
    assert.equal(
      shard.eventsOf('DEL s', 'RPUSH s 1', 'SET t 1', 'LPOP s'),
      's del, s rpush, s lpop, s del, t set',
    )
    assert.equal(shard.eventsOf('SET t 2', 'RPUSH t 1'), '')
  })

  it('report expired fields, and the deletion of a hash that loses its last field', () => {
    const shard = new Noted()
    shard.eventsOf('HSETEX all PX 10 FIELDS 2 a 1 b 2')
    shard.eventsOf('HSET some a 1 b 2', 'HPEXPIRE some 10 FIELDS 1 a')
    shard.eventsOf('HSETEX spared PX 10 FIELDS 1 a 1', 'HPERSIST spared FIELDS 1 a')
    shard.nowMs += 20
    shard.sweep()
    assert.equal(shard.lastEvents(), 'all hexpired, all del, some hexpired')
  })

  it('report the expiry of a key before the write that replaces it', () => {
    const shard = new Noted()
    for (const key of ['lock', 'deleted', 'swept']) shard.eventsOf(`SET ${key} 1 PX 10`)
    shard.nowMs += 20
    assert.equal(shard.eventsOf('SET lock 2 NX'), 'lock expired, lock set')
    assert.equal(shard.eventsOf('DEL deleted'), 'deleted expired')
    shard.sweep()
    assert.equal(shard.lastEvents(), 'swept expired')
  })
})
