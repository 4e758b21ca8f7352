import { slotOf } from '../api/slot.ts'
import { RoundhouseError } from '../errors.ts'
import { limits, wideLimits } from '../keyspace/limits.ts'
import { type Bytes, quote } from '../lib/bytes.ts'
import { bitcount } from './bitmaps/bitcount.ts'
import { bitfield } from './bitmaps/bitfield.ts'
import { bitfieldRo } from './bitmaps/bitfield-ro.ts'
import { bitop } from './bitmaps/bitop.ts'
import { bitpos } from './bitmaps/bitpos.ts'
import { getbit } from './bitmaps/getbit.ts'
import { setbit } from './bitmaps/setbit.ts'
import type { Command } from './command.ts'
import { fenceSet } from './geo/fence-set.ts'
import { geoCount } from './geo/geo-count.ts'
import { geoDelete } from './geo/geo-delete.ts'
import { geoDrop } from './geo/geo-drop.ts'
import { geoFenceCreate } from './geo/geo-fence-create.ts'
import { geoFenceDelete } from './geo/geo-fence-delete.ts'
import { geoFenceList } from './geo/geo-fence-list.ts'
import { geoGet } from './geo/geo-get.ts'
import { geoList } from './geo/geo-list.ts'
import { geoNearest } from './geo/geo-nearest.ts'
import { geoSave } from './geo/geo-save.ts'
import { geoWithin } from './geo/geo-within.ts'
import { geoadd } from './geo-sets/geoadd.ts'
import { geodist } from './geo-sets/geodist.ts'
import { geohash } from './geo-sets/geohash.ts'
import { geopos } from './geo-sets/geopos.ts'
import { georadius } from './geo-sets/georadius.ts'
import { georadiusRo } from './geo-sets/georadius-ro.ts'
import { georadiusbymember } from './geo-sets/georadiusbymember.ts'
import { georadiusbymemberRo } from './geo-sets/georadiusbymember-ro.ts'
import { geosearch } from './geo-sets/geosearch.ts'
import { geosearchstore } from './geo-sets/geosearchstore.ts'
import { groupCommit } from './groups/group-commit.ts'
import { groupDelete } from './groups/group-delete.ts'
import { groupDescribe } from './groups/group-describe.ts'
import { groupHeartbeat } from './groups/group-heartbeat.ts'
import { groupJoin } from './groups/group-join.ts'
import { groupLeave } from './groups/group-leave.ts'
import { groupList } from './groups/group-list.ts'
import { groupOffsets } from './groups/group-offsets.ts'
import { groupReset } from './groups/group-reset.ts'
import { hdel } from './hashes/hdel.ts'
import { hexists } from './hashes/hexists.ts'
import { hget } from './hashes/hget.ts'
import { hgetall } from './hashes/hgetall.ts'
import { hincrby } from './hashes/hincrby.ts'
import { hincrbyfloat } from './hashes/hincrbyfloat.ts'
import { hkeys } from './hashes/hkeys.ts'
import { hlen } from './hashes/hlen.ts'
import { hmget } from './hashes/hmget.ts'
import { hmset } from './hashes/hmset.ts'
import { hrandfield } from './hashes/hrandfield.ts'
import { hscan } from './hashes/hscan.ts'
import { hset } from './hashes/hset.ts'
import { hsetnx } from './hashes/hsetnx.ts'
import { hstrlen } from './hashes/hstrlen.ts'
import { hvals } from './hashes/hvals.ts'
import { pfadd } from './hyperloglog/pfadd.ts'
import { pfcount } from './hyperloglog/pfcount.ts'
import { pfmerge } from './hyperloglog/pfmerge.ts'
import { copy } from './keys/copy.ts'
import { del } from './keys/del.ts'
import { delex } from './keys/delex.ts'
import { exists } from './keys/exists.ts'
import { expire } from './keys/expire.ts'
import { expireat } from './keys/expireat.ts'
import { expiretime } from './keys/expiretime.ts'
import { keys } from './keys/keys.ts'
import { load } from './keys/load.ts'
import { memory } from './keys/memory.ts'
import { object } from './keys/object.ts'
import { persist } from './keys/persist.ts'
import { pexpire } from './keys/pexpire.ts'
import { pexpireat } from './keys/pexpireat.ts'
import { pexpiretime } from './keys/pexpiretime.ts'
import { pttl } from './keys/pttl.ts'
import { raise } from './keys/raise.ts'
import { rename } from './keys/rename.ts'
import { renamenx } from './keys/renamenx.ts'
import { sort } from './keys/sort.ts'
import { sortRo } from './keys/sort-ro.ts'
import { touch } from './keys/touch.ts'
import { ttl } from './keys/ttl.ts'
import { type } from './keys/type.ts'
import { unlink } from './keys/unlink.ts'
import { lindex } from './lists/lindex.ts'
import { linsert } from './lists/linsert.ts'
import { llen } from './lists/llen.ts'
import { lmove } from './lists/lmove.ts'
import { lmpop } from './lists/lmpop.ts'
import { lpop } from './lists/lpop.ts'
import { lpos } from './lists/lpos.ts'
import { lpush } from './lists/lpush.ts'
import { lpushx } from './lists/lpushx.ts'
import { lrange } from './lists/lrange.ts'
import { lrem } from './lists/lrem.ts'
import { lset } from './lists/lset.ts'
import { ltrim } from './lists/ltrim.ts'
import { rpop } from './lists/rpop.ts'
import { rpoplpush } from './lists/rpoplpush.ts'
import { rpush } from './lists/rpush.ts'
import { rpushx } from './lists/rpushx.ts'
import type { Operation } from './machine/envelope.ts'
import type { CommandTable } from './machine/machine.ts'
import { atomic } from './server/atomic.ts'
import { dbsize } from './server/dbsize.ts'
import { echo } from './server/echo.ts'
import { exec } from './server/exec.ts'
import { flushall, flushdb } from './server/flushall.ts'
import { guard, revision } from './server/guard.ts'
import { ping } from './server/ping.ts'
import { randomkey } from './server/randomkey.ts'
import { scan } from './server/scan.ts'
import { sadd } from './sets/sadd.ts'
import { scard } from './sets/scard.ts'
import { sdiff } from './sets/sdiff.ts'
import { sdiffstore } from './sets/sdiffstore.ts'
import { sinter } from './sets/sinter.ts'
import { sintercard } from './sets/sintercard.ts'
import { sinterstore } from './sets/sinterstore.ts'
import { sismember } from './sets/sismember.ts'
import { smembers } from './sets/smembers.ts'
import { smismember } from './sets/smismember.ts'
import { smove } from './sets/smove.ts'
import { spop } from './sets/spop.ts'
import { srandmember } from './sets/srandmember.ts'
import { srem } from './sets/srem.ts'
import { sscan } from './sets/sscan.ts'
import { sunion } from './sets/sunion.ts'
import { sunionstore } from './sets/sunionstore.ts'
import { checkOneSlot } from './shared/one-slot.ts'
import { keysOf } from './shared/scatter.ts'
import { zadd } from './sorted-sets/zadd.ts'
import { zcard } from './sorted-sets/zcard.ts'
import { zcount } from './sorted-sets/zcount.ts'
import { zdiff } from './sorted-sets/zdiff.ts'
import { zdiffstore } from './sorted-sets/zdiffstore.ts'
import { zincrby } from './sorted-sets/zincrby.ts'
import { zinter } from './sorted-sets/zinter.ts'
import { zintercard } from './sorted-sets/zintercard.ts'
import { zinterstore } from './sorted-sets/zinterstore.ts'
import { zlexcount } from './sorted-sets/zlexcount.ts'
import { zmpop } from './sorted-sets/zmpop.ts'
import { zmscore } from './sorted-sets/zmscore.ts'
import { zpopmax } from './sorted-sets/zpopmax.ts'
import { zpopmin } from './sorted-sets/zpopmin.ts'
import { zrandmember } from './sorted-sets/zrandmember.ts'
import { zrange } from './sorted-sets/zrange.ts'
import { zrangebylex } from './sorted-sets/zrangebylex.ts'
import { zrangebyscore } from './sorted-sets/zrangebyscore.ts'
import { zrangestore } from './sorted-sets/zrangestore.ts'
import { zrank } from './sorted-sets/zrank.ts'
import { zrem } from './sorted-sets/zrem.ts'
import { zremrangebylex } from './sorted-sets/zremrangebylex.ts'
import { zremrangebyrank } from './sorted-sets/zremrangebyrank.ts'
import { zremrangebyscore } from './sorted-sets/zremrangebyscore.ts'
import { zrevrange } from './sorted-sets/zrevrange.ts'
import { zrevrangebylex } from './sorted-sets/zrevrangebylex.ts'
import { zrevrangebyscore } from './sorted-sets/zrevrangebyscore.ts'
import { zrevrank } from './sorted-sets/zrevrank.ts'
import { zscan } from './sorted-sets/zscan.ts'
import { zscore } from './sorted-sets/zscore.ts'
import { zunion } from './sorted-sets/zunion.ts'
import { zunionstore } from './sorted-sets/zunionstore.ts'
import { streamAppend } from './streams/stream-append.ts'
import { streamBatch } from './streams/stream-batch.ts'
import { streamCompact } from './streams/stream-compact.ts'
import { streamCompactable } from './streams/stream-compactable.ts'
import { streamCopy } from './streams/stream-copy.ts'
import { streamDrop } from './streams/stream-drop.ts'
import { streamGone } from './streams/stream-gone.ts'
import { streamInfo } from './streams/stream-info.ts'
import { streamPlace } from './streams/stream-place.ts'
import { streamRead } from './streams/stream-read.ts'
import { streamRetain } from './streams/stream-retain.ts'
import { streamSeek } from './streams/stream-seek.ts'
import { streamTrim } from './streams/stream-trim.ts'
import { append } from './strings/append.ts'
import { decr } from './strings/decr.ts'
import { decrby } from './strings/decrby.ts'
import { get } from './strings/get.ts'
import { getdel } from './strings/getdel.ts'
import { getex } from './strings/getex.ts'
import { getrange } from './strings/getrange.ts'
import { getrev } from './strings/getrev.ts'
import { getset } from './strings/getset.ts'
import { incr } from './strings/incr.ts'
import { incrby } from './strings/incrby.ts'
import { incrbyfloat } from './strings/incrbyfloat.ts'
import { lcs } from './strings/lcs.ts'
import { mget } from './strings/mget.ts'
import { mset } from './strings/mset.ts'
import { msetnx } from './strings/msetnx.ts'
import { psetex } from './strings/psetex.ts'
import { set } from './strings/set.ts'
import { setex } from './strings/setex.ts'
import { setnx } from './strings/setnx.ts'
import { setrange } from './strings/setrange.ts'
import { strlen } from './strings/strlen.ts'
import { substr } from './strings/substr.ts'

