/** Histories of keys. Each is named after the feature whose earlier behavior it depends on. */

import { isError } from '../../../src/base/errors.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { given } from '../../../src/core/commands/command.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { randomCall } from '../../core/commands/redis/random-calls.ts'
import { sessionId, sweepAt } from '../../core/commands/shard.ts'
import { type History, type Log, words } from './log.ts'

const mebibyte = 1024 * 1024
const members = (count: number) => words(count, i => `m${i}`)
const pairs = (count: number) => words(count, i => `${i} m${i}`)

export const sessionOf = (log: Log, sequence: number, ackedBelow = 0) => ({
  session: { id: sessionId(log.nowMs), sequence, ackedBelow },
})

function writeTooMuch(log: Log): void {
  const fill = Array.from({ length: 9 }, (_, i) => `SETRANGE {k}${i} ${8 * mebibyte - 1} x`)
  log.together(fill.join(';'), sessionOf(log, 1))
}

export const keyHistories: Record<string, History> = {
  randomCommands: {
    write(log) {
      const random = new Prng(log.level)
      const isKnown = (name: string) => (given(commands.get(name)?.since, []) ?? 1) <= log.level
      while (log.entries.length < 400) {
        try {
          const operation = log.operation(randomCall(random, isKnown))
          if (commands.get(operation.command)!.isRouted !== true) log.write([operation])
        } catch (error) {
          // A leader proposes nothing for a malformed call.
          if (!isError(error)) throw error
        }
        log.wait(random.below(50))
      }
    },
  },
  revisionZero: {
    levels: [15, 15],
    write: log => void log.run('SET k v IFREV 0; SET k w NX'),
  },
  largeLimits: {
    levels: [2, 3],
    write(log) {
      log.run(`SET s ${'x'.repeat(mebibyte)}; APPEND s y; DEL s`)
      log.run(`SADD set ${words(200, i => `${i}${'x'.repeat(30)}`)}`)
      log.run('SPOP set 190', sessionOf(log, 1))
    },
  },
  sessionReceipts: {
    write(log) {
      for (const ackedBelow of [0, 0, 1, 1]) log.run('INCR n', sessionOf(log, 1, ackedBelow))
      log.nowMs++
      for (const sequence of [1, 1, 2]) log.run('INCR n', sessionOf(log, sequence, sequence))
      log.wait(2 * 3_600_000)
    },
  },
  adoptionLimit: {
    levels: [4, 4],
    write(log) {
      // The first writes of a version 7 UUID get receipts. The last one needs a row, which adopts them all.
      const id = sessionId(log.nowMs)
      id[6] = 0x70
      for (let sequence = 1; sequence <= 1_024; sequence++)
        log.run('DEL k', { session: { id, sequence, ackedBelow: 1 } })
      log.run('INCR n', { session: { id, sequence: 1_026, ackedBelow: 1 } })
    },
  },
  smallDeletions: {
    write(log) {
      log.run('HSET h a 1 b 2; SADD s a b; DEL h; DEL s')
      log.wait(1)
    },
  },
  // A sweep records level 1 in a cluster of any level, so it leaves the rows of a small hash to a later sweep.
  sweptHashes: {
    levels: [13, 15],
    write(log) {
      log.run(`HSET packed a 1; HSET fields ${pairs(3)}; HPEXPIRE fields 60000 FIELDS 1 0;
        HSET long a ${'x'.repeat(5_000)}; HSET emptied a 1; HPEXPIRE emptied 10 FIELDS 1 a;
        PEXPIRE packed 10; PEXPIRE fields 10; PEXPIRE long 10`)
      log.nowMs += 20
      // These sweeps are too short to remove the garbage that they create.
      for (let i = 0; i < 12; i++) log.append(encodeEnvelope(sweepAt(log.nowMs, 1, log.level)))
    },
  },
  idleTimeRejected: { write: log => log.run('SET k v; OBJECT IDLETIME k') },
  scanCount: {
    write: log => log.run(`SADD s a b c; SSCAN s 0 COUNT 1; HSET h ${pairs(600)}; HSCAN h 0 COUNT 2`),
  },
  streamKeyCounters: {
    levels: [4, 15],
    write: log =>
      log.run(`XADD x 1 a 1; XADD x 2 a 2; XADD x 3 a 3; XADD x 4 a 4; XADD x 5 a 5; XGROUP CREATE x g 0;
        XREADGROUP GROUP g c COUNT 1 STREAMS x >; XTRIM x MAXLEN 2; XINFO GROUPS x;
        XREADGROUP GROUP g c COUNT 1 STREAMS x >; XGROUP CREATE x h 0 ENTRIESREAD 99; XDEL x 5; XSETID x 4;
        XSETID x 9 ENTRIESADDED 1; XDEL x 4; XINFO GROUPS x`),
  },
  flushes: {
    levels: [4, 15],
    write(log) {
      log.run(`MSET ${words(1_200, i => `{k}${i} v`)}; FLUSHDB; FLUSHDB; FLUSHDB; SET a 1`)
      log.run('SET b 1', { database: 1 })
      log.run('FLUSHALL; FLUSHALL')
      log.wait(1)
    },
  },
  packedCollections: { write: log => log.run('HSET h a 1; SADD s a; ZADD z 1 a; RPUSH l a') },
  orderedReads: {
    write: log =>
      log.run(`SADD {s}1 x z; SADD {s}2 a y; SUNION {s}1 {s}2; RPUSH l ${members(200)};
        LINSERT l BEFORE m1 new; LINSERT l BEFORE m198 new; LREM l 1 m2; LREM l -1 m197`),
  },
  orderedChoices: {
    levels: [7, 8],
    write: log => log.run(`SADD s ${members(3_000)}; SPOP s 400`),
  },
  listpackSets: { write: log => log.run('SADD s a b c d; SSCAN s 0 COUNT 1') },
  redis74Forms: { write: log => log.run('SADD s a b; OBJECT ENCODING s; RPUSH l a; OBJECT ENCODING l') },
  proportionalCosts: {
    levels: [7, 15],
    write: log =>
      log.run(`SADD s ${members(1_500)}; SPOP s; SPOP s 3; MSET ${words(40, i => `{k}${i} v`)}; RANDOMKEY;
        RANDOMKEY; ZADD {z}1 ${pairs(200)}; ZADD {z}2 1 m1; ZINTERSTORE {z}3 2 {z}1 {z}2;
        ZINTERCARD 2 {z}1 {z}2; SORT {z}1 BY nosort LIMIT 1 2; SETRANGE long 100000 x; SETBIT long 7 1;
        PFADD p ${members(4_000)}; PFADD p other`),
  },
  boundedWrites: { levels: [9, 9], write: writeTooMuch },
  hotKeysHint: { levels: [11, 15], write: log => log.together('SET k v; OBJECT FREQ k', sessionOf(log, 1)) },
  writeMemory: { levels: [10, 11], write: writeTooMuch },
  tiedMembers: {
    levels: [13, 15],
    write(log) {
      const long = 'm'.repeat(600)
      log.run(`ZADD z ${words(30, i => `0 ${long}${i}`)}; ZRANK z ${long}7; ZRANGE z 3 5; ZPOPMIN z;
        ZREMRANGEBYLEX z - [${long}3; ZINCRBY z 1 ${long}8; ZREM z ${long}9`)
    },
  },
  redisScores: {
    levels: [13, 15],
    write: log =>
      log.run(`ZINCRBY z 253327479040049152 a; ZADD z INCR 1e19 b; ZADD z 0.00001234 c; ZSCORE z a; ZMSCORE z b;
        ZRANK z a WITHSCORE; ZRANGE z 0 -1 WITHSCORES; ZSCAN z 0; ZUNION 1 z WITHSCORES; ZRANDMEMBER z 3 WITHSCORES;
        ZCOUNT z 0 1e309; ZREMRANGEBYSCORE z 1e-400 1; ZPOPMAX z; ZMPOP 1 z MAX`),
  },
  geoEdges: {
    levels: [13, 15],
    write: log =>
      log.run(`GEOADD {g} 20 85.05112878 north 180 10 east 20 -85 south; GEOPOS {g} north east; GEOHASH {g} north east;
        GEODIST {g} north south; GEOSEARCHSTORE {g}2 {g} FROMMEMBER north BYRADIUS 100 km STOREDIST`),
  },
  highBitOffsets: {
    levels: [13, 15],
    write: log =>
      log.run('GETBIT b 70000000; BITFIELD b GET u8 70000000 SET u8 0 1; BITFIELD_RO b GET u8 70000000'),
  },
  exactCounts: {
    levels: [14, 15],
    write(log) {
      log.run('XGROUP CREATE x g 0 MKSTREAM')
      for (let i = 1; i <= 4; i++) log.run(`XADD x ${i} f ${'x'.repeat(900_000)}`)
      log.run('XREADGROUP GROUP g c COUNT 4 STREAMS x >; XREAD COUNT 4 STREAMS x 0')
    },
  },
  smallPages: {
    levels: [13, 15],
    write(log) {
      const value = 'x'.repeat(900_000)
      log.run('XGROUP CREATE x g 0 MKSTREAM')
      for (let i = 1; i <= 4; i++) log.run(`XADD x ${i} f ${value}; HSET h ${i} ${value}`)
      log.run('XREADGROUP GROUP g c STREAMS x >; XAUTOCLAIM x g d 0 0; XREAD STREAMS x 0; HSCAN h 0')
    },
  },
}
