/** Users and rules end to end: a node reads the files, clients send passwords, and the files change while it runs. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { Agent, type ClientRequest, request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { watchLimits } from '../../../src/base/net/tls/certificate-watch.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { startCluster } from '../../../src/testing.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { auditLimits } from '../../../src/wire/auth/audit.ts'
import { until } from '../grpc/harness.ts'

const rules = `
p, anonymous, cluster, read
p, ops, cluster, admin
p, ops, stream:*, admin
p, ops, stream:*, produce
p, alice, stream:orders, consume
p, bob, stream:orders, produce
p, auditor, stream:audit, consume
p, bob, key:*, write
p, bob, key@1:*, write
p, bob, key@1:z*, read
p, rita, channel:__key*, read
p, rita, cluster, read
`
const rita = 'p, rita, key:a*, read\n'
const password = 'correct horse'
const names = ['ops', 'alice', 'bob', 'auditor', 'rita']
Object.assign(watchLimits, { pollMs: 50 })
/** Allows for two polls of the files on a busy machine. */
const changeMsMax = 15_000

describe('a real node with users and rules', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-access-'))
  const file = (name: string) => join(directory, name)
  const clients = new Map<string, Client>()
  let cluster: Awaited<ReturnType<typeof startCluster>>
  const as = (name: string) => clients.get(name)!
  const change = (text: string) => writeFileSync(file('policy.csv'), text)

  before(async () => {
    // All users share one hash, because hashing is deliberately slow.
    const hash = lineFor('', password)
    writeFileSync(file('users'), names.map(name => `${name}${hash}`).join('\n'))
    writeFileSync(file('secret'), 'a secret that only nodes know')
    change(rules + rita)
    const settings = {
      users_file: file('users'),
      acl_policy_file: file('policy.csv'),
      peer_secret_file: file('secret'),
      audit_stream: 'audit',
    }
    cluster = await startCluster({ settings, nodes: 1 })
    for (const user of names)
      clients.set(user, await connect({ addresses: cluster.addresses, user, password, timeout: '20s' }))
    await as('ops').streams.create('orders')
  })
  after(async () => {
    for (const client of clients.values()) await client.close()
    await cluster.stop()
    rmSync(directory, { recursive: true, force: true })
  })

  const isDenied = { code: 'DENIED' }

  it('lets bob only produce and alice only consume', async () => {
    await as('bob').produce('orders', 'bread')
    await assert.rejects(as('alice').produce('orders', 'milk'), isDenied)
    for await (const { value } of as('alice').consume('orders')) {
      assert.equal(value, 'bread')
      break
    }
    await assert.rejects(first(as('bob').consume('orders')), isDenied)
  })

  it('notifies rita only of keys that she may read', async () => {
    const [host, port] = cluster.addresses[0]!.split(':')
    const listener = new Redis({ host: host!, port: Number(port), username: 'rita', password })
    const received: string[] = []
    listener.on('message', (_, key) => received.push(key))
    await listener.subscribe('__keyevent@0__:set')
    await assert.rejects(listener.psubscribe('*'), /NOPERM/)
    for (const key of ['c8', 'a8', 'c9', 'a9']) await as('bob').set(key, '1')
    await until('she hears of both', () => received.length >= 2)
    assert.deepEqual(received.sort(), ['a8', 'a9'])
    listener.disconnect()
  })

  it("keeps other names out of rita's scans and their cursors", async t => {
    const keys = ['a-scan1', 'a-scan2', ...Array.from({ length: 30 }, (_, i) => `secret-scan${i}`)]
    await Promise.all(keys.map(key => as('bob').set(key, '1')))
    const found: string[] = []
    for (let cursor = '0', pages = 0; pages === 0 || cursor !== '0'; pages++) {
      const response = await fetch(`http://${cluster.addresses[0]}/command`, {
        method: 'POST',
        headers: { authorization: `Basic ${btoa(`rita:${password}`)}` },
        body: JSON.stringify({ command: ['SCAN', cursor, 'MATCH', '*scan*', 'COUNT', '1'] }),
      })
      cursor = /"cursor":"([^"]*)"/.exec(await response.text())![1]!
      if (cursor !== '0') found.push(Buffer.from(cursor.split('.')[1]!, 'base64url').toString())
    }
    assert.deepEqual(found.sort(), keys.slice(0, 2))

    const [host, port] = cluster.addresses[0]!.split(':')
    const [reader, writer] = ['rita', 'bob'].map(
      username => new Redis({ host: host!, port: Number(port), username, password, enableReadyCheck: false }),
    ) as [Redis, Redis]
    t.after(() => [reader, writer].map(each => each.disconnect()))
    const replies = await reader.pipeline().scan(0, 'MATCH', '*scan*', 'COUNT', 3).get('a-scan1').exec()
    const [[, [cursor, page]], [, value]] = replies as [[null, [string, string[]]], [null, string]]
    assert.deepEqual([cursor, page.sort(), value], ['0', keys.slice(0, 2), '1'])
    const transactions = [reader.multi(), reader.multi().get('a8'), writer.multi().set('a8', '1')]
    for (const transaction of transactions)
      assert.doesNotMatch(await transaction.scan(0, 'COUNT', 1_000).exec().then(String, String), /secret/)
  })

  it('lists and loads only the keys that rita may read, and names no other in a cursor', async () => {
    for (const key of ['a-list1', 'a-list2', 'a-list3', '0-list', 'b-list']) await as('bob').set(key, '1')
    const page = await as('rita').listPage({ to: 'a-m', limit: 2 })
    assert.deepEqual(
      page.keys.map(({ key }) => key),
      ['a-list1', 'a-list2'],
    )
    assert.equal(Buffer.from(page.cursor!.slice(1), 'base64url').toString(), 'a-list2')
    assert.deepEqual(await as('rita').listPage({ from: 'b' }), { keys: [], cursor: null })
    assert.deepEqual(await as('alice').listPage(), { keys: [], cursor: null })
    const map = await as('rita').watchMap({ prefix: '' })
    map.close()
    assert.ok(map.has('a-list3') && [...map.keys()].every(key => key.startsWith('a')))
  })

  it('keeps a filtered scan in its position in a pipeline', async t => {
    const [host, port] = cluster.addresses[0]!.split(':')
    const bob = new Redis({
      host: host!,
      port: Number(port),
      username: 'bob',
      password,
      db: 1,
      enableReadyCheck: false,
    })
    t.after(() => bob.disconnect())
    const pipeline = bob.pipeline()
    for (let i = 0; i < 100; i++) pipeline.set(`secret${i}`, '1')
    const replies = await pipeline.set('z1', '1').scan(0, 'COUNT', 3).set('z2', '1').del('z1').exec()
    assert.deepEqual(replies!.at(-3), [null, ['0', ['z1']]])
  })

  it('reloads a changed file within seconds and keeps connections open', async () => {
    const open = cluster.addresses.map(address => new Connection(address, 'rita'))
    const areAll = async (status: number) =>
      (await Promise.all(open.map(each => each.get('/kv/a1')))).every(found => found === status)
    assert.ok(await areAll(404))
    change(rules)
    await until('it is refused at each node', () => areAll(403), changeMsMax)
    change('p, rita, key:a*, raed\n')
    const metrics = async () => (await fetch(`http://${cluster.addresses[0]}/metrics`)).text()
    await until(
      'the alert can fire',
      async () => /^roundhouse_work_failing\S* 1$/m.test(await metrics()),
      changeMsMax,
    )
    change(rules + rita)
    await until('it is allowed at each node', () => areAll(404), changeMsMax)
    assert.deepEqual(
      open.map(each => each.connections),
      open.map(() => 1),
    )
    for (const each of open) each.close()
  })

  it('ends only the watches, consumers, subscriptions and blocked calls whose right is revoked', async t => {
    const [host, port] = cluster.addresses[0]!.split(':')
    const redis = () => {
      const client = new Redis({
        host: host!,
        port: Number(port),
        username: 'rita',
        password,
        retryStrategy: () => null,
      })
      t.after(() => client.disconnect())
      return client
    }
    const [subscriber, kept, blocked] = [redis(), redis(), redis()]
    await Promise.all([subscriber.subscribe('__keyevent@0__:set'), kept.subscribe('__keyevent@0__:del')])
    const read = blocked.xread('BLOCK', 0, 'STREAMS', 'a-stream', '$')
    const observer = redis()
    await until('it blocks', async () => (await observer.info('clients')).includes('blocked_clients:1'))
    const watcher = as('rita').watch({ key: 'a1' })[Symbol.asyncIterator]()
    const consumer = as('alice').consume('orders', { follow: true })[Symbol.asyncIterator]()
    assert.equal((await consumer.next()).done, false)
    const ended = Promise.all([
      assert.rejects(watcher.next(), isDenied),
      assert.rejects(read, /NOPERM rita may not read key:a-stream/),
      once(subscriber, 'end'),
      assert.rejects(consumer.next(), isDenied),
    ])
    change(
      `${rules.replace('p, alice, stream:orders, consume', 'p, alice, key:a*, read').replace('__key*', '__key*del')}p, rita, key:b*, read\n`,
    )
    await ended
    assert.deepEqual([await kept.ping(), await blocked.ping()], ['PONG', 'PONG'])
    assert.equal(await as('rita').get('b1'), null)
    change(rules + rita)
    await until(
      'it is as before',
      () =>
        as('rita')
          .get('a1')
          .then(
            () => true,
            () => false,
          ),
      changeMsMax,
    )
  })

  it('records who did what in the audit stream, which clients cannot write to', async () => {
    await assert.rejects(as('ops').produce('audit', 'a lie'), isDenied)
    const { placement } = as('alice')
    await assert.rejects(placement.plan(), isDenied)
    await assert.rejects(placement.setReplicationFactor(1, { allowLowering: true }), isDenied)
    await assert.rejects(placement.setShardCount('auto'), isDenied)
    await assert.rejects(placement.moveLeader(0, 'node1'), isDenied)
    await assert.rejects(placement.unpin('all'), isDenied)
    await as('ops').placement.moveLeader(0, 'node1')
    const found: Record<string, string>[] = []
    const has = (event: string, caller: string, description: RegExp) =>
      found.some(each => each.event === event && each.who === caller && description.test(each.what!))
    const isRecorded = () =>
      has('login', 'bob', /^password$/) &&
      has('refusal', 'alice', /may not produce stream:orders/) &&
      has('refusal', 'ops', /may not produce stream:audit/) &&
      has('administration', 'ops', /^create stream orders$/) &&
      has('administration', 'ops', /^move leader of shard 0 to node1$/) &&
      cluster.nodes.every(({ id }) => has('rules', id, /^reloaded/))
    for await (const { value } of as('auditor').consume('audit', { from: 'earliest', follow: true })) {
      found.push(JSON.parse(value) as Record<string, string>)
      if (isRecorded()) break
    }
  })

  it('writes the events that are still queued when it stops', async t => {
    // One event per append keeps the queue behind the calls.
    const limits = { ...auditLimits }
    t.after(() => Object.assign(auditLimits, limits))
    Object.assign(auditLimits, { batchMax: 1, flushMs: changeMsMax })
    const calls = 300
    await Promise.all(Array.from({ length: calls }, () => as('ops').placement.unpin(1)))
    await cluster.nodes[0]!.stop()
    await cluster.nodes[0]!.start()
    let found = 0
    for await (const { value } of as('auditor').consume('audit')) if (/"unpin shard 1"/.test(value)) found++
    assert.equal(found, calls)
  })
})

const first = (from: AsyncIterable<unknown>) => from[Symbol.asyncIterator]().next()

/** A single persistent connection. */
class Connection {
  connections = 0
  private readonly agent = new Agent({ keepAlive: true, maxSockets: 1 })
  private readonly address: string
  private readonly headers: Readonly<Record<string, string>>

  constructor(address: string, user: string) {
    this.address = address
    this.headers = { authorization: `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}` }
  }

  get(path: string): Promise<number> {
    const { agent, headers } = this
    return new Promise((resolve, reject) => {
      const sent: ClientRequest = request(`http://${this.address}${path}`, { agent, headers }, response => {
        if (!sent.reusedSocket) this.connections++
        response.resume().on('end', () => resolve(response.statusCode!))
      })
      sent.on('error', reject).end()
    })
  }

  close(): void {
    this.agent.destroy()
  }
}