/** What clients may call, by name. A new command is one new file and its line here. */
export const commands: CommandTable = new Map(
  [
    ...[ping, echo, dbsize, scan, randomkey, atomic, exec, guard, revision, flushall, flushdb],
    ...[del, delex, exists, type, expire, pexpire, expireat, pexpireat, ttl, pttl, persist, rename, copy],
    ...[load, raise],
    ...[unlink, touch, renamenx, expiretime, pexpiretime, object, memory, keys, sort, sortRo],
    ...[set, get, getrev, getdel, mset, mget, append, strlen, incr, incrby, decr, decrby],
    ...[setnx, setex, psetex, getset, getex, getrange, substr, setrange, incrbyfloat, msetnx, lcs],
    ...[hset, hsetnx, hget, hmget, hdel, hgetall, hkeys, hvals, hlen, hexists, hincrby, hscan],
    ...[hmset, hstrlen, hincrbyfloat, hrandfield],
    ...[lpush, rpush, lpop, rpop, llen, lrange, lindex, lset, ltrim, lrem],
    ...[lpushx, rpushx, linsert, lpos, lmove, rpoplpush, lmpop],
    ...[sadd, srem, smembers, sismember, scard, sscan, smismember, smove, spop, srandmember],
    ...[sinter, sunion, sdiff, sinterstore, sunionstore, sdiffstore, sintercard],
    ...[zadd, zrem, zscore, zrange, zcard, zincrby, zrank, zscan, zmscore, zrevrank, zcount, zlexcount],
    ...[zrevrange, zrangebyscore, zrevrangebyscore, zrangebylex, zrevrangebylex, zrangestore],
    ...[zpopmin, zpopmax, zmpop, zrandmember, zremrangebyrank, zremrangebyscore, zremrangebylex],
    ...[zunion, zinter, zdiff, zunionstore, zinterstore, zdiffstore, zintercard],
    ...[setbit, getbit, bitcount, bitpos, bitop, bitfield, bitfieldRo],
    ...[pfadd, pfcount, pfmerge, geoadd, geodist, geohash, geopos, geosearch, geosearchstore],
    ...[georadius, georadiusbymember, georadiusRo, georadiusbymemberRo],
    ...[geoSave, geoGet, geoDelete, geoWithin, geoNearest, geoCount, geoList, geoDrop],
    ...[geoFenceCreate, geoFenceList, geoFenceDelete, fenceSet],
    ...[streamAppend, streamBatch, streamCopy, streamRead, streamSeek, streamInfo],
    ...[streamTrim, streamDrop, streamRetain, streamGone],
    ...[streamPlace, streamCompact, streamCompactable],
    ...[groupJoin, groupHeartbeat, groupLeave, groupCommit, groupOffsets],
    ...[groupDescribe, groupReset, groupDelete, groupList],
  ].map(command => [command.name, command]),
)

