import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { connect } from '../../../src/client/entry.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { type SharedCluster, sharedCluster } from '../../support/shared-cluster.ts'
import { until } from '../grpc/harness.ts'

const long = 'k'.repeat(3_000)
const call = (connection: RedisConnection, line: string) =>
  connection.call(line.split(' ').map(word => word.replace('LONG', long)))

describe('a Redis client', () => {
  let cluster: SharedCluster
  const opened: RedisConnection[] = []
  let redis: RedisConnection
  const open = async () => {
    opened.push(await RedisConnection.open(Number(cluster.addresses[0]!.split(':')[1])))
    return opened.at(-1)!
  }
  const send = (line: string) => call(redis, line)
  const lineOf = async (id: unknown) => String(await send(`CLIENT LIST ID ${id}`))
  before(async () => {
    cluster = await sharedCluster({ nodes: 1 })
    redis = await open()
    await until('scripts run', async () => (await redis.call(['EVAL', 'return 1', '0'])) === 1)
  })
  after(() => {
    for (const connection of opened) connection.close()
  })

  it('finds a key that is too long missing, and cannot create it', async () => {
    await send('MSET a 1 b 2')
    await send('SADD s m')
    const replies: Record<string, unknown> = {
      'GET LONG': null,
      'TYPE LONG': 'none',
      'TTL LONG': -2,
      'HSCAN LONG 0': ['0', []],
      'MGET a LONG b LONG2': ['1', null, '2', null],
      'EXISTS a LONG b': 2,
      'SUNION LONG s': ['m'],
      'SUNIONSTORE t s LONG': 1,
      'XREAD STREAMS LONG 0': null,
      'GETEX LONG EX 5': null,
      'DEL LONG t': 1,
      'RPOPLPUSH LONG l': null,
      'RENAME LONG c': '-ERR no such key',
    }
    for (const [line, reply] of Object.entries(replies)) assert.deepEqual(await send(line), reply, line)
    for (const line of [
      'SET LONG v',
      'INCR LONG',
      'RENAME a LONG',
      'SUNIONSTORE LONG s',
      'SORT s STORE LONG',
    ])
      assert.match(String(await send(line)), /^-ERR .*1024/, line)
    assert.equal(await send('DBSIZE'), 3)
  })

  it('finds it missing in a transaction, a script and another database too', async () => {
    for (const line of ['WATCH LONG', 'MULTI', 'GET LONG', 'GET a']) await send(line)
    assert.deepEqual(await send('EXEC'), [null, '1'])
    const script = "redis.call('SET', KEYS[1], 1) return redis.call('EXISTS', ARGV[1], KEYS[1])"
    assert.equal(await redis.call(['EVAL', script, '1', 'a', long]), 1)
    const other = await open()
    await call(other, 'SELECT 3')
    assert.equal(await call(other, 'GET LONG'), null)
  })

  it('agrees on that with the other protocols', async () => {
    assert.equal((await fetch(`http://${cluster.addresses[0]}/kv/${long}`)).status, 404)
    const client = await connect({ addresses: cluster.addresses })
    try {
      assert.equal(await client.get(long), null)
      await assert.rejects(client.set(long, 'v'), { code: 'TOO_LARGE' })
      await assert.rejects(client.run('MEMORY', 'STATS'), /unknown subcommand 'STATS'/)
    } finally {
      await client.destroy()
    }
  })

  it('is told that a subcommand is unknown, and finds the HELP that the error suggests', async () => {
    const names =
      'ACL CLIENT COMMAND CONFIG FUNCTION LATENCY MEMORY MODULE OBJECT PUBSUB SCRIPT SLOWLOG XGROUP XINFO'
    for (const name of names.split(' ')) {
      for (const rest of ['', ' a', ' a b c d e'])
        assert.equal(await send(`${name} stats${rest}`), `-ERR unknown subcommand 'stats'. Try ${name} HELP.`)
      assert.ok(Array.isArray(await send(`${name} help`)), name)
    }
    for (const line of ['MEMORY USAGE', 'OBJECT ENCODING', 'CLIENT SETNAME', 'CLIENT SETINFO LIB-NAME'])
      assert.match(String(await send(line)), /^-ERR wrong number of arguments/, line)
  })

  it('sees the command that another client waits in, and can then unblock it once', async () => {
    for (const line of ['BLPOP none 0', 'XREAD BLOCK 0 STREAMS none $']) {
      const waiting = await open()
      const id = await call(waiting, 'CLIENT ID')
      assert.match(await lineOf(id), / cmd=client\|id /)
      const reply = call(waiting, line)
      const shown = ` cmd=${line.split(' ')[0]!.toLowerCase()} `
      await until(line, async () => (await lineOf(id)).includes(shown))
      assert.deepEqual(await Promise.all([1, 2].map(() => send(`CLIENT UNBLOCK ${id}`))), [1, 0])
      assert.equal(await reply, null)
    }
  })

  it('sees queued commands, its own command, no unknown word and no killed client', async () => {
    assert.match(String(await send('CLIENT INFO')), / multi=-1 .* cmd=client\|info /)
    const other = await open()
    const id = await call(other, 'CLIENT ID')
    for (const line of ['MULTI', 'GET a', 'CLIENT secret', 'secret']) await call(other, line)
    assert.match(await lineOf(id), / flags=x .* multi=2 .* cmd=client /)
    assert.deepEqual(await Promise.all([send(`CLIENT KILL ID ${id}`), lineOf(id)]), [1, ''])
  })

  it('finds the server fields that test suites read in INFO', async () => {
    const info = String(await send('INFO server'))
    for (const field of [
      'arch_bits:(32|64)',
      'redis_git_sha1:0{8}',
      'redis_build_id:\\w{16}',
      'multiplexing_api:\\w+',
    ])
      assert.match(info, new RegExp(`^${field}\\r$`, 'm'))
  })
})
