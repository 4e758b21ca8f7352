/** CLIENT TRACKING, INFO and SLOWLOG on a cluster with users and rules. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, afterEach, before, describe, it } from 'node:test'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { until } from '../grpc/harness.ts'

const rules = `
p, anonymous, *, read
p, anonymous, *, write
p, anonymous, *, admin
p, rita, key:open*, read
p, mona, cluster, read
`
const password = 'correct-horse'
const directory = mkdtempSync(join(tmpdir(), 'roundhouse-tracking-'))
let cluster: Cluster
const sockets: Socket[] = []

/** A connection that shows what it receives in order, with spaces for line ends and without the lengths of strings. */
class Peer {
  private received = ''
  readonly socket: Socket

  constructor(node = 0) {
    this.socket = connect(Number(cluster.addresses[node]!.split(':')[1]), '127.0.0.1').setEncoding('latin1')
    this.socket.on('data', data => {
      this.received += data
    })
    sockets.push(this.socket)
  }

  /** Returns everything up to and including `end`. */
  async upTo(end: string): Promise<string> {
    const shown = () => this.received.replaceAll(/\$\d+\r\n/g, '').replaceAll('\r\n', ' ')
    await until(end, () => this.received.endsWith('\r\n') && shown().includes(`${end} `), 15_000)
    const text = shown().trim()
    this.received = ''
    return text
  }

  /** Sends commands, and returns all that arrives up to their last reply. */
  async run(...lines: string[]): Promise<string> {
    this.socket.write([...lines, 'ECHO done', ''].join('\r\n'))
    return (await this.upTo('done')).replace(/ ?done/, '')
  }
}

async function tracking(options = '', user?: string): Promise<Peer> {
  const peer = new Peer()
  await peer.run(user === undefined ? 'HELLO 3' : `HELLO 3 AUTH ${user} ${password}`)
  assert.equal(await peer.run(`CLIENT TRACKING ON ${options}`), '+OK')
  return peer
}

const invalidation = (key: string) => `>2 invalidate *1 ${key}`
const write = (...lines: string[]) => new Peer(1).run(...lines)

before(async () => {
  // All users share one hash, because hashing is deliberately slow.
  const hash = lineFor('', password)
  const files = {
    users_file: `rita${hash}\nmona${hash}`,
    acl_policy_file: rules,
    peer_secret_file: 'a secret that only nodes know',
  }
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
  const settings = Object.fromEntries(Object.keys(files).map(name => [name, join(directory, name)]))
  cluster = await startCluster({ nodes: 2, shardCount: 2, settings })
})
afterEach(() => {
  for (const socket of sockets.splice(0)) socket.destroy()
})
after(async () => {
  await cluster?.stop()
  rmSync(directory, { recursive: true, force: true })
})