export interface ParsedCall {
  readonly command: Command
  readonly args: readonly Bytes[]
}

/**
 * The single entry point for calls of all protocols: finds the command and validates all that needs no state. Throws
 * UNKNOWN_COMMAND, WRONG_ARITY, EMPTY_KEY, TOO_LARGE, INVALID_ARGUMENT, and what the command's `check` throws, which
 * arguments that this node has made itself (`isChecked`) need not pass.
 */
export function parseCall(
  name: string,
  args: readonly Bytes[],
  table: CommandTable = commands,
  isChecked = false,
): ParsedCall {
  const command = table.get(name) ?? table.get(name.toUpperCase())
  if (command === undefined || command.isInternal === true)
    throw new RoundhouseError('UNKNOWN_COMMAND', { command: name.slice(0, 64), known: knownIn(table) })
  const { arity, keys, usage } = command
  if (args.length < arity.min || args.length > arity.max || (keys === 'alternate' && args.length % 2 !== 0))
    throw new RoundhouseError('WRONG_ARITY', {
      command: command.name,
      usage: `${command.name} ${usage}`.trim(),
    })
  if (args.length > limits.argumentsMax)
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: `number of arguments ${args.length}`,
      accepted: `at most ${limits.argumentsMax}`,
    })
  const keyArgs = keysOf(command, args)
  for (const key of keyArgs) {
    if (key.length === 0) throw new RoundhouseError('EMPTY_KEY', { command: command.name })
    checkSize('key', key.length, limits.keyBytesMax)
  }
  let bytes = 0
  for (const { length } of args) {
    if (command.isPacked !== true) checkSize('value', length, wideLimits.valueBytesMax)
    bytes += length
  }
  checkSize('command', bytes, limits.argumentBytesMax)
  if (!isChecked) {
    command.check?.(args)
    if (keyArgs.length > 1 && command.gather === undefined && command.across === undefined)
      for (const key of keyArgs.slice(1)) checkOneSlot(keyArgs[0]!, key)
  }
  if (command.operations !== undefined) checkOperations(args[0]!, command.operations(args), table)
  return { command, args }
}

