import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, afterEach, before, describe, it, mock } from 'node:test'
import { sessionId } from '../../../../src/base/api/sessions.ts'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { connect } from '../../../../src/client/entry.ts'
import { Lifecycle } from '../../../../src/cluster/node/lifecycle.ts'
import type { Node } from '../../../../src/cluster/node/node.ts'
import { execute, plainCall, type Session } from '../../../../src/cluster/node/ports.ts'
import type { Stage } from '../../../../src/cluster/node/transactions/attempt.ts'
import { atomicArgs, repliesOf } from '../../../../src/core/commands/server/atomic.ts'
import { commandLimits } from '../../../../src/core/keyspace/limits.ts'
import { transactionLimits } from '../../../../src/core/keyspace/transactions/limits.ts'
import { outcomesIn } from '../../../../src/core/keyspace/transactions/rows.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { runSubcommand } from '../../../../src/tools/cli/keys/run.ts'
import { lineFor } from '../../../../src/tools/cli/server/user-add.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import type { Seen } from '../../../core/commands/redis/target.ts'
import { plain } from '../../../core/commands/shard.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { until } from '../../../wire/grpc/harness.ts'

const shardCount = 4
const defaults = { ...transactionLimits }
const directory = mkdtempSync(join(tmpdir(), 'roundhouse-transactions-'))
const files = {
  users_file: `limited${lineFor('', 'password')}`,
  acl_policy_file: [
    ...['read', 'write', 'admin', 'produce', 'consume'].map(action => `p, anonymous, *, ${action}`),
    ...['read', 'write'].map(action => `p, limited, key:key*, ${action}`),
  ].join('\n'),
  peer_secret_file: 'a secret that only nodes know',
}
let cluster: Cluster
const opened: RedisConnection[] = []
let names = 0

/** Returns a new key in the shard. */
function keyIn(shard: number): string {
  for (;;) {
    const key = `key${names++}`
    if (shardOfSlot(slotOf(fromUtf8(key)), shardCount) === shard) return key
  }
}

const keysInAll = () => [keyIn(0), keyIn(1), keyIn(2), keyIn(3)] as const
const started: Node[] = []
const nodeOf = (index: number) => started[index]!
const nodes = () => [0, 1, 2].map(nodeOf)

/** Returns a function that sends commands, separated by semicolons, as one pipeline. */
async function open(node = 0): Promise<(lines: string) => Promise<Seen[]>> {
  const connection = await RedisConnection.open(Number(cluster.addresses[node]!.split(':')[1]))
  opened.push(connection)
  return lines => Promise.all(lines.split('; ').map(line => connection.call(line.split(' '))))
}

const multi = async (send: Awaited<ReturnType<typeof open>>, lines: string) =>
  (await send(`MULTI; ${lines}; EXEC`)).at(-1)

async function atomic(node: number, lines: string, session: Session | null = null) {
  const operations = lines.split('; ').map(line => {
    const [command = '', ...args] = line.split(' ')
    return { command, args: args.map(fromUtf8) }
  })
  const call = plainCall('ATOMIC', atomicArgs(operations[0]!.args[0]!, operations), 10_000)
  return repliesOf((await execute(nodeOf(node), { ...call, session })).reply).map(plain)
}

/** Stops the next transaction of the node at the stage. Resolves then, with a function that lets it continue. */
function stopAt(node: number, wanted: Stage): Promise<() => void> {
  const { coordinator } = nodeOf(node).router.transactions
  return new Promise(resolve => {
    coordinator.onStage = stage => {
      if (stage !== wanted) return
      coordinator.onStage = () => {}
      const resumed = deferred<void>()
      resolve(() => resumed.resolve())
      return resumed.promise
    }
  })
}

const total = (name: string) => nodes().reduce((sum, node) => sum + node.stats()[name]!, 0)

before(async () => {
  // The test cluster does not expose its nodes.
  const start = mock.method(Lifecycle.prototype, 'start')
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
  const paths = Object.fromEntries(Object.keys(files).map(name => [name, join(directory, name)]))
  cluster = await startCluster({ nodes: 3, shardCount, settings: { ...paths, message_timeout: '20s' } })
  started.push(...start.mock.calls.map(call => (call.this as Lifecycle).parts as Node))
  start.mock.restore()
  // The last node runs its trials at the leaders, like a node of a larger cluster that has no replica.
  const { options } = nodeOf(2).router.transactions.steps
  Object.assign(options, { host: Object.create(options.host, { readable: { value: () => null } }) })
  await until('level 4', () => nodes().every(node => node.status().level >= 4), 20_000)
})
afterEach(async () => {
  await until('no locks remain', () => total('transactions_prepared') === 0, 20_000)
  Object.assign(transactionLimits, defaults)
  for (const connection of opened.splice(0)) connection.close()
})
after(async () => {
  await cluster.stop()
  rmSync(directory, { recursive: true, force: true })
})

