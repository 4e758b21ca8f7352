import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { categoriesOf, redisInfo } from '../../../../src/core/commands/redis/facts.ts'
import { commands } from '../../../../src/core/commands/table.ts'

/** The output of COMMAND in Redis 7.0.15 (8.8.0 for later commands and options): name, arity, first key, last key, step, flags. */
const reported = `
append 3 1 1 1 denyoom fast write
bitcount -2 1 1 1 readonly
bitfield -2 1 1 1 denyoom write
bitfield_ro -2 1 1 1 fast readonly
bitop -4 2 -1 1 denyoom write
bitpos -3 1 1 1 readonly
blmove 6 1 2 1 blocking denyoom noscript write
blmpop -5 0 0 0 blocking movablekeys write
blpop -3 1 -2 1 blocking noscript write
brpop -3 1 -2 1 blocking noscript write
brpoplpush 4 1 2 1 blocking denyoom noscript write
bzmpop -5 0 0 0 blocking movablekeys write
bzpopmax -3 1 -2 1 blocking fast noscript write
bzpopmin -3 1 -2 1 blocking fast noscript write
copy -3 1 2 1 denyoom write
dbsize 1 0 0 0 fast readonly
decr 2 1 1 1 denyoom fast write
decrby 3 1 1 1 denyoom fast write
del -2 1 -1 1 write
dump 2 1 1 1 readonly
echo 2 0 0 0 fast loading stale
eval -3 0 0 0 movablekeys no_mandatory_keys noscript skip_monitor stale
eval_ro -3 0 0 0 movablekeys no_mandatory_keys noscript readonly skip_monitor stale
evalsha -3 0 0 0 movablekeys no_mandatory_keys noscript skip_monitor stale
evalsha_ro -3 0 0 0 movablekeys no_mandatory_keys noscript readonly skip_monitor stale
exists -2 1 -1 1 fast readonly
expire -3 1 1 1 fast write
expireat -3 1 1 1 fast write
expiretime 2 1 1 1 fast readonly
flushall -1 0 0 0 write
flushdb -1 0 0 0 write
geoadd -5 1 1 1 denyoom write
geodist -4 1 1 1 readonly
geohash -2 1 1 1 readonly
geopos -2 1 1 1 readonly
georadius -6 1 1 1 denyoom movablekeys write
georadius_ro -6 1 1 1 readonly
georadiusbymember -5 1 1 1 denyoom movablekeys write
georadiusbymember_ro -5 1 1 1 readonly
geosearch -7 1 1 1 readonly
geosearchstore -8 1 2 1 denyoom write
get 2 1 1 1 fast readonly
getbit 3 1 1 1 fast readonly
getdel 2 1 1 1 fast write
getex -2 1 1 1 fast write
getrange 4 1 1 1 readonly
getset 3 1 1 1 denyoom fast write
hdel -3 1 1 1 fast write
hexpire -6 1 1 1 fast write
hexpireat -6 1 1 1 fast write
hexpiretime -5 1 1 1 fast readonly
hgetdel -5 1 1 1 fast write
hgetex -5 1 1 1 fast write
hpersist -5 1 1 1 fast write
hpexpire -6 1 1 1 fast write
hpexpireat -6 1 1 1 fast write
hpexpiretime -5 1 1 1 fast readonly
hpttl -5 1 1 1 fast readonly
hsetex -6 1 1 1 denyoom fast write
httl -5 1 1 1 fast readonly
hexists 3 1 1 1 fast readonly
hget 3 1 1 1 fast readonly
hgetall 2 1 1 1 readonly
hincrby 4 1 1 1 denyoom fast write
hincrbyfloat 4 1 1 1 denyoom fast write
hkeys 2 1 1 1 readonly
hlen 2 1 1 1 fast readonly
hmget -3 1 1 1 fast readonly
hmset -4 1 1 1 denyoom fast write
hrandfield -2 1 1 1 readonly
hscan -3 1 1 1 readonly
hset -4 1 1 1 denyoom fast write
hsetnx 4 1 1 1 denyoom fast write
hstrlen 3 1 1 1 fast readonly
hvals 2 1 1 1 readonly
incr 2 1 1 1 denyoom fast write
incrby 3 1 1 1 denyoom fast write
incrbyfloat 3 1 1 1 denyoom fast write
keys 2 0 0 0 readonly
lcs -3 1 2 1 readonly
lindex 3 1 1 1 readonly
linsert 5 1 1 1 denyoom write
llen 2 1 1 1 fast readonly
lmove 5 1 2 1 denyoom write
lmpop -4 0 0 0 movablekeys write
lpop -2 1 1 1 fast write
lpos -3 1 1 1 readonly
lpush -3 1 1 1 denyoom fast write
lpushx -3 1 1 1 denyoom fast write
lrange 4 1 1 1 readonly
lrem 4 1 1 1 write
lset 4 1 1 1 denyoom write
ltrim 4 1 1 1 write
mget -2 1 -1 1 fast readonly
migrate -6 3 3 1 movablekeys write
move 3 1 1 1 fast write
mset -3 1 -1 2 denyoom write
msetnx -3 1 -1 2 denyoom write
object -2 0 0 0
persist 2 1 1 1 fast write
pexpire -3 1 1 1 fast write
pexpireat -3 1 1 1 fast write
pexpiretime 2 1 1 1 fast readonly
pfadd -2 1 1 1 denyoom fast write
pfcount -2 1 -1 1 readonly
pfdebug 3 2 2 1 admin denyoom write
pfmerge -2 1 -1 1 denyoom write
pfselftest 1 0 0 0 admin
ping -1 0 0 0 fast
psetex 4 1 1 1 denyoom write
pttl 2 1 1 1 fast readonly
randomkey 1 0 0 0 readonly
rename 3 1 2 1 write
renamenx 3 1 2 1 fast write
restore -4 1 1 1 denyoom write
rpop -2 1 1 1 fast write
rpoplpush 3 1 2 1 denyoom write
rpush -3 1 1 1 denyoom fast write
rpushx -3 1 1 1 denyoom fast write
sadd -3 1 1 1 denyoom fast write
scan -2 0 0 0 readonly
scard 2 1 1 1 fast readonly
sdiff -2 1 -1 1 readonly
sdiffstore -3 1 -1 1 denyoom write
set -3 1 1 1 denyoom write
setbit 4 1 1 1 denyoom write
setex 4 1 1 1 denyoom write
setnx 3 1 1 1 denyoom fast write
setrange 4 1 1 1 denyoom write
sinter -2 1 -1 1 readonly
sintercard -3 0 0 0 movablekeys readonly
sinterstore -3 1 -1 1 denyoom write
sismember 3 1 1 1 fast readonly
smembers 2 1 1 1 readonly
smismember -3 1 1 1 fast readonly
smove 4 1 2 1 fast write
sort -2 1 1 1 denyoom movablekeys write
sort_ro -2 1 1 1 movablekeys readonly
spop -2 1 1 1 fast write
srandmember -2 1 1 1 readonly
srem -3 1 1 1 fast write
sscan -3 1 1 1 readonly
strlen 2 1 1 1 fast readonly
substr 4 1 1 1 readonly
sunion -2 1 -1 1 readonly
sunionstore -3 1 -1 1 denyoom write
touch -2 1 -1 1 fast readonly
ttl 2 1 1 1 fast readonly
type 2 1 1 1 fast readonly
unlink -2 1 -1 1 fast write
wait 3 0 0 0 noscript
xack -4 1 1 1 fast write
xadd -5 1 1 1 denyoom fast write
xautoclaim -6 1 1 1 fast write
xclaim -6 1 1 1 fast write
xdel -3 1 1 1 fast write
xlen 2 1 1 1 fast readonly
xpending -3 1 1 1 readonly
xrange -4 1 1 1 readonly
xread -4 0 0 0 blocking movablekeys readonly
xreadgroup -7 0 0 0 blocking movablekeys write
xrevrange -4 1 1 1 readonly
xsetid -3 1 1 1 denyoom fast write
xtrim -4 1 1 1 write
zadd -4 1 1 1 denyoom fast write
zcard 2 1 1 1 fast readonly
zcount 4 1 1 1 fast readonly
zdiff -3 0 0 0 movablekeys readonly
zdiffstore -4 1 1 1 denyoom movablekeys write
zincrby 4 1 1 1 denyoom fast write
zinter -3 0 0 0 movablekeys readonly
zintercard -3 0 0 0 movablekeys readonly
zinterstore -4 1 1 1 denyoom movablekeys write
zlexcount 4 1 1 1 fast readonly
zmpop -4 0 0 0 movablekeys write
zmscore -3 1 1 1 fast readonly
zpopmax -2 1 1 1 fast write
zpopmin -2 1 1 1 fast write
zrandmember -2 1 1 1 readonly
zrange -4 1 1 1 readonly
zrangebylex -4 1 1 1 readonly
zrangebyscore -4 1 1 1 readonly
zrangestore -5 1 2 1 denyoom write
zrank -3 1 1 1 fast readonly
zrem -3 1 1 1 fast write
zremrangebylex 4 1 1 1 write
zremrangebyrank 4 1 1 1 write
zremrangebyscore 4 1 1 1 write
zrevrange -4 1 1 1 readonly
zrevrangebylex -4 1 1 1 readonly
zrevrangebyscore -4 1 1 1 readonly
zrevrank -3 1 1 1 fast readonly
zscan -3 1 1 1 readonly
zscore 3 1 1 1 fast readonly
zunion -3 0 0 0 movablekeys readonly
zunionstore -4 1 1 1 denyoom movablekeys write
`

/** Redis treats these as container commands and reports the keys per subcommand. */
const families = ['OBJECT', 'MEMORY', 'XGROUP', 'XINFO', 'SCRIPT']

describe('the output of COMMAND', () => {
  const lines = new Map(
    reported
      .trim()
      .split('\n')
      .map(line => [line.split(' ')[0], line]),
  )

  it('matches Redis', () => {
    for (const command of commands.values()) {
      const info = redisInfo(command)
      if (info === undefined || families.includes(command.name)) continue
      const { name, arity, firstKey, lastKey, keyStep, flags } = info
      const ours = [name, arity, firstKey, lastKey, keyStep, ...[...flags].sort()].join(' ')
      assert.equal(ours, lines.get(name))
    }
  })

  it('includes the ACL categories', () => {
    const info = redisInfo(commands.get('ZADD')!)!
    assert.deepEqual(categoriesOf(info), ['@sortedset', '@write', '@fast'])
  })
})
