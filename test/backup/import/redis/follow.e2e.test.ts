import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { type AddressInfo, createConnection, createServer } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { after, before, describe, it, type TestContext } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { connect } from '../../../../src/client/client.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { importSubcommand } from '../../../../src/tools/cli/backup/import.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { CertificateDirectory } from '../../../base/net/tls/certificates.ts'
import { randomCall } from '../../../core/commands/redis/random-calls.ts'
import { RealRedis, RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { freePort, removeDirectory, temporaryDirectory } from '../../../support/cluster-node.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { scale } from '../../../support/scale.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { Importer } from '../follow/importer.ts'
import { contentsOf } from './contents.ts'

/** A restarted import reads all keys again. */
const deadlineMs = scale(120_000, 600_000)
const numbers = (count: number) => Array.from({ length: count }, (_, i) => `${i}`)
const urlOf = ({ port }: { readonly port: number }) => `redis://127.0.0.1:${port}`

/** Sends random commands of every type to each of the connections that `to` returns, until it is stopped. */
function randomWrites(t: TestContext, to: () => readonly RedisConnection[]) {
  const random = new Prng(7)
  let [count, isStopped] = [0, false]
  const next = () => {
    const tag = `{${random.below(scale(12, 200))}}`
    // Nothing may expire during the final comparison.
    const words = randomCall(random, () => true).map(word =>
      word.replace('{k}', tag).replace(/^100$/, '9000'),
    )
    // A BITFIELD that fails can lengthen its string, which Redis reports to no client and no replica.
    return words.map(word => word.replace(/^[129]00000$/, '9000000').replace(/^FAIL$/, 'SAT'))
  }
  const running = (async () => {
    for (; !isStopped; count += 50, await pause(10)) {
      const commands = Array.from({ length: 50 }, next)
      await Promise.allSettled(to().flatMap(connection => commands.map(words => connection.call(words))))
    }
  })()
  const stop = async () => {
    isStopped = true
    await running
  }
  t.after(stop)
  const more = async () => {
    const until = count + scale(1_500, 20_000)
    await eventually('more commands', deadlineMs, () => count >= until)
  }
  return { stop, more }
}

describe('an import that follows Redis', () => {
  let redis: RealRedis | null
  let cluster: Cluster
  /** By database. */
  let sources: RedisConnection[] = []
  let targets: RedisConnection[] = []
  const inDatabases = (port: number) =>
    Promise.all(
      numbers(3).map(async database => {
        const connection = await RedisConnection.open(port)
        await connection.call(['SELECT', database])
        return connection
      }),
    )
  before(async () => {
    redis = await RealRedis.start('--databases', '17')
    if (redis === null) return
    cluster = await startCluster({ nodes: 1, shardCount: 4 })
    sources = await inDatabases(redis.port)
    targets = await inDatabases(portOfAddress(cluster.addresses[0]!))
  })
  after(async () => {
    for (const connection of [...sources, ...targets]) connection.close()
    await Promise.all([redis?.stop(), cluster?.stop()])
  })

  const test = (name: string, run: (t: TestContext) => Promise<void>) =>
    it(name, async t => {
      if (redis === null) return t.skip('redis-server is not installed')
      await Promise.all([sources[0]!.call(['FLUSHALL']), targets[0]!.call(['FLUSHALL'])])
      await run(t)
    })
  const source = (line: string, database = 0) => sources[database]!.call(line.split(' '))
  const target = (line: string, database = 0) => targets[database]!.call(line.split(' '))
  const arrives = (line: string, expected: unknown, database = 0) =>
    eventually(line, deadlineMs, async () => assert.deepEqual(await target(line, database), expected) ?? true)

  /** Runs the subcommand in this process. */
  function start(t: TestContext, ...args: string[]) {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
    let hasEnded = false
    const ended = runCli(['import', ...args], shell, [importSubcommand]).then(exit => {
      hasEnded = true
      return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
    })
    const stop = () => {
      shell.controller.abort()
      return ended
    }
    t.after(stop)
    return {
      ended,
      stop,
      following: async () => {
        await eventually(
          'the first copy',
          deadlineMs,
          () => hasEnded || /^following/m.test(shell.stderr.text()),
        )
        assert.equal(hasEnded, false, shell.stderr.text())
      },
      drain: async () => {
        const result = await stop()
        assert.equal(result.exit, 0, result.err)
        return result
      },
    }
  }
  const follow = async (t: TestContext, ...args: string[]) => {
    const running = start(t, urlOf(redis!), '--follow', ...args)
    await running.following()
    return running
  }
  const spawn = (t: TestContext, url: string, ...flags: string[]) => {
    const importer = new Importer(
      [process.execPath, programPath()],
      cluster.addresses[0]!,
      url,
      '--follow',
      ...flags,
    )
    t.after(() => importer.kill())
    return importer
  }
  async function assertSame(t: TestContext, url = urlOf(redis!), from = sources.map(each => [each])) {
    for (const [database, servers] of from.entries())
      assert.deepEqual(await contentsOf(targets[database]!), await contentsOf(...servers))
    const { exit, out, err } = await start(t, url, '--compare').ended
    assert.match(`${exit} ${out}${err}`, /^0 compared [\d,]+ keys?: no differences\n$/)
  }

  test('ends without a difference after random commands, cut connections and kill -9', async t => {
    await Promise.all(numbers(scale(1_500, 100_000)).map(i => source(`SET old:${i} ${i}`)))
    await source(`RPUSH long ${numbers(1_500).join(' ')}`)
    const writes = randomWrites(t, () => sources.slice(0, 2))
    for (const round of numbers(scale(1, 8))) {
      await source(`SET round ${round}`)
      const importer = spawn(t, urlOf(redis!))
      // It prints its status even before it has subscribed, but copies only afterward.
      await arrives('GET round', round)
      assert.notEqual(await source('CLIENT KILL TYPE pubsub'), 0)
      await source(`DEL old:1${round}`)
      await importer.prints(/^retrying: /m)
      await writes.more()
      await importer.kill()
      await source(`DEL old:2${round}`)
    }
    const importer = spawn(t, urlOf(redis!))
    await importer.prints(/^following: [\d.]+ s behind/m, deadlineMs)
    await source('LPOP long')
    await writes.more()
    await writes.stop()
    await importer.drain('SIGTERM')
    assert.doesNotMatch(importer.output, /Warning/)
    await assertSame(t)
  })

  test('copies the changes for which Redis names no key', async t => {
    for (const line of ['XADD s 1-1 a b', 'XADD s 2-1 a b', 'XADD plain 1-1 a b', 'SET k zero'])
      await source(line)
    await Promise.all(numbers(1_100).map(i => source(`XADD long ${i}-1 a b`)))
    const running = await follow(t, '--vanished', 'delete')
    const isCopied = () =>
      eventually('the change', deadlineMs, async () => {
        for (const [database, server] of sources.entries())
          assert.deepEqual(await contentsOf(targets[database]!), await contentsOf(server))
        return true
      })
    for (const lines of [
      ['XGROUP CREATE s g 0', 'XGROUP CREATE long g 0'],
      ['XREADGROUP GROUP g c STREAMS s long > >'],
      // More pending entries than one reply has, in a stream that is now small.
      ['XTRIM long MAXLEN 1'],
      ['XACK s g 1-1'],
      ['XCLAIM s g d 0 2-1'],
      ['XSETID plain 9-9'],
      ['MOVE k 1'],
      ['SWAPDB 0 1'],
      ['SWAPDB 0 2', 'CONFIG RESETSTAT'],
    ]) {
      for (const line of lines) await source(line)
      await isCopied()
    }
    await source('FLUSHDB', 2)
    await source('XACK s g 2-1', 1)
    await running.drain()
    await assertSame(t)
  })

  test('caps the expiry times that only Redis can store', async t => {
    await source('SET small 1 PXAT 9223372036854775807')
    await source(`RPUSH large ${numbers(2_000).join(' ')}`)
    await source('EXPIRE large 9999999999999')
    assert.equal((await start(t, urlOf(redis!)).ended).exit, 0)
    await assertSame(t)
    const running = await follow(t, '--overwrite')
    await source('RPUSH large last')
    await running.drain()
    await assertSame(t)
    assert.equal(await target('PEXPIRETIME large'), Number.MAX_SAFE_INTEGER)
  })

  test('rejects a destination with data, and never deletes a key that it did not copy', async t => {
    for (const line of ['SET both new', 'SET gone 1', 'SET later 1']) await source(line)
    for (const line of ['SET both old', 'SET own 1']) await target(line)
    const rejected = await start(t, urlOf(redis!), '--follow').ended
    assert.match(
      `${rejected.exit} ${rejected.err}`,
      /^1 .*the destination has 2 keys in database 0; .*--overwrite/,
    )
    const first = await follow(t, '--overwrite')
    await target('SET meanwhile 1')
    await Promise.all(['MULTI', 'SET own 2', 'DEL own gone', 'EXEC'].map(line => source(line)))
    await first.drain()
    assert.deepEqual(await target('MGET both own meanwhile gone later'), ['new', '1', '1', null, '1'])

    await target('SET gone again')
    await source('FLUSHALL')
    const again = await start(t, urlOf(redis!), '--follow').ended
    assert.match(`${again.exit} ${again.err}`, /^1 .*was completed, and clients may have written/)
    await start(t, urlOf(redis!), '--follow', '--overwrite').drain()
    // The keys of the completed import belong to the application.
    assert.deepEqual(((await target('KEYS *')) as string[]).sort(), [
      'both',
      'gone',
      'later',
      'meanwhile',
      'own',
    ])
  })

  test('rejects itself, a file and contradictory flags, and yields to a second process', async t => {
    for (const [args, expected] of [
      [[`redis://${cluster.addresses[0]}`, '--follow'], /^1 .*it is a Roundhouse node/],
      [['dump.rdb', '--follow'], /^2 .*--follow needs the URL/s],
      [[urlOf(redis!), '--follow', '--compare'], /^2 .*--follow does not apply to --compare/s],
      [[urlOf({ port: await freePort() }), '--follow'], /^75 .*cannot reach/],
    ] as const) {
      const { exit, err } = await start(t, ...args).ended
      assert.match(`${exit} ${err}`, expected)
    }
    const first = await follow(t)
    const second = await follow(t)
    assert.match((await first.ended).err, /another process has taken over/)
    await target('SET own 1')
    const third = await start(t, urlOf(redis!), '--follow').ended
    assert.match(third.err, /the destination has 1 key/)
    await second.drain()
  })

  test('never shows a part of a large key, and removes the parts that kill -9 leaves', async t => {
    const elements = numbers(scale(6_000, 100_000)).map(i => i.padEnd(500))
    await sources[0]!.call(['RPUSH', 'large', ...elements])
    let isChanging = true
    t.after(() => {
      isChanging = false
    })
    const lengths = new Set<unknown>([0])
    const changing = (async () => {
      for (; isChanging; await pause(5)) {
        await source('LMOVE large large LEFT RIGHT')
        lengths.add(await target('LLEN large'))
      }
    })()
    const importer = spawn(t, urlOf(redis!))
    await arrives('LLEN large', elements.length)
    await source('SET small 1')
    await arrives('GET small', '1')
    // A list that has nothing in common with its copy is written whole.
    for (let round = 0; ((await target('KEYS *importing*')) as string[]).length === 0; round++) {
      assert.ok(importer.isRunning)
      if (round % 50 > 0) continue
      await sources[0]!.call(['RPUSH', 'next', ...elements.map(each => `${round} ${each}`)])
      await source('RENAME next large')
    }
    await importer.kill()
    isChanging = false
    await changing
    await start(t, urlOf(redis!), '--follow').drain()
    assert.deepEqual(lengths, new Set([0, elements.length]))
    await assertSame(t)
  })

  test('reports what it cannot copy, with the documented rights and TLS', async t => {
    const certificates = new CertificateDirectory('node1')
    const { cert, key, ca } = certificates.of('node1')
    const port = await freePort()
    const tls = [
      '--tls-port',
      `${port}`,
      '--tls-cert-file',
      cert,
      '--tls-key-file',
      key,
      '--tls-ca-cert-file',
      ca,
    ]
    const secure = await RealRedis.start(...tls, '--tls-auth-clients', 'no', '--databases', '17')
    if (secure === null) return t.skip('this redis-server has no TLS')
    const admin = await RedisConnection.open(secure.port)
    const rights = '+@read +info +select +cluster|slots +cluster|nodes +client|tracking'
    for (const line of [
      `ACL SETUSER reader on >secret ~* ${rights}`,
      'SET  empty',
      'SET k 1',
      'EVAL return 0',
    ])
      await admin.call(line.split(' '))
    const running = start(t, `rediss://reader:secret@127.0.0.1:${port}`, '--follow', '--from-tls-ca-path', ca)
    t.after(() => secure.stop())
    await running.following()
    for (const line of ['SET k 2', 'SELECT 16', 'SET k 3']) await admin.call(line.split(' '))
    const { exit, out, err } = await running.stop()
    assert.match(`${exit} ${out}`, /^1 incomplete/)
    assert.match(err, /not imported: 1 key with an empty name.*not imported: database 16.*1 cached script/s)
    assert.equal(await target('GET k'), '2')
  })

  test('lists each kind of difference with --compare', async t => {
    const same = [
      'ZADD z 1e3 a 0.1 b',
      'XADD s 1-1 a b',
      'XGROUP CREATE s g 0',
      'HSET h a 1',
      'SET e 1',
      'SADD t a b',
      'PFADD visitors a b',
    ]
    for (const line of [...same, 'RPUSH l a b', 'SET only 1', 'SET type 1', 'HSET h b 2']) await source(line)
    for (const line of [...same, 'RPUSH l b a', 'SADD type 1', 'HSET h b 3', 'PEXPIREAT e 4000000000000'])
      await target(line)
    await source('XREADGROUP GROUP g c STREAMS s >')
    await source('PFCOUNT visitors')
    await target('SET only 1', 2)
    const { exit, out } = await start(t, urlOf(redis!), '--compare').ended
    assert.equal(exit, 1)
    assert.deepEqual(out.trim().split('\n').sort(), [
      'compared 9 keys: 7 differences',
      'different key "e": no expiry in the source, expiry at 4000000000000 ms in the destination',
      'different key "h": the contents of the hash',
      'different key "l": the contents of the list',
      'different key "s": the contents of the stream',
      'different key "type": string in the source, set in the destination',
      'extra key "only" in database 2',
      'missing key "only"',
    ])
  })

  test('writes only the changed elements of large keys', async t => {
    const many = numbers(2_000)
    await source(`RPUSH list ${many.join(' ')}`)
    await source(`SADD set ${many.join(' ')}`)
    for (const start of ['ZADD zset', 'HSET hash'])
      await source(`${start} ${many.map(i => `${i} ${i}`).join(' ')}`)
    await Promise.all(many.map(i => source(`XADD stream ${i}-1 a b`)))
    for (const line of [
      'XGROUP CREATE stream g 0',
      'XGROUP CREATE stream old 0',
      'XREADGROUP GROUP old c COUNT 2 STREAMS stream >',
      'XREADGROUP GROUP g gone COUNT 3 STREAMS stream >',
    ])
      await source(line)
    const running = await follow(t)
    // A key that is written whole is renamed into place.
    const client = await connect({ addresses: cluster.addresses })
    t.after(() => client.close())
    const watch = client.watch({ prefix: '' })
    await watch.ready()
    for (const lines of [
      [
        'LPUSH list a b',
        'RPOP list 5',
        'LSET list 900 x',
        'SADD set a',
        'SREM set 7',
        'ZADD zset 0.5 9 1e3 a',
        'ZPOPMIN zset',
        'HSET hash 1 x a b',
        'HDEL hash 2',
        'XADD stream MAXLEN 1990 3000-1 c d',
        'XREADGROUP GROUP g c COUNT 9 STREAMS stream >',
      ],
      [
        'LPOP list 9',
        'RPUSH list c',
        'PEXPIRE zset 9000000',
        'XDEL stream 500-1',
        'XACK stream g 12-1',
        'XCLAIM stream g d 0 13-1',
        'XGROUP DELCONSUMER stream g gone',
        'XGROUP DESTROY stream old',
      ],
      ['CLIENT KILL TYPE pubsub', 'LREM list 1 1500', 'PERSIST zset'],
      // Unlike XDEL, this changes nothing else about the stream.
      ['XTRIM stream MAXLEN 1200'],
    ]) {
      for (const line of lines) await source(line)
      await eventually(
        'the changes',
        deadlineMs,
        async () => assert.deepEqual(await contentsOf(targets[0]!), await contentsOf(sources[0]!)) ?? true,
      )
    }
    await running.drain()
    await target('SET end 1')
    for await (const { key } of watch) {
      assert.doesNotMatch(key, /importing/)
      if (key === 'end') break
    }
    await target('DEL end')
    await assertSame(t)
  })

  test('moves a prefix to its own database, and the rest with a second import', async t => {
    await source('MSET q:a 1 q:b 2 q:tmp:c 3 user:1 4')
    const queue = ['--prefix', 'q:', '--exclude', 'q:tmp:', '--as', 'jobs:', '--database', '1']
    const rest = ['--exclude', 'q:', '--database', '0']
    await target('SET own 1', 1)
    const running = [await follow(t, ...queue), await follow(t, ...rest)]
    for (const line of ['DEL q:a', 'MSET q:d 5 q:tmp:e 6 user:2 7']) await source(line)
    for (const [i, flags] of [queue, rest].entries()) {
      const finished = await start(t, urlOf(redis!), '--finish', ...flags).ended
      assert.match(`${finished.exit} ${finished.out}`, /^0 up to date/)
      assert.equal((await running[i]!.ended).out, finished.out)
    }
    const keysIn = async (database: number) => ((await target('KEYS *', database)) as string[]).sort()
    assert.deepEqual(
      [await keysIn(0), await keysIn(1)],
      [
        ['user:1', 'user:2'],
        ['jobs:b', 'jobs:d', 'own'],
      ],
    )
    assert.equal(
      (await start(t, urlOf(redis!), '--compare', ...queue).ended).out,
      'compared 2 keys: no differences\n',
    )
    const again = await start(t, urlOf(redis!), '--finish', ...queue).ended
    assert.match(`${again.exit} ${again.err}`, /^1 .*no import of it is running/)
    assert.equal(
      (await start(t, urlOf(redis!), '--prefix', 'q:tmp:', '--as', '', '--database', '2').ended).exit,
      0,
    )
    assert.deepEqual(await keysIn(2), ['c', 'e'])
  })

  test('stops when the source restarts without its keys, until a flag says what to do', async t => {
    for (const [rule, left] of [
      ['keep', 2],
      ['delete', 1],
    ] as const) {
      await target('FLUSHALL')
      await source('SET lost 1')
      const other = (await RealRedis.start())!
      t.after(() => other.stop())
      const connection = await RedisConnection.open(other.port)
      await connection.call(['SET', 'new', '1'])
      const tunnel = await tunnelTo(t, redis!.port)
      const running = start(t, tunnel.url, '--follow')
      await running.following()
      tunnel.port = other.port
      await source('CLIENT KILL TYPE pubsub')
      const { exit, err } = await running.ended
      assert.match(
        `${exit} ${err}`,
        /^1 .*lacks keys .* such as "lost".*--vanished keep or --vanished delete/s,
      )
      await start(t, tunnel.url, '--follow', '--vanished', rule).drain()
      assert.equal(await target('DBSIZE'), left)
      await connection.call(['DEL', 'new'])
      // The flag also resumes a completed import of the same server.
      await start(t, tunnel.url, '--follow', '--overwrite', '--vanished', 'delete').drain()
      assert.equal(await target('DBSIZE'), left - 1)
    }
  })

  test('keeps what a client has written in the destination, also after kill -9 and a flush', async t => {
    await source('MSET changed 1 deleted 1 untouched 1')
    for (const key of ['patched', 'replaced']) await source(`RPUSH ${key} ${numbers(2_000).join(' ')}`)
    const first = spawn(t, urlOf(redis!))
    await first.prints(/^following/m)
    await first.kill()
    for (const line of ['MSET changed own deleted own new own', 'RPUSH patched own', 'SET replaced own'])
      await target(line)
    for (const line of ['MSET changed 2 new 2 untouched 2', 'DEL deleted', 'LPOP patched']) await source(line)
    const own = async () => [
      await target('MGET changed deleted new replaced'),
      await target('LINDEX patched -1'),
    ]
    const expected = [['own', 'own', 'own', 'own'], 'own']
    const { exit, err } = await (await follow(t)).stop()
    assert.match(
      `${exit} ${err}`,
      /^1 .*not imported: 4 keys written in the destination with other contents/s,
    )
    assert.deepEqual([await own(), await target('GET untouched')], [expected, '2'])

    const again = await follow(t, '--overwrite')
    assert.deepEqual(await target('MGET changed deleted new'), ['2', 'own', '2'])
    await target('SET changed again')
    await source('FLUSHALL')
    assert.equal((await again.ended).exit, 1)
    await start(t, urlOf(redis!), '--follow', '--vanished', 'delete').drain()
    assert.deepEqual(((await target('KEYS *')) as string[]).sort(), ['changed', 'deleted'])
  })

  test('stops instead of following a flush, also one that has run while no import did', async t => {
    await source('MSET a 1 b 1')
    const running = await follow(t)
    // This flush removes no copied key.
    await source('FLUSHDB', 2)
    await source('SET c 1')
    await arrives('GET c', '1')
    await source('FLUSHDB')
    await source('SET a 1')
    for (const run of [() => running, () => start(t, urlOf(redis!), '--follow')]) {
      const { exit, err } = await run().ended
      assert.match(`${exit} ${err}`, /^1 .*it was flushed, and lacks keys.*--vanished keep/s)
    }
    await start(t, urlOf(redis!), '--follow', '--vanished', 'keep').drain()
    assert.deepEqual(await target('MGET a b c'), ['1', '1', '1'])
  })

  test('fails while the source is being written, and resumes with the same command', async t => {
    const timer = setInterval(() => void source('INCR busy'), 5)
    t.after(() => clearInterval(timer))
    const running = await follow(t)
    const finished = await start(t, urlOf(redis!), '--finish').ended
    assert.match(`${finished.exit} ${finished.err}`, /^1 .*the source is still changing, such as key "busy"/s)
    assert.equal((await running.ended).exit, 1)
    clearInterval(timer)
    // A one-time copy of one key takes less time than this writer pauses.
    const slower = setInterval(() => void source('INCR busy'), 700)
    t.after(() => clearInterval(slower))
    const once = await start(t, urlOf(redis!), '--prefix', 'busy', '--as', 'other').ended
    assert.match(`${once.exit} ${once.err}`, /^1 .*the source is still changing/s)
    clearInterval(slower)
    // Expiries are no writes.
    for (const i of numbers(100)) await source(`SET brief:${i} 1 PX ${30 * Number(i) + 1}`)
    await (await follow(t)).drain()
    assert.equal(await target('GET busy'), await source('GET busy'))
  })

  test('fails if the source is a replica, or has functions that are selected', async t => {
    const other = await replica(t)
    const { exit, err } = await start(t, urlOf(other), '--follow').stop()
    assert.match(`${exit} ${err}`, /^1 warning: .*it is a replica.*not imported: .*it is a replica/s)
    const library = "#!lua name=lib\nredis.register_function('f', function() return 1 end)"
    if ((await sources[0]!.call(['FUNCTION', 'LOAD', library])) !== 'lib') return
    t.after(() => source('FUNCTION FLUSH'))
    const all = await start(t, urlOf(redis!)).ended
    assert.match(`${all.exit} ${all.err}`, /^1 not imported: 1 function/)
    assert.equal((await start(t, urlOf(redis!), '--keys').ended).exit, 0)
  })

  /** One address that leads to whichever port is current. */
  async function tunnelTo(t: TestContext, port: number) {
    const server = createServer(client => {
      pipeline(client, createConnection(tunnel.port, '127.0.0.1'), client, () => {})
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    t.after(() => void server.close())
    const tunnel = { port, url: urlOf(server.address() as AddressInfo) }
    return tunnel
  }

  async function replica(t: TestContext) {
    await source('CONFIG SET repl-diskless-sync-delay 0')
    const server = (await RealRedis.start('--databases', '17', '--replicaof', '127.0.0.1', `${redis!.port}`))!
    const connection = await RedisConnection.open(server.port)
    t.after(() => server.stop('SIGKILL'))
    const call = async (line: string) => String(await connection.call(line.split(' ')))
    await eventually('the replica', deadlineMs, async () =>
      /link_status:up/.test(await call('INFO replication')),
    )
    return { port: server.port, call }
  }

  /** Returns a promoted replica of the source, which shares its replication ID. */
  async function split(t: TestContext) {
    const other = await replica(t)
    await other.call('REPLICAOF NO ONE')
    return other
  }

  test('follows a replica through its promotion, and resumes afterward with the same command', async t => {
    await source('MSET kept 1 deleted 1')
    const other = await replica(t)
    const first = spawn(t, urlOf(other))
    await first.prints(/^following/m)
    await other.call('REPLICAOF NO ONE')
    await first.prints(/^copying again: the source has failed over/m)
    await other.call('SET late 1')
    await arrives('GET late', '1')
    await first.kill()
    await other.call('DEL deleted')
    await start(t, urlOf(other), '--follow').drain()
    assert.deepEqual(await target('MGET kept deleted late'), ['1', null, '1'])
  })

  test('leaves the import of a master alone when its promoted replica is imported', async t => {
    await source('SET shared 1')
    const other = await split(t)
    await Promise.all([source('SET first 1'), other.call('SET second 1')])
    const first = await follow(t)
    await start(t, urlOf(other), '--follow', '--overwrite').drain()
    await source('SET late 1')
    assert.equal((await start(t, urlOf(redis!), '--finish').ended).exit, 0)
    assert.equal((await first.ended).exit, 0)
    assert.deepEqual(await target('MGET shared first second late'), ['1', '1', '1', '1'])
  })

  test('continues the import of another process only if that is named', async t => {
    await source('SET shared 1')
    const other = await split(t)
    await source('SET first 1')
    const tunnel = await tunnelTo(t, redis!.port)
    const { url } = tunnel
    const first = spawn(t, url)
    await first.prints(/^following/m)
    await first.kill()
    tunnel.port = other.port
    for (const [args, expected] of [
      [[url, '--overwrite'], `another server process.*--continue ${url}`],
      [[urlOf(other)], `the destination has 2 keys.*--continue ${url}`],
      [[url, '--continue', urlOf(other)], 'there is no import of'],
    ] as const) {
      const { exit, err } = await start(t, ...args, '--follow').ended
      assert.match(`${exit} ${err}`, new RegExp(`^1 .*${expected}`))
    }
    assert.equal(await target('GET first'), '1')
    await start(t, urlOf(other), '--follow', '--continue', url).following()
    assert.equal((await start(t, urlOf(other), '--finish').ended).exit, 0)
    assert.deepEqual(await target('MGET shared first'), ['1', null])
  })

  test('reports a prefix or a database that matches nothing', async t => {
    await source('SET user:1 ada')
    for (const flags of [[], ['--compare']]) {
      const { exit, err } = await start(t, urlOf(redis!), '--prefix', 'user:*', ...flags).ended
      assert.match(`${exit} ${err}`, /^1 error: .*try --prefix 'user:'/)
    }
    const followed = await (await follow(t, '--prefix', 'user:*')).stop()
    assert.match(`${followed.exit} ${followed.err}`, /^1 .*try --prefix 'user:'/s)
    const empty = await start(t, `${urlOf(redis!)}/2`, '--database', '2', '--compare').ended
    assert.match(`${empty.exit} ${empty.err}`, /^1 warning: database 2 .*keys in database 0/)
  })

  test('retries no call once it is abandoned, since that could be applied after a switch', async t => {
    const own = await startCluster({ nodes: 1, shardCount: 1 })
    t.after(() => own.stop())
    const flags = [urlOf(redis!), '--follow', '--timeout', '1h']
    const importer = new Importer([process.execPath, programPath()], own.addresses[0]!, ...flags)
    t.after(() => importer.kill())
    await importer.prints(/^following/m)
    await own.nodes[0]!.stop()
    await source('SET k 1')
    await importer.prints(/^lagging/m)
    void importer.kill('SIGHUP')
    await importer.prints(/NOT complete/, 30_000)
  })

  test('ends without a drain after a hangup, so that the same command resumes', async t => {
    await source('SET k 1')
    const importer = spawn(t, urlOf(redis!))
    await importer.prints(/^following/m)
    assert.equal((await importer.kill('SIGHUP')).code, 129)
    assert.match(importer.output, /NOT complete/)
    const { exit, err } = await start(t, urlOf(redis!), '--finish', '--timeout', '3s').ended
    assert.match(`${exit} ${err}`, /^75 no import of .* seems to be running.*does not respond/s)
    await (await follow(t)).drain()
  })

  test('neither deletes nor finishes while the source is a replica without a link', async t => {
    await source('SET k 1')
    const running = await follow(t, '--timeout', '1s')
    t.after(() => source('REPLICAOF NO ONE'))
    for (const line of [
      `REPLICAOF 127.0.0.1 ${await freePort()}`,
      'CONFIG SET replica-read-only no',
      'DEL k',
    ])
      await source(line)
    const { exit, err } = await running.stop()
    assert.match(`${exit} ${err}`, /^75 .*is a replica without a link/s)
    assert.equal(await target('GET k'), '1')
  })

  test('follows over RESP2, and through rejected commands, without copying again', async t => {
    const old = (await RealRedis.start('--rename-command', 'HELLO', '', '--rename-command', 'PING', ''))!
    const admin = await RedisConnection.open(old.port)
    const running = start(t, urlOf(old), '--follow')
    t.after(() => old.stop())
    await running.following()
    for (const line of ['ACL SETUSER default -get', 'CLIENT KILL TYPE normal', 'SET k 1'])
      await admin.call(line.split(' '))
    await eventually(
      'a denial',
      deadlineMs,
      async () => ((await admin.call(['ACL', 'LOG'])) as unknown[]).length > 0,
    )
    await admin.call('ACL SETUSER default +get'.split(' '))
    assert.doesNotMatch((await running.drain()).err, /copying again/)
    assert.equal(await target('GET k'), '1')
  })

  test('selects among JSON lines too', async t => {
    const directory = temporaryDirectory()
    t.after(() => removeDirectory(directory))
    const lines = [
      { key: 'a:1', value: '1' },
      { key: 'b', value: '1' },
      { stream: 'absent', value: 'x' },
    ]
    writeFileSync(join(directory, 'lines'), lines.map(line => JSON.stringify(line)).join('\n'))
    const { out, err } = await start(t, join(directory, 'lines'), '--prefix', 'a:', '--as', 'c:').ended
    assert.deepEqual(
      [out, await target('KEYS *')],
      ['imported: 1 key, 0 geo objects, 0 records\n', ['c:1']],
      err,
    )
  })

  test("copies what the destination's rules allow, and reports the rest", async t => {
    const directory = temporaryDirectory()
    const rules = ['key:app:*', 'key@15:roundhouse:import:*'].flatMap(object =>
      ['read', 'write'].map(action => `p, anonymous, ${object}, ${action}`),
    )
    const files = {
      acl_policy_file: [...rules, 'p, anonymous, cluster, read'].join('\n'),
      peer_secret_file: 'a secret that only nodes know',
    }
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
    const settings = Object.fromEntries(Object.keys(files).map(name => [name, join(directory, name)]))
    const strict = await startCluster({ nodes: 1, shardCount: 2, settings })
    t.after(() => strict.stop().then(() => removeDirectory(directory)))
    await source('MSET app:1 1 app:2 2 other 3')
    await source('SET app:3 3', 2)
    const node = ['--node', strict.addresses[0]!]
    for (const flags of [['--follow'], []]) {
      const dryRun = await start(t, urlOf(redis!), '--dry-run', ...flags, ...node).ended
      assert.match(
        `${dryRun.exit} ${dryRun.out}${dryRun.err}`,
        /^1 would \w+:? 2 keys.*the destination's user may not write/s,
      )
    }
    const { exit, err } = await start(t, urlOf(redis!), '--follow', ...node).stop()
    assert.match(`${exit} ${err}`, /^1 .*not imported: 2 keys that the destination's user may not write/s)
    const compared = await start(t, `${urlOf(redis!)}/0`, '--compare', '--prefix', 'app:', ...node).ended
    assert.equal(compared.out, 'compared 2 keys: no differences\n')
    assert.equal((await start(t, urlOf(redis!), ...node).ended).exit, 1)
    await source('DEL other')
    for (const line of ['SELECT 16', 'SET beyond 1', 'SELECT 2']) await source(line, 2)
    const once = await start(t, urlOf(redis!), ...node).ended
    assert.match(`${once.exit} ${once.err}`, /^1 .*database 2 .*not imported.*database 16 .*not imported/s)
    const excluded = [urlOf(redis!), ...node, '--exclude-database', '2', '--exclude-database', '16']
    assert.equal((await start(t, ...excluded).ended).exit, 0)
    assert.equal((await start(t, ...excluded, '--compare').ended).exit, 0)
    assert.equal((await start(t, urlOf(redis!), ...node, '--database', '0').ended).exit, 1)
    assert.equal((await start(t, `${urlOf(redis!)}/0`, ...node).ended).exit, 0)
  })

  test('lets BullMQ workers switch over without losing a job', async t => {
    const at = (port: number, db: number) => ({ connection: { host: '127.0.0.1', port, db } })
    const [old, next] = [at(redis!.port, 0), at(portOfAddress(cluster.addresses[0]!), 1)]
    const done: string[] = []
    const work = async ({ name }: { readonly name: string }) => void done.push(name)
    const queue = new Queue('jobs', old)
    const jobs = numbers(scale(300, 5_000))
    const add = (names: string[]) =>
      queue.addBulk(
        names.map((name, i) => ({ name, data: {}, opts: [{}, { priority: 1 }, { delay: 500 }][i % 3]! })),
      )
    await add(jobs.slice(0, 100))
    const running = await follow(t, '--database', '1')
    const first = new Worker('jobs', work, old)
    await eventually('some jobs', deadlineMs, () => done.length >= 30)
    await first.close()
    await add(jobs.slice(100))
    await queue.close()
    await running.drain()
    const second = new Worker('jobs', work, { ...next, concurrency: 20 })
    t.after(() => second.close())
    await eventually('all jobs', deadlineMs, () => done.length >= jobs.length)
    assert.deepEqual(done.sort(), jobs.sort())
  })

  test('follows a Redis Cluster through a moved slot and the failure of the node in its URL', async t => {
    const flags = ['--cluster-node-timeout', '60000', '--repl-diskless-sync-delay', '0']
    const nodes = await RealRedis.cluster(...flags)
    const bus = `${await freePort()}`
    nodes.push((await RealRedis.start('--cluster-enabled', 'yes', '--cluster-port', bus, ...flags))!)
    const all = await Promise.all(nodes.map(node => RedisConnection.open(node.port)))
    const on = async (node: number, line: string) => String(await all[node]!.call(line.split(' ')))
    const until = (node: number, line: string, pattern: RegExp) =>
      eventually(line, deadlineMs, async () => assert.match(await on(node, line), pattern) ?? true)
    const importer = spawn(t, urlOf(nodes[0]!))
    t.after(() => Promise.all(nodes.map(node => node.stop('SIGKILL'))))
    const ids = await Promise.all(nodes.map((_, node) => on(node, 'CLUSTER MYID')))
    for (const node of [0, 1, 2]) await on(node, `CLUSTER MEET 127.0.0.1 ${nodes[3]!.port} ${bus}`)
    await until(3, `CLUSTER REPLICATE ${ids[0]}`, /OK/)
    // Each command goes to every node, and all but one reject it.
    const writes = randomWrites(t, () => all)
    await importer.prints(/^following/m)

    // The key "a" is in slot 15495, which the third node owns.
    await on(2, 'SET a moved')
    await on(1, `CLUSTER SETSLOT 15495 IMPORTING ${ids[2]}`)
    await on(2, `CLUSTER SETSLOT 15495 MIGRATING ${ids[1]}`)
    assert.equal(await on(2, `MIGRATE 127.0.0.1 ${nodes[1]!.port} a 0 60000`), 'OK')
    await importer.prints(/^retrying: .*slot 15495 is being migrated/m)
    for (const node of [1, 2, 0]) await on(node, `CLUSTER SETSLOT 15495 NODE ${ids[1]}`)
    await writes.more()

    await until(3, 'INFO replication', /master_link_status:up/)
    // A replica takes over only the slots that it knows its master to have. It learns them from that master's next ping.
    await until(3, 'CLUSTER NODES', / 0-5461\b/)
    // The first node's last write reaches the destination but not its replica, so the failover undoes it.
    await on(3, 'CONFIG SET masterauth wrong')
    await on(3, 'CLIENT KILL TYPE master')
    assert.equal(await on(0, 'SET b lost'), 'OK')
    await arrives('GET b', 'lost')
    await nodes[0]!.stop('SIGKILL')
    assert.equal(await on(3, 'CLUSTER FAILOVER TAKEOVER'), 'OK')
    await writes.more()
    await writes.stop()
    await arrives('GET b', null)
    assert.equal(await target('GET a'), 'moved')

    // The address of the first run no longer works.
    await importer.kill('SIGKILL')
    assert.equal(await on(1, 'DEL a'), '1')
    await spawn(t, urlOf(nodes[2]!), '--vanished', 'delete').drain()
    assert.deepEqual(await target('MGET a b'), [null, null])
    await assertSame(t, urlOf(nodes[1]!), [all.slice(1)])
  })
})