describe('transactions across shards', () => {
  it('runs MULTI over any keys, in which each command fails on its own', async () => {
    const [a, b, c, d] = keysInAll()
    const send = await open()
    const replies = await multi(
      send,
      `MSET ${a} 1 ${b} x; INCR ${a}; INCR ${b}; PING; PUBLISH news 1; RPUSH ${c} 1; DEL ${b} ${d}; MGET ${a} ${b}`,
    )
    const notInteger = '-ERR value is not an integer or out of range'
    assert.deepEqual(replies, ['OK', 2, notInteger, 'PONG', 0, 1, 1, ['2', null]])
  })

  it('combines large sources in a thread, with or without replicas', async () => {
    const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => `m${from + i}`)
    for (const node of [0, 2]) {
      const [a, b, c, d] = keysInAll()
      const send = await open(node)
      await send(
        `SADD ${a} ${range(0, 2_500).join(' ')}; SADD ${b} ${range(2_000, 5_000).join(' ')}; SET ${d} 1`,
      )
      const runs = () => nodeOf(node).stats().long_runs!
      const before = runs()
      const [union, difference, stored, scored, wrong] = await send(
        `SUNION ${a} ${b}; SDIFF ${a} ${b}; ZUNIONSTORE ${c} 2 ${a} ${b}; ZCOUNT ${c} 2 2; SUNION ${a} ${d}`,
      )
      assert.deepEqual(new Set(union as string[]), new Set(range(0, 5_000)))
      assert.deepEqual(new Set(difference as string[]), new Set(range(0, 2_000)))
      assert.deepEqual([stored, scored], [5_000, 500])
      assert.match(wrong as string, /^-WRONGTYPE/)
      assert.ok(runs() >= before + 4)
    }
  })

  it('keeps the place of a call that pauses in its pipeline', async () => {
    const keys = Array.from({ length: 8_200 }, (_, i) => `paused:${i}`)
    const [first, last] = [keys[0], keys.at(-1)]
    const send = await open()
    const [, values, , deleted, gone] = await send(
      `SET ${first} 1; MGET ${keys.join(' ')}; SET ${last} 2; DEL ${keys.join(' ')}; GET ${last}`,
    )
    assert.deepEqual(values, ['1', ...keys.slice(1).map(() => null)])
    assert.deepEqual([deleted, gone], [2, null])
  })

  it('aborts if a watched key in any shard has changed', async () => {
    const [send, other] = [await open(0), await open(1)]
    for (const lines of ['INCR $1; INCR $2', 'GET $1; GET $2', 'SET $1 1; RENAME $1 $2'])
      for (const shard of [0, 3]) {
        const [watched, a, b] = [keyIn(shard), keyIn(1), keyIn(2)]
        const run = () => multi(send, lines.replaceAll('$1', a).replaceAll('$2', b))
        await send(`WATCH ${watched}`)
        await other(`SET ${watched} 1`)
        assert.deepEqual([await run(), await send(`EXISTS ${a} ${b}`)], [null, [0]])
        await send(`WATCH ${watched}`)
        assert.notEqual(await run(), null)
      }
  })

  it('checks the rights on all keys before anything is prepared', async () => {
    const [a, b] = keysInAll()
    const send = await open()
    await send(`AUTH limited password; MSET ${a} 1 ${b} 1`)
    await until('no locks remain', () => total('transactions_prepared') === 0)
    const { coordinator } = nodeOf(0).router.transactions
    const stages: Stage[] = []
    coordinator.onStage = stage => void stages.push(stage)
    const replies = [
      await multi(send, `INCR ${a}; INCR ${b}; SET secret 1`),
      ...(await send(`MSET ${a} 2 ${b} 2 secret 2; RENAME ${a} secret; COPY secret ${b}; MGET ${a} secret`)),
    ]
    for (const reply of replies) assert.match(String(reply), /^-NOPERM/)
    assert.deepEqual([stages, await send(`MGET ${a} ${b}`)], [[], [['1', '1']]])
  })

  it('applies all of ATOMIC or nothing', async () => {
    const [a, b, c, d] = keysInAll()
    await atomic(0, `SET ${b} 1; SET ${d} 1`)
    for (const taken of [b, d])
      await assert.rejects(atomic(1, `SET ${a} 1; SET ${c} 1; SET ${taken} 2 NX`), /command 3, SET/)
    await assert.rejects(atomic(1, `SET ${a} 1; LMOVE ${b} ${c} LEFT LEFT`), { code: 'WRONG_TYPE' })
    assert.deepEqual(await atomic(2, `GET ${a}; GET ${b}; GET ${c}; GET ${d}`), [null, '1', null, '1'])
  })

  it('gives commands with data flow the replies and effects that they have in one shard', async () => {
    const send = await open(1)
    const templates = [
      ...['SET A 1', 'RPUSH A x y', 'SADD A x y', 'SADD A y z', 'ZADD A 1 x 2 y', 'HSET A f v', 'DEL A B'],
      ...['XADD A MAXLEN 1 0-* f v', 'XGROUP CREATE A g 0', 'PEXPIREAT A 99999999999999', 'LTRIM A 1 -1'],
      ...['RENAME A B', 'RENAMENX A B', 'COPY A B', 'COPY A B REPLACE', 'MSETNX A 1 B 2', 'SMOVE A B x'],
      ...['LMOVE A B LEFT RIGHT', 'RPOPLPUSH A B', 'SUNIONSTORE A B C', 'ZUNIONSTORE A 2 B C', 'SINTER A B'],
      ...[
        'LMPOP 2 A B LEFT',
        'SORT A ALPHA STORE B',
        'BITOP OR A B C',
        'ZRANGESTORE A B 0 -1',
        'EXISTS A B A',
      ],
    ]
    const reads = [
      'GET',
      'LRANGE K 0 -1',
      'SMEMBERS',
      'HGETALL',
      'ZRANGE K 0 -1',
      'XRANGE K - +',
      'PEXPIRETIME',
    ]
    const random = new Prng(38)
    for (let round = 0; round < 18; round++) {
      const sides = [keysInAll().slice(1), ['a', 'b', 'c'].map(name => `{${round}}${name}`)]
      const lines = Array.from({ length: 12 }, () => {
        const first = random.below(3)
        return templates[random.below(templates.length)]!.replaceAll(
          /\b[ABC]\b/g,
          name => `@${(first + 'ABC'.indexOf(name)) % 3}`,
        )
      }).join('; ')
      const state = [0, 1, 2].flatMap(i =>
        reads.map(read => (read.includes(' K') ? read : `${read} K`).replace(' K', ` @${i}`)),
      )
      const seen = sides.map(async keys => {
        const named = (text: string) => text.replaceAll(/@(\d)/g, (_, i) => keys[i]!)
        const own = await open(round % 3)
        const replies = round % 2 === 0 ? await own(named(lines)) : await multi(own, named(lines))
        const text = JSON.stringify([replies, await send(named(state.join('; ')))])
        return keys.reduce((each, key, i) => each.replaceAll(`"${key}"`, `"@${i}"`), text)
      })
      const [across, within] = await Promise.all(seen)
      assert.equal(across, within, lines)
    }
  })

  it('stores what the patterns of SORT select in another shard', async () => {
    const send = await open()
    await send('RPUSH {a}ids 1 2; MSET {a}weight:1 9 {a}weight:2 3 {a}name:2 two')
    for (const key of keysInAll())
      assert.deepEqual(
        await send(`SORT {a}ids BY {a}weight:* STORE ${key} GET {a}name:*; LRANGE ${key} 0 -1`),
        [2, ['two', '']],
      )
  })

  it('takes commands and appends over HTTP, once per idempotency key', async () => {
    const [a, b] = keysInAll()
    const key = `${Date.now().toString(16).padStart(12, '0')}7${'0'.repeat(19)}`
    const post = async (node: number, operations: unknown, headers = {}) => {
      const body = JSON.stringify({ operations })
      const response = await fetch(`http://${cluster.addresses[node]}/atomic`, {
        method: 'POST',
        body,
        headers,
      })
      return (await response.json()) as { replies?: { reply: unknown }[] }
    }
    await fetch(`http://${cluster.addresses[0]}/streams/events?partitions=2`, { method: 'PUT' })
    const operations = [`INCR ${a}`, ['incrby', b, 2], { stream: 'events', key: 'k', value: 'v' }]
    for (const node of [0, 1]) {
      const { replies } = await post(node, operations, { 'Idempotency-Key': key })
      assert.deepEqual(
        replies?.map(({ reply }) => reply),
        [1, 2, 0],
      )
    }
    for (const wrong of [
      { stream: 'events', value: 'v' },
      { stream: 'events', key: 'k' },
      { value: 'v' },
      7,
      [],
    ])
      assert.match(JSON.stringify(await post(0, [`INCR ${a}`, wrong])), /invalid (stream in )?operation 2/)
    assert.deepEqual(await atomic(0, `GET ${a}`), ['1'])
  })

  it('takes commands and appends from a file of the CLI, all or none', async () => {
    const [a, b] = keysInAll()
    const [file, stream] = [join(directory, 'order.txt'), `http://${cluster.addresses[0]}/streams/orders`]
    await fetch(`${stream}?partitions=1`, { method: 'PUT' })
    writeFileSync(file, `PRODUCE orders "7 is new"\nINCR ${a}\nSET ${b} new NX\n`)
    const run = () =>
      runCli(['run', '--atomic', file], fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[1]! }), [
        runSubcommand,
      ])
    assert.deepEqual([await run(), await run()], [0, 1])
    assert.deepEqual(await (await open())(`MGET ${a} ${b}`), [['1', 'new']])
    const page = await (await fetch(`${stream}/records?from=earliest`)).text()
    assert.deepEqual(page.match(/7 is new/g), ['7 is new'])
  })

  it('rejects a transaction beyond a limit before anything is prepared', async () => {
    const [a, b, c] = keysInAll()
    const send = await open()
    const { coordinator } = nodeOf(0).router.transactions
    const stages: Stage[] = []
    await send(`SET ${c} ${'x'.repeat(1_000)}`)
    coordinator.onStage = stage => void stages.push(stage)
    const large = 'x'.repeat(transactionLimits.pieceBytesMax / 2)
    const pairs = `${a} 1 `.repeat(transactionLimits.pieceArgumentsMax / 2 + 1)
    await assert.rejects(
      atomic(0, `${`INCR ${a}; `.repeat(commandLimits.operationsMax)}INCR ${b}`),
      /at most 100000/,
    )
    await assert.rejects(atomic(0, `SET ${a} ${large}; SET ${a} ${large}; SET ${b} 1`), { code: 'TOO_LARGE' })
    await assert.rejects(atomic(0, `MSET ${pairs}${b} 1`), /in shard \d+: expected at most 200000 arguments/)
    assert.deepEqual(stages, [])
    // The size of a transaction that carries data is known only once it has been tried.
    transactionLimits.pieceBytesMax = 900
    await assert.rejects(atomic(0, `SET ${a} 1; RENAME ${c} ${b}`), { code: 'TOO_LARGE' })
    transactionLimits.operationsMax = 2
    await assert.rejects(atomic(0, `SET ${a} 1; RENAME ${a} ${b}`), /at most 2/)
    coordinator.onStage = () => {}
    assert.deepEqual(await send(`EXISTS ${a} ${b}; DEL ${c}`), [0, 1])
  })

  it('moves an element to another shard for a client that waits', async () => {
    const [source, destination] = keysInAll()
    const [waiter, send] = [await open(0), await open(1)]
    const moved = waiter(`BLMOVE ${source} ${destination} LEFT RIGHT 10`)
    const popped = (await open(2))(`BLPOP ${destination} 10`)
    await multi(send, `RPUSH ${source} job; SET ${keyIn(3)} 1`)
    assert.deepEqual([await moved, await popped], [['job'], [[destination, 'job']]])
  })

  it('handles calls with very many keys and large values', async () => {
    const send = await open()
    const keys = Array.from({ length: 5_000 }, (_, i) => `many${i}`)
    const [a, b, c] = keysInAll()
    const all = keys.join(' ')
    assert.deepEqual(await send(`MSET ${keys.join(' 1 ')} 1; EXISTS ${all}; DEL ${all}`), [
      'OK',
      5_000,
      5_000,
    ])
    assert.deepEqual(
      await send(`SADD ${a} ${all}; RENAME ${a} ${b}; SUNIONSTORE ${c} ${a} ${b}; SCARD ${c}; DEL ${b} ${c}`),
      [5_000, 'OK', 5_000, 5_000, 2],
    )
  })

  it('combines many sources on a node without their replicas', async () => {
    const send = await open(2)
    const keys = Array.from({ length: 600 }, (_, i) => `source${i}`)
    await multi(send, keys.map((key, i) => `SADD ${key} ${i}`).join('; '))
    assert.deepEqual(await send(`SUNIONSTORE ${keyIn(0)} ${keys.join(' ')}`), [600])
  })

  it('appends to a stream together with keys in other shards', async () => {
    const client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
    try {
      await client.streams.create('outbox', { partitions: 1 })
      const [a, b] = keysInAll()
      const order = (value: string) =>
        client.atomic([
          ['SET', a, value, 'NX'],
          ['INCR', b],
          { stream: 'outbox', partition: 0, records: [{ value }] },
        ])
      assert.deepEqual((await order('first')).replies.slice(1), [1, 0])
      await assert.rejects(order('second'), { code: 'CONDITION_NOT_MET' })
      await client.del(a)
      assert.deepEqual((await order('third')).replies.slice(1), [2, 1])
    } finally {
      await client.destroy()
    }
  })

  it('keeps the total constant while clients of all nodes compete for the same keys', async () => {
    const [a, b, left, right] = keysInAll()
    const send = await open()
    await send(`MSET ${a} 0 ${b} 0; RPUSH ${left} 1 2 3`)
    const clients = Array.from({ length: 18 }, async (_, i) => {
      const own = await open(i % 3)
      for (let round = 0; round < 5; round++) {
        const [debited, credited] = (await multi(own, `DECR ${a}; INCR ${b}`)) as number[]
        assert.equal(debited! + credited!, 0)
        const [from, to] = (i + round) % 2 === 0 ? [left, right] : [right, left]
        const [, balances] = await own(`RPOPLPUSH ${from} ${to}; MGET ${a} ${b}`)
        assert.equal(
          (balances as string[]).reduce((sum, each) => sum + Number(each), 0),
          0,
        )
        const lists = await multi(own, `LRANGE ${left} 0 -1; LRANGE ${right} 0 -1`)
        assert.deepEqual((lists as string[][]).flat().sort(), ['1', '2', '3'])
      }
    })
    await Promise.all(clients)
    assert.deepEqual(await send(`GET ${b}`), ['90'])
  })

  it('prevents write skew between bodies that read the keys that the others write', async () => {
    const send = await open()
    for (let round = 0; round < 8; round++) {
      const keys = keysInAll()
      const claims = keys.map((own, i) =>
        nodeOf(i % 3).router.transactions.interact({
          call: plainCall('TEST', [], 20_000),
          keys: [],
          primaryShard: i,
          async procedure(trial) {
            const taken = await trial.call('EXISTS', keys.filter(key => key !== own).map(fromUtf8))
            return plain(taken) === 0 ? trial.call('INCR', [fromUtf8(own)]) : taken
          },
        }),
      )
      await Promise.all(claims)
      assert.deepEqual(await send(`EXISTS ${keys.join(' ')}`), [1])
    }
  })

  it('makes reads, scans and pipelined writes wait for a committed transaction, in order', async () => {
    transactionLimits.abandonedMs = 60_000
    const [a, , , directory] = keysInAll()
    const stopped = stopAt(0, 'committed')
    const committed = atomic(0, `SET ${a} x; SET ${directory} x`)
    const resume = await stopped
    const waits = total('lock_waits')
    const waiting = [0, 1, 2].map(async node => {
      const log = keyIn(0)
      return Promise.all([
        (await open(node))(`GETRANGE ${a} 0 0`),
        (await open(node))(`KEYS ${a}`),
        (await open(node))(`MSET ${log} 1 ${a} x; APPEND ${log} 2; APPEND ${log} 3; GET ${log}`),
      ])
    })
    await until('all wait', () => total('lock_waits') >= waits + 9, 20_000)
    resume()
    await committed
    for (const replies of await Promise.all(waiting))
      assert.deepEqual(replies, [['x'], [[a]], ['OK', 2, 3, '123']])
  })

  it('ends the transaction of a coordinator that has stopped, and applies its retry once', async () => {
    transactionLimits.abandonedMs = 200
    for (const stage of ['prepared', 'committed'] as const)
      for (const isInteractive of [false, true]) {
        const [a, b, c, d] = keysInAll()
        const session = { id: sessionId(Date.now()), sequence: 1, ackedBelow: 1 }
        const lines = `SET ${a} 1 NX; INCR ${b}; INCR ${d}${isInteractive ? `; COPY ${b} ${c}` : ''}`
        const expected = [true, 1, 1, ...(isInteractive ? [1] : [])]
        const stopped = stopAt(0, stage)
        const first = atomic(0, lines, session)
        const resume = await stopped
        const value = stage === 'committed' ? '1' : null
        assert.deepEqual(await atomic(1, `GET ${b}; GET ${d}`), [value, value])
        assert.deepEqual(await atomic(1, lines, session), expected)
        resume()
        assert.deepEqual(await first, expected)
        assert.deepEqual(await atomic(2, `GET ${b}; GET ${d}`), ['1', '1'])
      }
  })

  it('applies and publishes a script once, also if its retry at another node would take the other path', async () => {
    const script = `if redis.call('incr', KEYS[1]) == 1 then redis.call('incr', ARGV[1]) end
      redis.call('publish', 'once', 'm') return redis.call('get', KEYS[1])`
    const published = nodes().map(node => mock.method(node.channels, 'send'))
    const send = await open()
    for (const declared of ['1', '2']) {
      const [a, b] = keysInAll()
      const session = { id: sessionId(Date.now()), sequence: 1, ackedBelow: 1 }
      const args = [script, declared, a, ...(declared === '2' ? [b] : []), b].map(fromUtf8)
      const run = async (node: Node) =>
        plain((await execute(node, { ...plainCall('EVAL', args, 10_000), session })).reply)
      assert.deepEqual(await Promise.all([run(nodeOf(0)), run(nodeOf(1))]), ['1', '1'])
      assert.equal(await run(nodeOf(2)), '1')
      assert.deepEqual(await send(`MGET ${a} ${b}`), [['1', '1']])
    }
    assert.equal(published.flatMap(each => each.mock.calls).length, 2)
    for (const each of published) each.mock.restore()
  })

  it('ignores a delayed copy of the first attempt of a script that then crossed shards', async () => {
    const script = `if redis.call('incr', KEYS[1]) == 1 then redis.call('incr', ARGV[1]) end`
    const [a, b] = keysInAll()
    const session = { id: sessionId(Date.now()), sequence: 1, ackedBelow: 1 }
    const call = plainCall('EVAL', [script, '1', a, b].map(fromUtf8), 10_000)
    for (const _ of ['first', 'copy']) await execute(nodeOf(0), { ...call, session, isSessionOwn: true })
    assert.deepEqual(await (await open())(`MGET ${a} ${b}`), [['1', '1']])
  })

  it('repeats a rejection to a retry that would now succeed', async () => {
    const [a, b] = keysInAll()
    const send = await open()
    const session = { id: sessionId(Date.now()), sequence: 1, ackedBelow: 1 }
    await send(`SET ${a} 1`)
    for (const node of [0, 1]) {
      await assert.rejects(atomic(node, `SET ${a} 1 NX; INCR ${b}`, session), { code: 'CONDITION_NOT_MET' })
      await send(`DEL ${a}`)
    }
  })

  it('removes an outcome once its participants have finished, and no earlier', async () => {
    Object.assign(transactionLimits, { attemptMs: 1_000, forgetMs: 50, abandonedMs: 60_000 })
    const [a, b, , directory] = keysInAll()
    const { state } = nodeOf(0).host.group(3)!
    const old = new Set([...outcomesIn(state)].map(([id]) => id))
    const outcomes = () => [...outcomesIn(nodeOf(0).host.readable(3)!.state)].filter(([id]) => !old.has(id))
    const stopped = stopAt(0, 'committed')
    const session = () => ({ id: sessionId(Date.now()), sequence: 1, ackedBelow: 1 })
    const first = atomic(0, `SET ${a} 1; SET ${directory} 1`, session())
    const resume = await stopped
    await atomic(1, `SET ${b} 1; SET ${directory} 1`, session())
    await until('both outcomes are here', () => outcomes().length === 2, 20_000)
    await until('one outcome is removed', () => outcomes().length === 1, 20_000)
    assert.deepEqual([...outcomes()[0]![1].participants.keys()], [0])
    resume()
    await first
    await until('both outcomes are removed', () => outcomes().length === 0, 20_000)
  })
})