/** Each is a call of its own, on keys of the one slot. Throws CROSS_SHARD and what `parseCall` throws. */
function checkOperations(key: Bytes, operations: readonly Operation[], table: CommandTable): void {
  if (operations.length > limits.operationsMax)
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: `${operations.length} commands`,
      accepted: `at most ${limits.operationsMax}`,
    })
  const slot = slotOf(key)
  for (const { command: name, args } of operations) {
    const { command } = parseCall(name, args, table)
    const keys = keysOf(command, args)
    if (keys.length === 0 || command.operations !== undefined || command.mayBeAtomic === false)
      throw new RoundhouseError('INVALID_ARGUMENT', {
        what: `${name} in an atomic entry`,
        accepted: 'commands on keys of one hash tag; of a stream, STREAM.APPEND and STREAM.TRIM',
      })
    for (const other of keys)
      if (slotOf(other) !== slot)
        throw new RoundhouseError('CROSS_SHARD', {
          ...{ first: quote(key), firstSlot: slot },
          ...{ other: quote(other), otherSlot: slotOf(other) },
        })
  }
}

function checkSize(what: string, bytes: number, max: number): void {
  if (bytes > max) throw new RoundhouseError('TOO_LARGE', { what, bytes, max })
}

/** Those with a dot are what nodes make of calls to other services. */
function knownIn(table: CommandTable): string {
  return [...table.values()]
    .filter(({ name, isInternal }) => isInternal !== true && !name.includes('.'))
    .map(command => command.name)
    .sort()
    .join(' ')
}
