/** Channels and blocking pops through the client, the CLI, plain gRPC and HTTP, on a node with access rules. */
import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import { ClusterNodeClient, CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { runSubcommand } from '../../../src/tools/cli/keys/run.ts'
import { publishSubcommand, subscribeSubcommand } from '../../../src/tools/cli/pubsub/pubsub.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { until } from '../../wire/grpc/harness.ts'

const rules = `
p, anonymous, cluster, read
p, anonymous, key:open:*, read
p, anonymous, key:open:*, write
p, anonymous, channel:open:*, read
p, anonymous, channel:open:*, write
p, anonymous, channel:__key*, read
p, anonymous, key:readonly, read
`
const revocable = 'p, anonymous, channel:revoked, read\n'
const waitMs = 20_000

const directory = mkdtempSync(join(tmpdir(), 'roundhouse-pubsub-'))
const file = (name: string) => join(directory, name)
let cluster: Cluster
let client: Client
const open = () => connect({ addresses: cluster.addresses, timeout: waitMs })
const url = (path: string) => `http://${cluster.addresses[0]}${path}`
const post = (command: string, headers = {}) =>
  fetch(url('/command'), {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify({ command }),
  })
/** The sum over all nodes. */
async function metric(name: string): Promise<number> {
  let sum = 0
  for (const address of cluster.addresses) {
    const text = await (await fetch(`http://${address}/metrics`)).text()
    sum += Number(new RegExp(`^roundhouse_${name}\\S* (\\d+)`, 'm').exec(text)![1])
  }
  return sum
}
const blocked = (count: number) =>
  until(`${count} pops wait`, async () => (await metric('blocked_pops')) === count, waitMs)

async function take<Item>(items: AsyncIterable<Item>, count: number): Promise<Item[]> {
  const found: Item[] = []
  for await (const item of items) if (found.push(item) === count) break
  return found
}

before(async () => {
  writeFileSync(file('users'), lineFor('nobody', 'correct horse'))
  writeFileSync(file('secret'), 'a secret that only nodes know')
  writeFileSync(file('policy.csv'), rules + revocable)
  const settings = {
    users_file: file('users'),
    acl_policy_file: file('policy.csv'),
    peer_secret_file: file('secret'),
  }
  cluster = await startCluster({ nodes: 1, shardCount: 4, settings })
  client = await open()
})
after(async () => {
  await client.destroy()
  await cluster.stop()
  rmSync(directory, { recursive: true, force: true })
})

describe('channels', () => {
  it('deliver messages in order, by name and by pattern', async () => {
    const byName = client.subscribe(['open:a', 'open:b'])
    const byPattern = client.buffers.psubscribe('open:a*')
    await Promise.all([byName.ready(), byPattern.ready()])
    assert.equal(await client.run('publish', 'open:a', Buffer.of(255)), 2)
    const numbers = Array.from({ length: 2_500 }, (_, i) => String(i))
    const counts = await Promise.all(numbers.map(each => client.publish('open:b', each)))
    assert.deepEqual(new Set(counts), new Set([1]))
    assert.deepEqual(await take(byPattern, 1), [
      { channel: Buffer.from('open:a'), message: Buffer.of(255), pattern: Buffer.from('open:a*') },
    ])
    const [, ...rest] = await take(byName, 2_501)
    assert.deepEqual(
      rest,
      numbers.map(message => ({ channel: 'open:b', message, pattern: null })),
    )
    await until('both unsubscribe', async () => (await client.publish('open:a', '')) === 0, waitMs)
  })

  it('carry the key notifications that the subscriber may read', async () => {
    const subscription = client.subscribe('__keyevent@0__:set')
    await subscription.ready()
    await client.set('open:notified', 1)
    assert.equal((await take(subscription, 1))[0]!.message, 'open:notified')
  })

  it('end with an error on abort, and normally when the client closes', async () => {
    const other = await open()
    const controller = new AbortController()
    const subscriptions = [
      other.subscribe('open:c', { signal: controller.signal }),
      other.subscribe('open:c'),
    ]
    await Promise.all(subscriptions.map(each => each.ready()))
    const [aborted, closed] = subscriptions.map(each => take(each, 1))
    controller.abort()
    await assert.rejects(aborted!, { name: 'AbortError' })
    const published = other.publish('open:other', 'last')
    await other.close()
    assert.deepEqual([await closed, await published], [[], 0])
    await assert.rejects(other.publish('open:c', ''), { code: 'CLOSED' })
  })

  it('end and count a subscriber that does not read, and keep serving one that does', async () => {
    const [slow, fast] = [client.subscribe('open:flood'), client.buffers.subscribe('open:flood')]
    await Promise.all([slow.ready(), fast.ready()])
    const reading = fast[Symbol.asyncIterator]()
    const message = Buffer.alloc(1024 * 1024)
    for (let sent = 0; (await client.publish('open:flood', message)) === 2; sent++) {
      assert.ok(sent < 100, 'the buffers are bounded')
      await reading.next()
    }
    assert.equal((await reading.next()).done, false)
    fast.close()
    await assert.rejects(take(slow, 100), { code: 'SLOW_SUBSCRIBER' })
    assert.equal(await metric('slow_subscribers_total'), 1)
  })

  it('follow the access rules, and end when a right is revoked', async () => {
    await assert.rejects(client.publish('secret', 'x'), { code: 'DENIED' })
    await assert.rejects(client.subscribe(['open:d', 'secret']).ready(), { code: 'DENIED' })
    assert.equal(await client.publish('open:d', 'x'), 0)
    await assert.rejects(client.psubscribe('*').ready(), { code: 'DENIED' })
    await assert.rejects(client.subscribe([]).ready(), { code: 'INVALID_ARGUMENT' })
    assert.equal((await post('PUBLISH secret x')).status, 403)
    assert.equal((await fetch(url('/subscribe?channel=secret'))).status, 403)
    const subscription = client.subscribe('revoked')
    await subscription.ready()
    writeFileSync(file('policy.csv'), rules)
    await assert.rejects(take(subscription, 1), { code: 'DENIED' })
  })

  it('work over HTTP', async () => {
    assert.equal((await fetch(url('/subscribe?channel=open:http'), { method: 'HEAD' })).status, 200)
    const events = (await fetch(url('/subscribe?channel=open:http&pattern=open:x*'))).body!.getReader()
    assert.match(await (await post('PUBLISH open:http hello')).text(), /:1\b/)
    let text = ''
    while (!text.includes('}\n')) text += Buffer.from((await events.read()).value!).toString()
    assert.match(text, /^data: {"channel":"open:http","message":"hello"}$/m)
    await events.cancel()
    await until('it unsubscribes', async () => (await client.publish('open:http', '')) === 0, waitMs)
    assert.match(await (await post('SUBSCRIBE open:http')).text(), /GET \/subscribe/)
  })

  it('keep no subscription for an HTTP request whose precondition fails', async () => {
    const get = (headers: Record<string, string>) => fetch(url('/subscribe?channel=open:if'), { headers })
    assert.equal((await get({ 'if-none-match': '*' })).status, 304)
    assert.equal((await get({ 'if-match': '"1"' })).status, 412)
    assert.equal(await client.publish('open:if', ''), 0)
  })
})

describe('blocking pops', () => {
  it('return typed results for lists and sorted sets, in any shard', async () => {
    const waiting = client.brpop(['open:1', 'open:2', 'open:3'])
    await blocked(1)
    await client.rpush('open:3', 'a', 'b', 'c', 'd', 'e')
    assert.deepEqual(await waiting, { key: 'open:3', value: 'e' })
    assert.deepEqual(await client.run('BLPOP', 'open:1', 'open:3', 0), ['open:3', 'a'])
    assert.deepEqual(await client.blmpop('open:3', 'LEFT', { count: 2 }), {
      key: 'open:3',
      values: ['b', 'c'],
    })
    assert.equal(await client.brpoplpush('open:3', 'open:{open:3}', 1), 'd')
    await client.run('ZADD', 'open:z', 1, 'x', 2, 'y', 3, 'z')
    assert.deepEqual(await client.bzpopmax('open:z'), { key: 'open:z', member: 'z', score: 3 })
    assert.deepEqual(await client.bzmpop(['open:none', 'open:z'], 'MIN'), {
      key: 'open:z',
      members: [{ member: 'x', score: 1 }],
    })
    assert.equal(await client.blpop('open:none', '20ms'), null)
    await assert.rejects(client.blpop(['open:none', 'open:z']), { code: 'WRONG_TYPE' })
    await assert.rejects(client.blpop('open:none', -1), TypeError)
    await assert.rejects(client.run('BLPOP', 'open:none'), { code: 'WRONG_ARITY' })
  })

  it('wake the oldest waiter', async () => {
    const waiting = []
    for (const count of [1, 2, 3]) {
      waiting.push(client.blpop('open:fair'))
      await blocked(count)
    }
    for (const [i, each] of waiting.entries()) {
      await client.rpush('open:fair', i)
      assert.equal((await each)!.value, String(i))
    }
  })

  it('lose no element to an abort, at whatever moment it comes', async () => {
    const received: string[] = []
    for (let i = 0; i < 40; i++) {
      const popping = client.blpop('open:raced', { signal: AbortSignal.timeout(i % 20) }).then(
        found => received.push(found!.value),
        error => assert.deepEqual([error.code, error.outcome], ['ABORTED', 'refused']),
      )
      await Promise.all([popping, client.rpush('open:raced', i)])
      received.push(...((await client.lpop('open:raced', 10)) ?? []))
    }
    assert.deepEqual(received.map(Number), [...Array(40).keys()])
    await blocked(0)
  })

  it('end when the client closes', async () => {
    const other = await open()
    const waiting = assert.rejects(other.blpop('open:closed'), { code: 'CLOSED', outcome: 'refused' })
    await blocked(1)
    await Promise.all([other.close(), waiting])
    await blocked(0)
  })

  it('follow the access rules', async () => {
    await assert.rejects(client.blpop(['open:none', 'secret']), { code: 'DENIED' })
    await assert.rejects(client.blpop('readonly'), { code: 'DENIED' })
    assert.equal((await post('BLPOP secret 0')).status, 403)
    await client.rpush('open:kept', 'a')
    assert.equal((await post('BLMOVE open:kept {open:kept} LEFT LEFT 0')).status, 403)
    assert.equal(await client.llen('open:kept'), 1)
  })

  it('run as plain commands without holding up their connection, but not under a session', async () => {
    const node = new ClusterNodeClient(cluster.addresses[0]!, credentials.createInsecure())
    const run = (command: string, ...args: string[]) =>
      new Promise<string | undefined>((resolve, reject) =>
        node.runCommand(
          CommandRequest.fromPartial({
            command,
            key: 'open:plain',
            args: args.map(each => Buffer.from(each)),
          }),
          (error, reply) =>
            error
              ? reject(error)
              : resolve(
                  reply.response?.$case === 'list' ? String(reply.response.value.list[1]!.value) : undefined,
                ),
        ),
      )
    const values = Array.from({ length: 100 }, (_, i) => String(i))
    const waiting = values.map(() => run('blpop', '0'))
    await blocked(100)
    await run('RPUSH', ...values)
    assert.deepEqual((await Promise.all(waiting)).sort(), values.sort())
    node.close()
    const key = `${Date.now().toString(16).padStart(12, '0')}7${'0'.repeat(19)}`
    assert.match(await (await post('BLPOP open:plain 0', { 'idempotency-key': key })).text(), /no session/)
  })
})

describe('the CLI', () => {
  function start(...args: string[]) {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }, false, Readable.from([]))
    const finished = runCli(args, shell, [publishSubcommand, subscribeSubcommand, runSubcommand])
    return { shell, output: finished.then(code => `${code} ${shell.stdout.text()}`) }
  }

  it('publishes and subscribes', async () => {
    const { shell, output } = start('subscribe', '--pattern', 'open:cli*', '--max', '1', '-o', 'json')
    await until('it subscribes', () => shell.stderr.text().includes('subscribed'), waitMs)
    assert.equal(await start('publish', 'open:cli', 'hello').output, '0 received by 1 subscriber\n')
    assert.equal(await output, '0 {"channel":"open:cli","message":"hello","pattern":"open:cli*"}\n')
  })

  it('runs a blocking pop', async () => {
    const { output } = start('run', 'BLPOP', 'open:cli', '0')
    await blocked(1)
    await client.rpush('open:cli', 'job')
    assert.match(await output, /^0 .*open:cli.*job/s)
  })
})
