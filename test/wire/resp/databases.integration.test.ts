import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, beforeEach, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { connect } from '../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { promptSubcommand } from '../../../src/tools/cli/core/prompt.ts'
import { getSubcommand } from '../../../src/tools/cli/keys/get.ts'
import { runSubcommand } from '../../../src/tools/cli/keys/run.ts'
import { setSubcommand } from '../../../src/tools/cli/keys/set.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { until } from '../grpc/harness.ts'

const password = 'correct horse'
const policy = `
p, anonymous, *, read
p, anonymous, *, write
p, anonymous, *, admin
p, anonymous, *, consume
p, zero, key:*, read
p, zero, key:*, write
p, zero, channel:*, read
p, zero, geo:*, read
p, zero, stream:*, consume
p, zero, cluster, admin
p, one, key@1:a*, read
`

describe('databases on two nodes', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-databases-'))
  const opened: RedisConnection[] = []
  let cluster: Cluster
  const portOf = (node: number) => Number(cluster.addresses[node]!.split(':')[1])
  /** Returns a function that sends commands, separated by semicolons, as one pipeline. */
  const open = async (node = 0) => {
    const connection = await RedisConnection.open(portOf(node))
    opened.push(connection)
    return (lines: string) => Promise.all(lines.split('; ').map(line => connection.call(line.split(' '))))
  }
  let first: Awaited<ReturnType<typeof open>>
  let second: typeof first

  before(async () => {
    const hash = lineFor('', password)
    const files = {
      users_file: `zero${hash}\none${hash}`,
      acl_policy_file: policy,
      peer_secret_file: 'a secret that only nodes know',
    }
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
    const settings = Object.fromEntries(Object.keys(files).map(name => [name, join(directory, name)]))
    cluster = await startCluster({ nodes: 2, shardCount: 4, settings })
  })
  beforeEach(async () => {
    ;[first, second] = [await open(0), await open(1)]
    assert.deepEqual(await first('FLUSHALL'), ['OK'])
  })
  after(async () => {
    for (const connection of opened) connection.close()
    await cluster.stop()
    rmSync(directory, { recursive: true, force: true })
  })
  const cli = async (...words: string[]) => {
    const shell = fakeShell()
    const code = await runCli([...words, '--node', cluster.addresses[1]!], shell, [
      getSubcommand,
      setSubcommand,
      runSubcommand,
    ])
    return { code, out: shell.stdout.text(), err: shell.stderr.text() }
  }
  const logIn = async (user: string) => {
    const connection = await RedisConnection.open(portOf(0))
    opened.push(connection)
    assert.equal(await connection.call(['AUTH', user, password]), 'OK')
    return (line: string) => connection.call(line.split(' '))
  }

  it('switches databases within a pipeline, at every node', async () => {
    for (const send of [first, second]) {
      await send('SET a 0; SELECT 1; INCR a; INCR a; SELECT 5; RPUSH a x; RPOPLPUSH a b')
      assert.match(String(await send('CLIENT INFO')), / db=5 /)
    }
    assert.deepEqual(
      await first('MGET a b; KEYS *; RANDOMKEY; SELECT 1; GET a; DBSIZE; FLUSHDB; DBSIZE; RESET; GET a'),
      [[null, null], ['b'], 'b', 'OK', '4', 1, 'OK', 0, 'RESET', '0'],
    )
    assert.deepEqual(await second('FLUSHALL; DBSIZE; CONFIG GET databases; SELECT 16'), [
      'OK',
      0,
      ['databases', '16'],
      '-ERR DB index is out of range',
    ])
  })

  it('runs each scan of a pipeline at its place among the writes, at every node', async () => {
    const names = Array.from({ length: 40 }, (_, i) => `k${i}`)
    const lines = names.map(
      name =>
        `SADD ${name} a; SCAN 0; RANDOMKEY; MULTI; SSCAN ${name} 0; EXEC; SELECT 1; DEL ${name}; SCAN 0; RANDOMKEY`,
    )
    const replies = names.flatMap(name => [
      ...[1, ['0', [name]], name, 'OK', 'QUEUED', [['0', ['a']]]],
      ...['OK', 1, ['0', []], null],
    ])
    for (const send of [first, second])
      assert.deepEqual(await send(`SELECT 1; ${lines.join('; ')}`), ['OK', ...replies])
  })

  it('sends a large value as it was read, although later commands change it before it is sent', async t => {
    for (const node of [0, 1]) {
      const redis = new Redis({ host: '127.0.0.1', port: portOf(node), db: 1 })
      t.after(() => redis.disconnect())
      const value = Buffer.alloc(2 * 1024 * 1024, 'a')
      await redis.set('page', value)
      const reads = Array.from({ length: 8 }, (_, i) =>
        Promise.all([redis.getexBuffer('page'), redis.setrange('page', value.length - 1 - i, 'b')]),
      )
      for (const [i, [read]] of (await Promise.all(reads)).entries())
        assert.ok(read!.equals(value.fill('b', value.length - i)), `read ${i}`)
    }
  })

  it('hides keys from a pipelined scan as from any other', async () => {
    await first('SELECT 1; SET a 1; SET b 1')
    const send = await logIn('one')
    const replies = await Promise.all(['SELECT 1', 'GET a', 'SCAN 0', 'GET a'].map(send))
    assert.deepEqual(replies, ['OK', '1', ['0', ['a']], '1'])
  })

  it('runs a transaction on keys of any slots, with SELECT inside it', async () => {
    for (const [i, send] of [first, second].entries()) {
      const replies = await send('MULTI; SELECT 2; INCR a; SELECT 99; INCR b; DBSIZE; EXEC; GET a')
      assert.deepEqual(replies.slice(-2), [
        ['OK', i + 1, '-ERR DB index is out of range', i + 1, 2],
        `${i + 1}`,
      ])
    }
  })

  it('rejects commands across databases, and changes nothing', async () => {
    await first('SELECT 1; SET a 1')
    for (const line of ['MOVE a 2', 'COPY a b DB 0', 'SWAPDB 1 2'])
      assert.match(String(await first(line)), /^-ERR .* is not supported/)
    assert.deepEqual(await first('COPY a b DB 1; DBSIZE; SELECT 2; DBSIZE'), [1, 2, 'OK', 0])
    assert.match(String(await second('INFO keyspace')), /^db1:keys=2,expires=0/m)
  })

  it('reads and waits for stream keys in its own database', async () => {
    const waiting = second('SELECT 4; XREAD BLOCK 20000 STREAMS s 0')
    await first('XADD s 1-1 f zero; SELECT 4; XADD s 2-1 f four')
    assert.deepEqual((await waiting)[1], [['s', [['2-1', ['f', 'four']]]]])
  })

  it('watches a key in its own database only', async () => {
    const attempt = async (change: string) => {
      await first('SELECT 1; WATCH a')
      await second(change)
      return (await first('MULTI; SET b 1; EXEC')).at(-1)
    }
    assert.deepEqual(await attempt('SELECT 5; SET a 1; SELECT 0; SET a 1'), ['OK'])
    assert.equal(await attempt('SELECT 1; SET a 1; DEL a'), null)
  })

  it('continues a scan at another node', async () => {
    const names = Array.from({ length: 50 }, (_, i) => `k${i}`).sort()
    await first(`SET other 1; SELECT 3; MSET ${names.map(name => `${name} 1`).join(' ')}`)
    await second('SELECT 3')
    const seen: string[] = []
    for (let cursor = '0', page = 0; page === 0 || cursor !== '0'; page++) {
      const [[next, keys]] = (await [first, second][page % 2]!(`SCAN ${cursor} COUNT 7`)) as [
        [string, string[]],
      ]
      seen.push(...keys)
      cursor = next
    }
    assert.deepEqual(seen, names)
  })

  it('wakes a blocked pop only for its own database', async () => {
    const waiting = [first, second].map(send => send('SELECT 1; BLPOP none jobs 20'))
    const sends = [await open(0), await open(1)]
    for (const send of sends)
      await until('the pop waits', async () => /flags=b/.test(String(await send('CLIENT LIST'))))
    await sends[0]!('RPUSH jobs zero; SELECT 5; RPUSH jobs five; SELECT 1; RPUSH jobs one one')
    for (const replies of await Promise.all(waiting)) assert.deepEqual(replies[1], ['jobs', 'one'])
  })

  it('sends notifications on the channels of the database, to those who may read it', async () => {
    const listeners = [{}, { username: 'zero', password }].map(
      (login, i) => new Redis({ host: '127.0.0.1', port: portOf(i), ...login }),
    )
    const received = listeners.map(() => [] as string[])
    try {
      for (const [i, listener] of listeners.entries()) {
        listener.on('pmessage', (_, channel, message) => received[i]!.push(`${channel} ${message}`))
        await listener.psubscribe('__keyevent@*')
      }
      await first('SELECT 1; SET a 1 PX 1; SELECT 2; SADD b 1')
      await until('the events arrive', () => received[0]!.length === 4)
      assert.deepEqual(received[0]!.sort(), [
        '__keyevent@1__:expire a',
        '__keyevent@1__:expired a',
        '__keyevent@1__:set a',
        '__keyevent@2__:sadd b',
      ])
      await first('SELECT 0; SET c 1')
      await until('the last event arrives', () => received[1]!.length > 0)
      assert.deepEqual(received[1], ['__keyevent@0__:set c'])
    } finally {
      for (const listener of listeners) listener.disconnect()
    }
  })

  it('is reached by the TypeScript client', async () => {
    const client = await connect({ addresses: cluster.addresses, database: 6 })
    try {
      const watcher = client.watch({ prefix: '' })
      await watcher.ready()
      const popped = client.blpop(['none', 'jobs'], 20)
      await first('SET other 0; RPUSH jobs zero; SELECT 6; RPUSH jobs six')
      assert.deepEqual(await popped, { key: 'jobs', value: 'six' })
      assert.equal((await watcher[Symbol.asyncIterator]().next()).value?.key, 'jobs')
      await client.atomic([
        ['SET', 'a', '1'],
        ['SET', 'b', '2'],
      ])
      await client.transaction(async each => each.set('c', `${await each.get('a')}${await each.get('b')}`))
      await client.lock('l')
      assert.deepEqual(
        await first('MGET a c lock:l; SELECT 0; EXISTS a c lock:l').then(([found, , none]) => [
          (found as string[]).slice(0, 2),
          none,
        ]),
        [['1', '12'], 0],
      )
      await until('a replica has the key', async () => (await client.stale.get('c')) === '12')
      await client.run('GEO.SAVE', 'fleet', 'truck', 1, 2)
      assert.deepEqual(
        await second('GEO.GET fleet truck; GEO.DELETE fleet truck').then(([found]) => found),
        '1 2',
      )
    } finally {
      await client.close()
    }
  })

  it('is reached by the CLI', async () => {
    assert.deepEqual(await cli('set', 'a', 'eight', '--database', '8'), { code: 0, out: 'OK\n', err: '' })
    assert.deepEqual(await first('GET a; SELECT 8; GET a'), [null, 'OK', 'eight'])
    assert.equal((await cli('get', 'a', '--database', '8')).out, 'eight\n')
    assert.match((await cli('run', 'DBSIZE', '--database', '16')).err, /expected a database from 0 to 15/)
  })

  it('is selected at the prompt, also for subcommands', async () => {
    const lines = ['SET a zero', 'select 8', 'SET a eight', 'get a --raw', 'SELECT 0', 'GET a']
    const shell = fakeShell(
      { ROUNDHOUSE_NODE: cluster.addresses[0]! },
      false,
      Readable.from([Buffer.from(lines.join('\n'))]),
    )
    assert.equal(await runCli(['prompt'], shell, [promptSubcommand(() => [getSubcommand])]), 0)
    assert.equal(shell.stdout.text(), 'OK\nOK\nOK\neightOK\nzero\n')
  })

  it('is reached over HTTP, at every node', async () => {
    for (const address of cluster.addresses) {
      const send = (path: string, init: RequestInit = {}) => fetch(`http://${address}${path}`, init)
      assert.equal((await send('/kv/a?database=7', { method: 'PUT', body: address })).status, 204)
      assert.equal(await (await send('/kv/a?database=7')).text(), address)
      assert.deepEqual([(await send('/kv/a')).status, (await send('/kv/a?database=16')).status], [404, 400])
      const command = {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: '{"command": "DBSIZE"}',
      }
      assert.equal(
        ((await (await send('/command?database=7', command)).json()) as { reply: unknown }).reply,
        1,
      )
    }
  })

  it('denies a backup to a user who may not read a database in it', async () => {
    await first('SELECT 1; SET a 1')
    const backUp = async (name: string, env: Record<string, string>) => {
      const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]!, ...env })
      const subcommand = backupSubcommand(
        async directory => new LmdbStateStore({ directory, isTemporary: true }),
      )
      await runCli(['backup', join(directory, name), '--full-speed'], shell, [subcommand])
      return shell.stderr.text()
    }
    assert.match(
      await backUp('denied', { ROUNDHOUSE_USER: 'zero', ROUNDHOUSE_PASSWORD: password }),
      /key@\d+:\*/,
    )
  })

  it('fails a MULTI whose command on all keys needs rights that its user lacks', async () => {
    for (const [user, lines, object] of [
      ['zero', ['FLUSHALL', 'SET lost 1'], 'key@1:*'],
      ['one', ['SELECT 1', 'KEYS *', 'GET a'], 'key@1:*'],
    ] as const) {
      const replies = await Promise.all(['MULTI', ...lines, 'EXEC'].map(await logIn(user)))
      assert.ok(String(replies.at(-1)).startsWith(`-NOPERM ${user} may not read ${object}`), String(replies))
    }
    assert.deepEqual(await first('SELECT 0; GET lost'), ['OK', null])
  })

  it('applies access rules per database', async () => {
    await first('SET a 0; SELECT 1; MSET a 1 b 1')
    const [zero, one] = [await logIn('zero'), await logIn('one')]
    assert.match(String(await zero('FLUSHALL')), /^-NOPERM.*key@1:\*/)
    assert.equal(await zero('GET a'), '0')
    for (const send of [zero, one]) await send('SELECT 1')
    for (const line of ['GET a', 'MGET a b', 'SET a 2', 'DBSIZE', 'FLUSHDB', 'BLPOP a 1', 'WATCH a'])
      assert.match(String(await zero(line)), /^-NOPERM/, line)
    assert.deepEqual([await one('GET a'), await one('KEYS *'), await zero('KEYS *')], ['1', ['a'], []])
    await first('FLUSHDB')
    assert.equal(await zero('FLUSHALL'), 'OK')
    assert.deepEqual(await second('DBSIZE'), [0])
  })
})
