import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { after, before, describe, it, type TestContext } from 'node:test'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { importSubcommand } from '../../../../src/tools/cli/backup/import.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { CertificateDirectory } from '../../../base/net/tls/certificates.ts'
import { RealRedis, RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { freePort } from '../../../support/cluster-node.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { start } from '../cluster/pair.ts'

const laterMs = 4_000_000_000_123
const long = Array.from({ length: 2_500 }, (_, i) => `${i}`)
const pairs = (values: readonly string[]) => values.flatMap(each => [each, `v${each}`])

/** The command that reads a key of each type, used on both the source and the target. */
const reads: Readonly<Record<string, (key: string) => string[]>> = {
  string: key => ['GET', key],
  list: key => ['LRANGE', key, '0', '-1'],
  set: key => ['SMEMBERS', key],
  hash: key => ['HGETALL', key],
  zset: key => ['ZRANGE', key, '0', '-1', 'WITHSCORES'],
}

type Contents = readonly (readonly [key: string, type: string, value: unknown, expiresAtMs: unknown])[]

async function contentsOf(redis: RedisConnection): Promise<Contents> {
  const keys = ((await redis.call(['KEYS', '*'])) as string[]).sort()
  return await Promise.all(
    keys.map(async key => {
      const type = String(await redis.call(['TYPE', key]))
      const value = await redis.call(reads[type]!(key))
      return [key, type, comparable(type, value as string[]), await redis.call(['PEXPIRETIME', key])] as const
    }),
  )
}

/** Normalizes a value: sets and hashes are unordered, and a score has several spellings. */
function comparable(type: string, value: string[]): unknown {
  if (type === 'set') return [...value].sort()
  if (type !== 'hash' && type !== 'zset') return value
  const found = value.flatMap((each, i) => (i % 2 === 0 ? [[each, value[i + 1]!] as const] : []))
  return type === 'hash'
    ? found.sort()
    : found.map(([member, score]) => [member, Number(score.replace('inf', 'Infinity'))])
}

describe('an import from Redis', () => {
  let redis: RealRedis | null
  let cluster: Cluster
  let source: RedisConnection
  let target: RedisConnection
  before(async () => {
    redis = await RealRedis.start()
    if (redis === null) return
    cluster = await startCluster({ nodes: 1, shardCount: 4 })
    source = await RedisConnection.open(redis.port)
    target = await RedisConnection.open(Number(cluster.addresses[0]!.split(':')[1]))
  })
  after(async () => {
    source?.close()
    target?.close()
    await Promise.all([redis?.stop(), cluster?.stop()])
  })

  const withRedis = (test: (t: TestContext) => Promise<void>) => async (t: TestContext) => {
    if (redis === null) return t.skip('redis-server is not installed')
    await clear()
    await test(t)
  }
  const clear = async () => {
    await source.call(['FLUSHALL'])
    await target.call(['FLUSHALL'])
  }
  const all = (commands: readonly string[][]) => Promise.all(commands.map(words => source.call(words)))
  const attempt = async (args: readonly string[], env: Record<string, string> = {}) => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]!, ...env })
    const exit = await runCli(['import', ...args], shell, [importSubcommand])
    return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
  }
  const url = () => `redis://127.0.0.1:${redis!.port}`
  const run = async (...args: string[]) => {
    const { exit, out, err } = await attempt([url(), ...args])
    assert.equal(exit, 0, err)
    return out
  }

  it(
    'copies every key with its type, value and expiry, including binary and large keys',
    withRedis(async () => {
      const bytes = Array.from({ length: 256 }, (_, i) => String.fromCharCode(i)).join('')
      await all([
        ['SET', 'empty', ''],
        ['SET', bytes, bytes],
        ['SET', 'large', 'x'.repeat(3_000_000)],
        ['SET', 'leaves', 'later', 'PXAT', `${laterMs}`],
        ['PFADD', 'visitors', 'a', 'b'],
        ['RPUSH', 'list', 'b', 'a', '', bytes],
        ['RPUSH', 'long list', ...long],
        ['RPUSH', 'wide list', ...Array.from({ length: 9 }, (_, i) => `${i}`.repeat(200_000))],
        ['SADD', 'set', 'b', 'a', bytes],
        ['SADD', 'numbers', '1', '2'],
        ['SADD', 'long {set}', ...long],
        ['HSET', 'hash', 'f', '1', '', bytes],
        ['HSET', 'long hash', ...pairs(long)],
        [
          'ZADD',
          'scores',
          '0.1',
          'tenth',
          '-inf',
          'low',
          'inf',
          'top',
          '1e300',
          bytes,
          '12345678901234567',
          'n',
        ],
        ['ZADD', 'long {}scores', ...long.flatMap(each => [`${Number(each) / 7}`, each])],
        ['PEXPIREAT', 'long list', `${laterMs}`],
        ['PEXPIREAT', 'hash', `${laterMs}`],
      ])
      const many = long.slice(0, 1_200)
      await all(many.map(each => ['SET', `key:${each}`, each]))
      assert.equal(await run(), `imported: ${15 + many.length} keys\n`)
      assert.deepEqual(await contentsOf(target), await contentsOf(source))
      assert.equal(await target.call(['PFCOUNT', 'visitors']), 2)
    }),
  )

  it(
    'copies streams with their groups, consumers and pending entries',
    withRedis(async () => {
      await all([
        ['XGROUP', 'CREATE', 'empty', 'g', '$', 'MKSTREAM'],
        ...long.map((each, i) => ['XADD', 'events', `${i + 1}-1`, 'n', each, 'n', '\xff'.repeat(400)]),
        ['XGROUP', 'CREATE', 'events', 'g\xff', '0'],
        ['XREADGROUP', 'GROUP', 'g\xff', 'a', 'COUNT', '30', 'STREAMS', 'events', '>'],
        ['XCLAIM', 'events', 'g\xff', 'b', '0', '2-1', 'IDLE', '900000', 'RETRYCOUNT', '7'],
        ['XGROUP', 'CREATECONSUMER', 'events', 'g\xff', 'idle'],
        ['XDEL', 'events', '3-1', `${long.length}-1`],
      ])
      assert.equal(await run(), 'imported: 2 keys\n')
      for (const call of [
        ['XRANGE', 'events', '-', '+'],
        ['XINFO', 'GROUPS', 'events'],
        ['XINFO', 'GROUPS', 'empty'],
        ['XPENDING', 'events', 'g\xff'],
      ])
        assert.deepEqual(await target.call(call), await source.call(call))
      const idle = (await target.call([
        'XPENDING',
        'events',
        'g\xff',
        'IDLE',
        '800000',
        '-',
        '+',
        '9',
      ])) as unknown[][]
      assert.deepEqual(
        idle.map(([id, consumer, , deliveries]) => [id, consumer, deliveries]),
        [['2-1', 'b', 7]],
      )
      assert.match(
        String(await target.call(['XADD', 'events', `${long.length}-1`, 'a', '1'])),
        /equal or smaller/,
      )
    }),
  )

  it(
    'can be reversed with the script in the guide',
    withRedis(async t => {
      const fill = `SET a \xff PXAT ${laterMs}; RPUSH l ${long.join(' ')}; PEXPIREAT l ${laterMs}; SADD s a; HSET h f v; ZADD z 0.1 m; XADD x 1-1 f v; SELECT 2; SET a 2; SELECT 0`
      await Promise.all(fill.split('; ').map(line => target.call(line.split(' '))))
      const guide = readFileSync(`${import.meta.dirname}/../../../../docs/guides/migrating.md`, 'utf8')
      const script = /```js\n(.*?)```/s.exec(guide)![1]!
      const { out } = await start(t, { ROUNDHOUSE_NODE: cluster.addresses[0]! }, 'export').ended
      const input = execFileSync(process.execPath, ['--input-type=module', '-e', script], { input: out })
      execFileSync('redis-cli', ['-p', `${redis!.port}`, '--pipe'], { input })
      assert.equal(await run('--compare', '--keys'), 'compared 7 keys: no differences\n')
    }),
  )

  it(
    'keeps existing keys, and replaces them on request',
    withRedis(async () => {
      await all([
        ['SET', 'a', 'new'],
        ['RPUSH', 'l', ...long],
        ['SET', 'b', '1'],
      ])
      await target.call(['SET', 'a', 'old'])
      await target.call(['SET', 'l', 'old'])
      const { exit, out, err } = await attempt([url()])
      assert.deepEqual([exit, out], [1, 'imported: 1 key; 2 keys already existed and were kept\n'])
      assert.match(err, /^not imported: 2 keys written in the destination with other contents/m)
      assert.equal(await target.call(['GET', 'l']), 'old')
      assert.equal(await run('--overwrite'), 'imported: 3 keys\n')
      assert.equal(await run(), 'imported: 0 keys; 3 keys already existed and were kept\n')
      assert.deepEqual(await contentsOf(target), await contentsOf(source))
    }),
  )

  it(
    'copies every database into the one with the same number, or one database into a chosen one',
    withRedis(async () => {
      const fill = 'SET a 0; SELECT 2; SET a 2; SELECT 5; SET a 5; SELECT 0'
      await all(fill.split('; ').map(line => line.split(' ')))
      const values = async () => {
        const found: unknown[] = []
        for (const database of ['7', '5', '2', '0']) {
          await target.call(['SELECT', database])
          found.unshift(await target.call(['GET', 'a']))
        }
        await target.call(['FLUSHALL'])
        return found
      }
      const result = JSON.parse(await run('-o', 'json'))
      assert.deepEqual([result.keys, result.total], [1, { keys: 3, kept: 0, expired: 0 }])
      const imported = result.imported_databases as { database: number }[]
      assert.deepEqual(
        imported.map(({ database }) => database),
        [2, 5],
      )
      assert.deepEqual(await values(), ['0', '2', '5', null])
      await run('--from-cursor', '5/start')
      assert.deepEqual(await values(), [null, null, '5', null])
      await attempt([`${url()}/2`, '--database', '7'])
      assert.deepEqual(await values(), [null, null, null, '2'])
      await attempt([`${url()}/0`])
      assert.deepEqual(await values(), ['0', null, null, null])
    }),
  )

  it(
    'reports a name that cannot be stored, also as the first of a batch',
    withRedis(async () => {
      for (const name of ['', 'n'.repeat(1_025)]) {
        await all([['FLUSHALL'], ['SET', name, 'x']])
        const { exit, out, err } = await attempt([url()])
        assert.deepEqual([exit, out], [1, 'imported: 0 keys\n'], err)
        assert.match(err, /^not imported: 1 key with (an empty name|a name over)/m)
      }
    }),
  )

  it(
    'reports keys that cannot be stored and keys in other databases',
    withRedis(async () => {
      await all([
        ['XGROUP', 'CREATE', 'events', 'g'.repeat(513), '$', 'MKSTREAM'],
        ['SET', '', 'nameless'],
        ['SET', 'n'.repeat(1_025), 'long name'],
        ['SET', 'too large', 'x'.repeat(8 * 1024 * 1024 + 1)],
        ['HSET', 'too wide', 'f', 'x'.repeat(8 * 1024 * 1024)],
        ['SET', 'a', '1'],
        ['SELECT', '3'],
        ['SET', 'elsewhere', '1'],
        ['SELECT', '0'],
      ])
      const { exit, out, err } = await attempt([url()])
      assert.equal(exit, 1)
      assert.equal(out, 'imported: 2 keys\n', err)
      assert.match(err, /^not imported: 1 key with a stream entry, group name .*, such as "events"$/m)
      assert.match(err, /^not imported: 1 key with an empty name, such as ""$/m)
      assert.match(err, /^not imported: 1 key with a name over 1024 bytes, such as "nnn/m)
      assert.match(err, /^not imported: 2 keys with more than 8 MiB in one value, such as "too /m)
      assert.match(err, /^database 3 has 1 key: redis:\/\/127\.0\.0\.1:\d+\/3$/m)
      const other = await attempt([`${url()}/3`, '-o', 'json'])
      assert.deepEqual(
        [other.exit, JSON.parse(other.out)],
        [
          0,
          {
            keys: 1,
            kept: 0,
            expired: 0,
            left_out: [],
            total: { keys: 1, kept: 0, expired: 0 },
            other_databases: [{ database: 0, keys: 6 }],
          },
        ],
      )
      assert.equal(await target.call(['GET', 'elsewhere']), '1')
    }),
  )

  it(
    'resumes after an interruption, or skips existing keys',
    withRedis(async () => {
      const names = Array.from({ length: 24_000 }, (_, i) => `key:${i}`)
      await source.call(['MSET', ...names.flatMap(name => [name, name.padEnd(300)])])
      const relay = await Relay.start(redis!.port, 7_800_000)
      const { exit, err } = await attempt([`redis://127.0.0.1:${relay.port}`, '--timeout', '2s'])
      assert.equal(exit, 75)
      assert.match(err, /^error: cannot reach 127\.0\.0\.1:\d+: ECONNREFUSED/m)
      const cursor = /^Everything before cursor (\S+) is written\. Resume with --from-cursor \1$/m.exec(
        err,
      )![1]!
      const existing = Number(await target.call(['DBSIZE']))
      assert.ok(existing > 1_000 && existing < names.length, `${existing} keys`)

      const rest = JSON.parse(await run('--overwrite', '--from-cursor', cursor, '-o', 'json'))
      assert.ok(
        rest.keys < names.length - 1_000 && rest.keys + existing >= names.length,
        `${rest.keys} keys after ${existing}`,
      )
      assert.deepEqual(await target.call(['MGET', ...names]), await source.call(['MGET', ...names]))

      await target.call(['DEL', ...names.slice(0, 100)])
      assert.equal(
        await run(),
        `imported: 100 keys; ${names.length - 100} keys already existed and were kept\n`,
      )
      assert.match(
        (await attempt([url(), '--from-cursor', `a${cursor}`])).err,
        /not a cursor of this server, or the server has restarted/,
      )

      await source.call(['SET', names[0]!, 'between the runs'])
      const late = await attempt([url(), '--overwrite', '--from-cursor', cursor])
      assert.match(`${late.exit} ${late.err}`, /^1 .*has changed or saved since the first keys were copied/s)
    }),
  )

  it(
    'stops when interrupted and prints the position to resume from',
    withRedis(async () => {
      const names = Array.from({ length: 100_000 }, (_, i) => `key:${i}`)
      await source.call(['MSET', ...names.flatMap(name => [name, 'x'])])
      const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }, true)
      shell.stderr.write = text => {
        // The progress bar has been drawn.
        if (String(text).includes('import')) shell.controller.abort()
      }
      assert.equal(await runCli(['import', url()], shell, [importSubcommand]), 130)
      assert.ok(Number(await target.call(['DBSIZE'])) < names.length)
    }),
  )

  it(
    'explains why the source denies access',
    withRedis(async () => {
      const errorOf = async (source: string, env = {}) => {
        const { exit, err } = await attempt([source], env)
        return `${exit} ${err}`
      }
      const at = `127.0.0.1:${redis!.port}`
      await all([
        ['SET', 'a', '1'],
        ['CONFIG', 'SET', 'requirepass', Buffer.from('p@ss ü').toString('latin1')],
      ])
      assert.match(await errorOf(url()), /^1 error: .* requires a password; set ROUNDHOUSE_FROM_PASSWORD/)
      assert.match(
        await errorOf(`redis://:wrong@${at}`),
        /^1 error: .* rejected the user or password: WRONGPASS/,
      )
      assert.match(await errorOf(`redis://${at}`, { ROUNDHOUSE_FROM_PASSWORD: 'p@ss ü' }), /^0 $/)
      assert.match(await errorOf(`redis://:p%40ss%20%C3%BC@${at}`), /^0 $/)
      assert.match(await errorOf(`redis://p%40ss%20%C3%BC@${at}`), /^0 $/)
      await all([
        ['CONFIG', 'SET', 'requirepass', ''],
        ['ACL', 'SETUSER', 'blind', 'on', '>secret', '~*', '+@read'],
        ['ACL', 'SETUSER', 'reader', 'on', '>secret', '~*', '+@read', '+info'],
        ['ACL', 'SETUSER', 'writer', 'on', '>secret', '~*', '+@write'],
      ])
      assert.match(await errorOf(`redis://blind:secret@${at}`), /^1 not imported: .*denies INFO/)
      assert.match(await errorOf(`redis://reader:secret@${at}`), /^0 $/)
      assert.match(await errorOf(`redis://reader@${at}`, { REDISCLI_AUTH: 'secret' }), /^0 $/)
      assert.match(await errorOf(`redis://writer:secret@${at}`), /^1 error: .* denied a command: NOPERM/)
      assert.match(await errorOf(`redis://:needless@${at}`), /^0 $/)

      assert.match(
        await errorOf('redis://127.0.0.1:1'),
        /^75 error: cannot reach 127\.0\.0\.1:1: ECONNREFUSED/,
      )
      for (const wrong of ['redis://', 'redis://a/b', 'redis://a/1?x=secret', 'redis://:sec/ret@a'])
        assert.match(await errorOf(wrong), /^2 error: invalid Redis URL: (?!.*secret)/, wrong)
    }),
  )

  it(
    'reports a source that is not ready or is not Redis',
    withRedis(async t => {
      const responses: readonly (readonly [response: string, scheme: string, expected: RegExp])[] = [
        [
          '-LOADING Redis is loading the dataset in memory\r\n',
          'redis',
          /^75 error: .* is not ready: LOADING/,
        ],
        ['-DENIED Redis is running in protected mode. In this\r\n', 'redis', /^1 error: .*protected mode\n$/],
        [
          'HTTP/1.1 400 Bad Request\r\n',
          'redis',
          /^1 error: .*it is not Redis; its response starts with "HTTP/,
        ],
        ['\x15\x03\x01\0\x02\x02\x46', 'redis', /^1 error: .*it requires TLS; use rediss:/],
        [
          '-ERR Protocol error\r\n',
          'rediss',
          /^1 error: TLS connection to .* failed: the server does not use TLS; use redis:/,
        ],
        ['', 'redis', /^75 error: cannot reach .*it may not be Redis, or may require TLS/],
      ]
      for (const [response, scheme, expected] of responses) {
        const server = createServer(client => {
          client.on('error', () => {})
          client.once('data', () => client.end(response, 'latin1'))
        }).listen(0, '127.0.0.1')
        t.after(() => server.close())
        await once(server, 'listening')
        const { port } = server.address() as AddressInfo
        const { exit, err } = await attempt([`${scheme}://127.0.0.1:${port}`])
        assert.match(`${exit} ${err}`, expected)
      }
    }),
  )

  it(
    'supports TLS',
    withRedis(async t => {
      const certificates = new CertificateDirectory('node1')
      const { cert, key, ca } = certificates.of('node1')
      const port = await freePort()
      const flags = ['--tls-port', `${port}`, '--tls-cert-file', cert, '--tls-key-file', key]
      const secure = await RealRedis.start(...flags, '--tls-ca-cert-file', ca, '--tls-auth-clients', 'no')
      if (secure === null) return t.skip('this redis-server has no TLS')
      t.after(() => secure.stop())
      const unknown = await attempt([`rediss://127.0.0.1:${port}`])
      assert.match(unknown.err, /signed by an unknown CA; pass that CA with --from-tls-ca-path/)
      const { exit, out, err } = await attempt([`rediss://127.0.0.1:${port}`, '--from-tls-ca-path', ca])
      assert.deepEqual([exit, out], [0, 'imported: 0 keys\n'], err)
    }),
  )

  it(
    'reads all masters of a Redis Cluster, given any of its nodes',
    withRedis(async t => {
      const nodes = await RealRedis.cluster()
      const connections = await Promise.all(nodes.map(node => RedisConnection.open(node.port)))
      t.after(async () => {
        for (const connection of connections) connection.close()
        await Promise.all(nodes.map(node => node.stop()))
      })
      const names = Array.from({ length: 300 }, (_, i) => `key:${i}`)
      for (const connection of connections)
        await Promise.all(names.map(name => connection.call(['SET', name, name])))
      const { exit, out, err } = await attempt([`redis://127.0.0.1:${nodes[1]!.port}`])
      assert.deepEqual([exit, out], [0, 'imported: 300 keys\n'], err)
      assert.deepEqual(await target.call(['MGET', ...names]), names)

      await connections[1]!.call(['ACL', 'SETUSER', 'reader', 'on', '>secret', '~*', '+@read'])
      const rejected = await attempt([`redis://reader:secret@127.0.0.1:${nodes[1]!.port}`])
      assert.match(rejected.err, /denied a command: NOPERM .*cluster\|slots/)
    }),
  )
})

/** A proxy that forwards a limited number of bytes of Redis replies. */
class Relay {
  readonly port: number

  private constructor(port: number) {
    this.port = port
  }

  static async start(to: number, bytesMax: number): Promise<Relay> {
    let left = bytesMax
    const server = createServer(client => {
      const source = connect(to, '127.0.0.1')
      client.pipe(source)
      source.on('data', bytes => {
        left -= bytes.byteLength
        if (left > 0) return void client.write(bytes)
        client.destroy()
        server.close()
      })
      for (const socket of [client, source]) {
        socket.on('error', () => {})
        socket.on('close', () => [client, source].map(each => each.destroy()))
      }
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    return new Relay((server.address() as AddressInfo).port)
  }
}
