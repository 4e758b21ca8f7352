/** Compares the reply fields in the command reference with the responses of a node. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { describe, it } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import {
  ClusterNodeClient,
  CommandRequest,
  type CommandResponse,
} from '../../../src/base/gen/clusterpb/cluster.ts'
import { connect } from '../../../src/client/entry.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { userCommands } from '../../../src/core/commands/user-commands.ts'
import { type ReplyField, replyFieldsOf } from '../../docs/reply-fields.ts'
import { assertShown } from '../../docs/tables.ts'
import { sharedCluster } from '../../support/shared-cluster.ts'

const sha = createHash('sha1').update('return(1)').digest('hex')
/** A call of each form that has a reply which is neither nil nor empty. `A|B` repeats the call with each command. */
const calls = `
PING; ECHO a; SET s 1; SET t 1 GET; SET t 1 GET; SETNX u 1; SETEX|PSETEX u 100000 1; MSET|MSETNX m 1; MGET s; GETSET s 1
GET|GETREV|GETEX|STRLEN|INCR|DECR|TYPE|EXISTS|TOUCH|TTL|PTTL|EXPIRETIME|PEXPIRETIME|PERSIST|KEY.REVISION|KEY.WATCH|BITCOUNT s
KEY.GUARD missing 0; ATOMIC s INCR 1 s; INCRBY|DECRBY|INCRBYFLOAT|APPEND s 1; GETRANGE|SUBSTR s 0 1; SETRANGE s 0 1
LCS s t; LCS s t LEN; LCS s t IDX; EXPIRE|PEXPIRE u 100000; EXPIREAT|PEXPIREAT u 9999999999999; COPY|RENAMENX s v; RENAME v w
GETDEL|DEL|DELEX|UNLINK w; OBJECT ENCODING s; OBJECT REFCOUNT s; MEMORY USAGE s; DBSIZE|RANDOMKEY|DATABASE.EVICTIONS; SCAN 0; KEYS *; KEY.LIST
SETBIT b 1 1; GETBIT|BITPOS b 1; BITOP NOT c b; BITFIELD|BITFIELD_RO b GET u8 0; PFADD p a; PFCOUNT|PFMERGE p
HSET|HMSET|HSETNX|HINCRBY|HINCRBYFLOAT h f 1; HGET|HMGET|HEXISTS|HSTRLEN h f; HGETALL|HKEYS|HVALS|HLEN|HRANDFIELD h
HRANDFIELD h 1; HRANDFIELD h 1 WITHVALUES; HSCAN h 0; HSCAN h 0 NOVALUES; HSETEX h FIELDS 1 g 1
HEXPIRE|HPEXPIRE h 100000 FIELDS 1 f; HEXPIREAT h 9999999999 FIELDS 1 f; HPEXPIREAT h 9999999999999 FIELDS 1 f
HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME|HPERSIST|HGETEX|HGETDEL h FIELDS 1 f; HDEL h g
LPUSH|RPUSH|LPUSHX|RPUSHX l 1 2 3; LPOP|RPOP|LLEN|SORT|SORT_RO l; LPOP|RPOP|LINDEX|LPOS l 1; LPOS l 1 COUNT 1; SORT l STORE d
LRANGE|LTRIM l 0 9; LSET|LREM l 0 9; LINSERT l BEFORE 1 1; LMOVE l l LEFT RIGHT; RPOPLPUSH l l; LMPOP 1 l LEFT
SADD e 1 2 3 4 5; SMEMBERS|SCARD|SPOP|SRANDMEMBER|SINTER|SUNION|SDIFF e; SPOP|SRANDMEMBER|SISMEMBER|SMISMEMBER|SREM e 1; SSCAN e 0
SINTERSTORE|SUNIONSTORE|SDIFFSTORE d e; SINTERCARD 1 e; SMOVE e d 1
ZADD z 1 a 1 b 1 c 1 d 1 e 1 f 1 g; ZADD z INCR 0 a; ZINCRBY z 0 a; ZSCORE|ZMSCORE|ZRANK|ZREVRANK z a; ZRANK|ZREVRANK z a WITHSCORE
ZCARD|ZPOPMIN|ZPOPMAX|ZRANDMEMBER z; ZPOPMIN|ZPOPMAX|ZRANDMEMBER z 1; ZRANDMEMBER z 1 WITHSCORES; ZSCAN z 0; ZMPOP 1 z MIN
ZRANGE|ZREVRANGE|ZRANGEBYSCORE|ZREVRANGEBYSCORE|ZCOUNT z 1 1; ZRANGE|ZREVRANGE|ZRANGEBYSCORE|ZREVRANGEBYSCORE z 1 1 WITHSCORES
ZRANGEBYLEX|ZLEXCOUNT z - +; ZREVRANGEBYLEX z + -; ZRANGESTORE d z 0 1; ZUNION|ZINTER|ZDIFF|ZINTERCARD 1 z
ZUNION|ZINTER|ZDIFF 1 z WITHSCORES; ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE d 1 z; ZREMRANGEBYRANK|ZREMRANGEBYSCORE z 0 0
ZREMRANGEBYLEX z - +; ZREM z a
XADD x 1 f v; XLEN x; XRANGE|XREVRANGE x 1 1; XINFO STREAM x; XREAD STREAMS x 0; XGROUP CREATE x g 0; XGROUP SETID x g 0
XGROUP CREATECONSUMER x g c; XREADGROUP GROUP g c STREAMS x >; XPENDING x g; XCLAIM|XAUTOCLAIM x g c 0 1; XACK x g 1
XGROUP DELCONSUMER x g c; XGROUP DESTROY x g; XSETID x 5; XTRIM x MAXLEN 5; XDEL x 1
GEOADD g 1 1 a; GEODIST g a a; GEOHASH|GEOPOS g a; GEOSEARCH g FROMMEMBER a BYRADIUS 1 km; GEOSEARCH g FROMMEMBER a BYRADIUS 1 km WITHDIST
GEOSEARCHSTORE d g FROMMEMBER a BYRADIUS 1 km; GEORADIUS|GEORADIUS_RO g 1 1 1 km; GEORADIUS|GEORADIUS_RO g 1 1 1 km WITHCOORD
GEORADIUS g 1 1 1 km STORE d; GEORADIUS g 1 1 1 km STOREDIST d; GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO g a 1 km
GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO g a 1 km WITHHASH; GEORADIUSBYMEMBER g a 1 km STORE d; GEORADIUSBYMEMBER g a 1 km STOREDIST d
GEO.SAVE n a 1 1; GEO.GET n a; GEO.WITHIN n CIRCLE 1 1 9; GEO.NEAREST n 1 1; GEO.FENCE.CREATE n f orders CIRCLE 1 1 9
GEO.COUNT|GEO.FENCE.LIST n; GEO.LIST|GEO.FENCE.NAMESPACES; GEO.FENCE.DELETE n f; GEO.DELETE n a; GEO.DROP n
GROUP.START r STREAM 0 0; GROUP.JOIN r m 10000 range STREAM 1; GROUP.HEARTBEAT r m 1; GROUP.COMMIT r m 1 STREAM 0 0
GROUP.MOVE r m 1 STREAM 0 ANY 0; GROUP.EXTEND r STREAM 1; GROUP.OFFSETS|GROUP.DESCRIBE r; GROUP.LIST; GROUP.LEAVE r m
GROUP.RESET r STREAM 0 0; GROUP.DELETE r
EVAL return"a" 0; EVAL return{} 0
SCRIPT LOAD return(1); SCRIPT EXISTS ${sha}; EVAL|EVAL_RO return(1) 0; EVALSHA|EVALSHA_RO ${sha} 0; SCRIPT FLUSH; FLUSHDB|FLUSHALL`
  .trim()
  .split(/; |\n/)
  .map(call => call.split(' '))
  .flatMap(([names, ...args]) => names!.split('|').map(name => ({ name, args })))