describe('CLIENT TRACKING', () => {
  it('invalidates a key once per read, whichever node, protocol or database changes it', async () => {
    const peer = await tracking()
    await write('SET {a}1 old')
    assert.equal(await peer.run('GET {a}1', 'MULTI', 'HLEN {a}2', 'EXEC'), 'old +OK +QUEUED *1 :0')
    await write('SET {a}1 new', 'SET {a}1 newer', 'SET {a}unread 1', 'MULTI', 'HSET {a}2 f v', 'EXEC')
    assert.equal(await peer.upTo('{a}2'), `${invalidation('{a}1')} ${invalidation('{a}2')}`)
    await peer.run('GET {a}1')
    await fetch(`http://${cluster.addresses[1]}/command`, { method: 'POST', body: '{"command":"DEL {a}1"}' })
    assert.equal(await peer.upTo('{a}1'), invalidation('{a}1'))
    await peer.run('SELECT 3', 'GET third')
    await write('SELECT 3', 'SET third 1')
    assert.equal(await peer.upTo('third'), invalidation('third'))
  })

  it('tracks the undeclared keys that a script reads, in one shard, across shards and in a transaction', async () => {
    const script = `"return redis.call('mget', unpack(ARGV))"`
    const many = Array.from({ length: 8 }, (_, i) => `spread${i}`).join(' ')
    for (const [key, ...lines] of [
      ['{s}1', `EVAL_RO ${script} 0 {s}1`],
      ['{s}2', `EVAL ${script} 1 {s} {s}2`],
      ['spread7', `EVAL_RO ${script} 0 ${many}`],
      ['{s}3', 'MULTI', `EVAL_RO ${script} 0 {s}3`, 'EXEC'],
      ['{s}4', 'SELECT 3', `EVAL_RO ${script} 0 {s}4`],
      ['spread6', ...many.split(' ').map(name => `EVAL_RO ${script} 1 declared-${name} ${name}`)],
    ] as [string, ...string[]][]) {
      const peer = await tracking()
      await peer.run(...lines)
      await write(...lines.filter(line => line.startsWith('SELECT')), 'SET unread 1', `SET ${key} 1`)
      assert.equal(await peer.upTo(key), invalidation(key))
    }
  })

  it('reports a write that follows the read of a script before its reply', async () => {
    const peer = await tracking()
    peer.socket.write(`SELECT 3\r\nEVAL_RO "return redis.call('get', 'next')" 0\r\nSET next 1\r\n`)
    assert.equal(await peer.upTo('next'), `+OK _ +OK ${invalidation('next')}`)
  })

  it('invalidates on the expiry of a key or a field, and on a flush', async () => {
    const peer = await tracking('BCAST PREFIX brief')
    for (const line of ['SET brief 1 PX 400', 'HSETEX brief PX 400 FIELDS 1 f v']) {
      await write(...(line.startsWith('H') ? ['MULTI', 'HSET brief stays 1', line, 'EXEC'] : [line]))
      await peer.upTo(`${invalidation('brief')} ${invalidation('brief')}`)
    }
    const reader = await tracking()
    await write('SET flushed 1')
    await reader.run('GET flushed')
    await write('FLUSHALL')
    assert.equal(await reader.upTo('flushed'), invalidation('flushed'))
    assert.equal(await reader.run('FLUSHALL'), '+OK >2 invalidate _')
  })

  it('invalidates everything after a flush that does not name its keys', async () => {
    await write(`MSET ${Array.from({ length: 201 }, (_, i) => `{many}${i} 1`).join(' ')}`)
    const reader = await tracking()
    await reader.run('GET {many}0')
    await write('FLUSHDB')
    assert.match(await reader.upTo('_'), /^>2 invalidate _/)
  })

  it('reports the own write with its reply, or not at all with NOLOOP', async () => {
    const peer = await tracking()
    assert.equal(await peer.run('GET own', 'SET own 1'), `_ +OK ${invalidation('own')}`)
    const quiet = await tracking('BCAST NOLOOP PREFIX {q}')
    assert.equal(await quiet.run('SET {q}1 1', 'MULTI', 'INCR {q}1', 'EXEC'), '+OK +OK +QUEUED *1 :2')
    await write('SET {q}2 1')
    assert.equal(await quiet.upTo('{q}2'), invalidation('{q}2'))
  })

  it('suppresses the own writes of a pipeline across shards with NOLOOP', async () => {
    const quiet = await tracking('BCAST NOLOOP PREFIX spread')
    const writes = Array.from({ length: 8 }, (_, i) => `SET spread${i} 1`)
    assert.equal(await quiet.run(...writes), writes.map(() => '+OK').join(' '))
    // Each of these follows the connection's own changes in its shard.
    for (let i = 0; i < writes.length; i++) {
      await write(`SET spread${i} 2`)
      assert.equal(await quiet.upTo(`spread${i}`), invalidation(`spread${i}`))
    }
  })

  it('follows CLIENT CACHING in the modes OPTIN and OPTOUT', async () => {
    const [optIn, optOut] = [await tracking('OPTIN'), await tracking('OPTOUT')]
    await optIn.run('GET {o}1', 'CLIENT CACHING YES', 'GET {o}3', 'GET {o}2')
    await optOut.run('CLIENT CACHING NO', 'MULTI', 'GET {o}1', 'GET {o}2', 'EXEC', 'GET {o}3')
    await write('MSET {o}1 1 {o}2 2', 'SET {o}3 3')
    for (const peer of [optIn, optOut]) assert.equal(await peer.upTo('{o}3'), invalidation('{o}3'))
    assert.match(await optIn.run('CLIENT CACHING NO'), /^-ERR CLIENT CACHING NO is only valid/)
    assert.match(await optIn.run('CLIENT TRACKING ON BCAST'), /^-ERR You can't switch BCAST/)
    assert.equal(await optIn.run('CLIENT TRACKINGINFO'), '%3 flags ~2 on optin redirect :0 prefixes *0')
    assert.equal(await optIn.run('RESET', 'CLIENT GETREDIR'), '+RESET :-1')
  })

  it('reaches a client that is blocked', async () => {
    const peer = await tracking()
    await peer.run('GET blocked')
    peer.socket.write('BLPOP queue 0\r\n')
    await until('BLPOP', async () => (await new Peer().run('INFO clients')).includes('blocked_clients:1'))
    await write('SET blocked 1')
    assert.equal(await peer.upTo('blocked'), invalidation('blocked'))
    await write('RPUSH queue job')
    assert.equal(await peer.upTo('job'), '*2 queue job')
    peer.socket.write('XREAD BLOCK 0 STREAMS events 0\r\n')
    await until('XREAD', async () => (await new Peer().run('INFO clients')).includes('blocked_clients:1'))
    await write('XADD events 1-1 f v')
    await peer.upTo(`f v ${invalidation('events')}`)
  })

  it('redirects to a RESP2 subscriber, and disconnects the client when the subscriber is gone', async () => {
    const [subscriber, peer] = [new Peer(), new Peer()]
    const id = (await subscriber.run('CLIENT ID')).slice(1)
    subscriber.socket.write('SUBSCRIBE __redis__:invalidate\r\n')
    await subscriber.upTo(':1')
    assert.equal(
      await peer.run(`CLIENT TRACKING ON REDIRECT ${id}`, 'CLIENT GETREDIR', 'GET far'),
      `+OK :${id} $-1`,
    )
    assert.match(
      await new Peer().run(`AUTH rita ${password}`, `CLIENT TRACKING ON REDIRECT ${id}`),
      /does not exist/,
    )
    await write('SET far 1')
    assert.equal(await subscriber.upTo('far'), '*3 message __redis__:invalidate *1 far')
    subscriber.socket.destroy()
    await until('the disconnect', () => peer.socket.readableEnded)
  })

  for (const cause of ['QUIT', 'CLIENT KILL', 'a protocol error'])
    it(`forgets a connection after ${cause}, although its client keeps the socket open`, async () => {
      const target = await tracking()
      target.socket.allowHalfOpen = true
      const id = (await target.run('CLIENT ID')).slice(1)
      await target.run('WATCH price', 'SUBSCRIBE farewell')
      const peer = await tracking(`REDIRECT ${id}`)
      if (cause === 'CLIENT KILL') await new Peer().run(`CLIENT KILL ID ${id}`)
      else target.socket.write(cause === 'QUIT' ? 'QUIT\r\n' : '*x\r\n')
      assert.equal(await peer.upTo(`:${id}`), `>2 tracking-redir-broken :${id}`)
      assert.equal(await peer.run('PUBLISH farewell 1'), ':0')
      assert.match(await peer.run(`CLIENT TRACKING ON REDIRECT ${id}`), /does not exist/)
      const info = await peer.run('INFO clients')
      for (const field of ['tracking_clients:1', 'pubsub_clients:0', 'watching_clients:0'])
        assert.ok(info.includes(field), `${field} in ${info}`)
    })

  it('never leaves a stale value in a cache that reads while others write', async () => {
    const peer = await tracking()
    for (let round = 1; round <= 15; round++) {
      const [reads] = await Promise.all([
        peer.run(...Array.from({ length: round }, () => 'GET raced')),
        write(`SET raced v${round}`),
      ])
      // The cache holds the last reply, unless an invalidation follows it.
      if (!reads.endsWith('raced') && !reads.endsWith(`v${round}`)) await peer.upTo(invalidation('raced'))
    }
  })

  it('names only the keys that the user may read, and invalidates everything when the rules change', async () => {
    const peer = await tracking('BCAST', 'rita')
    await write('SET secret{r} 1', 'SET open{r} 1')
    assert.equal(await peer.upTo('open{r}'), invalidation('open{r}'))
    writeFileSync(join(directory, 'acl_policy_file'), rules.replace('key:open*', 'key:other*'))
    assert.equal(await peer.upTo('_'), '>2 invalidate _')
  })
})

describe('server information', () => {
  it('counts commands, errors and lookups', async () => {
    const peer = new Peer()
    await peer.run(
      'SET counted text',
      'CONFIG RESETSTAT',
      'MGET counted none',
      'GET counted',
      'INCR counted',
      'GET',
    )
    await peer.run('SELECT 2', 'SET other 1')
    const info = await peer.run('INFO all')
    for (const line of [
      /keyspace_hits:2 keyspace_misses:1 /,
      /cmdstat_get:calls=1,usec=[1-9]\d*,usec_per_call=[\d.]+,rejected_calls=1,failed_calls=0 /,
      /cmdstat_incr:calls=1,\S+failed_calls=1 /,
      /errorstat_ERR:count=2 /,
      /latency_percentiles_usec_get:p50=[1-9]/,
    ])
      assert.match(info, line)
    assert.match(await peer.run('INFO keyspace'), /db2:keys=1,expires=0/)
    assert.doesNotMatch(await peer.run('INFO'), /cmdstat/)
    assert.match(await peer.run('LATENCY HISTOGRAM get'), /^\*2 get \*4 calls :1 histogram_usec \*2 :\d+ :1$/)
  })

  const field = async (peer: Peer, name: string) =>
    Number(new RegExp(` ${name}:(\\S+)`).exec(await peer.run('INFO'))?.[1])

  it('counts an expired key on one node, until the statistics are reset', async () => {
    const peers = [new Peer(0), new Peer(1)]
    const expired = async () =>
      (await field(peers[0]!, 'expired_keys')) + (await field(peers[1]!, 'expired_keys'))
    const reset = () => Promise.all(peers.map(peer => peer.run('CONFIG RESETSTAT')))
    await reset()
    const listener = new Peer()
    await listener.run('HELLO 3', 'SUBSCRIBE __keyevent@0__:expired')
    await write('SET deleted 1 EX 100', 'DEL deleted', 'SET brief 1 PX 20')
    await listener.upTo('brief')
    assert.equal(await expired(), 1)
    await reset()
    assert.equal(await expired(), 0)
  })

  it('measures buffers, timeouts, socket calls, scripts and the main thread', async () => {
    const peer = new Peer()
    for (const line of ['BLPOP none 0\r\n', 'BLPOP none 100\r\n', `*1\r\n$9000\r\n${'x'.repeat(5_000)}`])
      new Peer().socket.write(line)
    await until('blocked_clients', async () => (await field(peer, 'blocked_clients')) >= 2)
    await until(
      'client_recent_max_input_buffer',
      async () => (await field(peer, 'client_recent_max_input_buffer')) >= 5_000,
    )
    assert.equal(await field(peer, 'clients_in_timeout_table'), 1)
    await peer.run('EVAL "return 1" 0')
    for (const name of ['number_of_cached_scripts', 'used_memory_lua', 'used_memory_scripts'])
      assert.ok((await field(peer, name)) > 0, name)
    for (const name of ['total_reads_processed', 'total_writes_processed']) {
      const before = await field(peer, name)
      assert.ok((await field(peer, name)) > before, name)
    }
    if (process.platform !== 'linux') return
    const mainSeconds = await field(peer, 'used_cpu_user_main_thread')
    assert.ok(mainSeconds > 0 && mainSeconds <= (await field(peer, 'used_cpu_user')))
  })

  it('shows a user without rights on the cluster only what libraries need', async () => {
    const peer = new Peer()
    const info = await peer.run(`AUTH rita ${password}`, 'INFO all')
    assert.match(info, /redis_version:.*maxmemory_policy:noeviction.*loading:0/)
    assert.doesNotMatch(info, /used_memory|cmdstat/)
    for (const line of ['SLOWLOG GET', 'SLOWLOG LEN', 'LATENCY LATEST', 'ACL LIST', 'ACL USERS'])
      assert.match(await peer.run(line), /may not/, line)
  })

  it('logs slow commands without passwords, and shows arguments only to readers of all data', async () => {
    const [admin, monitor] = [new Peer(), new Peer()]
    await admin.run('CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 20', 'SLOWLOG RESET')
    await monitor.run(`AUTH mona ${password}`, `HELLO 2 AUTH mona ${password}`, password)
    await admin.run(`SET slow ${'v'.repeat(130)}`, `DEL ${'k '.repeat(40)}`, 'BLPOP none 0.01')
    await admin.run('CONFIG SET slowlog-log-slower-than -1')
    // The log contains the ECHO that marks the end of each `run`.
    admin.socket.write('SLOWLOG GET -1\r\nPING\r\n')
    const log = await admin.upTo('+PONG')
    assert.match(log, /\*32 DEL (k ){30}\.\.\. \(10 more arguments\) 127\.0\.0\.1:\d+/)
    assert.match(log, /SET slow v{128}\.\.\. \(2 more bytes\).*HELLO \(redacted\).*AUTH \(redacted\)/)
    assert.doesNotMatch(log, /horse|BLPOP/i)
    const shown = await monitor.run('SLOWLOG GET -1')
    assert.ok(shown.includes('SET (redacted)') && !shown.includes('slow'))
    for (const line of ['SLOWLOG RESET', 'CONFIG SET slowlog-max-len 1'])
      assert.match(await monitor.run(line), /may not/)
    assert.match(await monitor.run('LATENCY LATEST'), /^\*1 \*4 command /)
    assert.equal(await admin.run('CONFIG SET slowlog-max-len 2', 'SLOWLOG LEN'), '+OK :2')
    assert.equal(await monitor.run('ACL USERS', 'ACL LIST'), '*2 rita mona *2 user rita on user mona on')
  })
})