function fieldOf({ response }: CommandResponse): ReplyField | 'map' | null {
  if (response?.$case !== 'list') return response?.$case ?? null
  const [first, ...others] = response.value.list.map(({ key, value }) =>
    key === undefined ? 'values' : value === undefined ? 'keys' : 'pairs',
  )
  return others.every(each => each === first) ? (first ?? null) : 'popped'
}

/** The key of `ReplyFields` that applies to a call. */
function formOf(name: string, args: readonly string[]): string {
  const command = commands.get(name)!
  const forms = Object.keys(replyFieldsOf(command))
  const hasCount = forms.includes('count') && args.length > command.arity.min
  return (
    forms.find(form => form.split(' ').some(word => args.includes(word))) ?? (hasCount ? 'count' : 'default')
  )
}

describe('the reply fields in the command reference', () => {
  it('are up to date', () => assertShown('reply-fields'))

  it('are those in which a node responds to every form of every command', async t => {
    const cluster = await sharedCluster({ nodes: 1, shardCount: 1 })
    const client = await connect(cluster.addresses)
    const node = new ClusterNodeClient(cluster.addresses[0]!, credentials.createInsecure())
    t.after(async () => {
      node.close()
      await client.close()
    })
    await client.streams.create('orders')
    const { id } = await client.streams.describe('orders')
    const stream = node.streamCommand()
    const found: Record<string, string> = {}
    for (const { name, args } of calls) {
      const [key = '', ...textArgs] = args.map(arg =>
        arg === 'STREAM' && name !== 'XINFO' ? String(id) : arg,
      )
      stream.write(CommandRequest.create({ command: name, key, textArgs }))
      const [response] = (await once(stream, 'data')) as [CommandResponse]
      let field = response.error || fieldOf(response)
      if (name.startsWith('EVAL')) {
        assert.equal(field, { 'return"a"': 'value', 'return{}': 'nested' }[key] ?? 'count')
        field = 'script'
      }
      if (field !== null) found[`${name} ${formOf(name, args)}`] = field
    }
    await once(stream.end(), 'status')
    const shown = userCommands.flatMap(command =>
      Object.entries(replyFieldsOf(command)).map(([form, field]) => [`${command.name} ${form}`, field]),
    )
    assert.deepEqual(found, Object.fromEntries(shown))
  })
})
