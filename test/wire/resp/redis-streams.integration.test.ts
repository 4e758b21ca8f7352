import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { restoreSubcommand } from '../../../src/tools/cli/backup/restore.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { manifestIn } from '../../backup/manifests.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { until } from '../grpc/harness.ts'

const shardCount = 4
/** One key in each shard. */
const spread = (name: string) =>
  Array.from({ length: shardCount }, (_, shard) => {
    for (let i = 0; ; i++)
      if (shardOfSlot(slotOf(Buffer.from(name + i)), shardCount) === shard) return name + i
  })
const entry = (id: string) => [id, ['f', 'v']]

describe('stream keys on three nodes', () => {
  let cluster: Cluster
  let client: Client
  /** Readers block on the first node, and this connection writes through the second. */
  let writer: RedisConnection
  let observer: RedisConnection
  const connections: RedisConnection[] = []
  const open = async (node: number) => {
    connections.push(await RedisConnection.open(Number(cluster.nodes[node]!.address.split(':')[1])))
    return connections.at(-1)!
  }
  const call = (connection: RedisConnection, line: string) => connection.call(line.split(' '))
  const write = async (...lines: string[]) =>
    (await Promise.all(lines.map(line => call(writer, line)))).at(-1)
  /** Starts a blocking call and returns once it is blocked. */
  const block = async (line: string, database = 0) => {
    const connection = await open(0)
    await call(connection, `SELECT ${database}`)
    const id = await call(connection, 'CLIENT ID')
    const reply = call(connection, line)
    await until(`${line} waits`, async () =>
      new RegExp(`^id=${id} .*flags=b`, 'm').test(String(await call(observer, 'CLIENT LIST'))),
    )
    return { reply }
  }
  before(async () => {
    cluster = await startCluster({ nodes: 3, shardCount })
    client = await connect(cluster.addresses)
    observer = await open(0)
    writer = await open(1)
  })
  after(async () => {
    for (const connection of connections) connection.close()
    await client.close()
    await cluster.stop()
  })

  it('returns COUNT entries from every shard, or fails without delivering any', async () => {
    const keys = spread('counted')
    for (const key of keys) {
      await write(`XGROUP CREATE ${key} g 0 MKSTREAM`)
      for (let i = 1; i <= 3; i++) await write(`XADD ${key} ${i} f ${'x'.repeat(900_000)}`)
    }
    const streams = (id: string) => `STREAMS ${keys.join(' ')} ${keys.map(() => id).join(' ')}`
    const countsOf = async (line: string) =>
      ((await write(line)) as [string, unknown[]][]).map(([, entries]) => entries.length)
    assert.deepEqual(await countsOf(`XREAD COUNT 3 ${streams('0')}`), [3, 3, 3, 3])
    const tooMany = `XREADGROUP GROUP g c COUNT 3 ${streams('>')}`
    for (const lines of [[tooMany], ['MULTI', tooMany, 'EXEC']])
      assert.match(String(await write(...lines)), /^-ERR .*request fewer items/)
    assert.deepEqual(await countsOf(`XREADGROUP GROUP g c COUNT 2 ${streams('>')}`), [2, 2, 2, 2])
    assert.deepEqual(await countsOf(`XREADGROUP GROUP g c COUNT 2 ${streams('>')}`), [1, 1, 1, 1])
    await write(`DEL ${keys.join(' ')}`)
  })

  it('are read from several shards in the order of the call', async () => {
    const keys = spread('a').reverse()
    await write(...keys.flatMap(key => [`XGROUP CREATE ${key} g 0 MKSTREAM`, `XADD ${key} 1 f v`]))
    const found = keys.map(key => [key, [entry('1-0')]])
    assert.deepEqual(await write(`XREAD STREAMS ${keys.join(' ')} 0 1 0 0`), found.toSpliced(1, 1))
    const deliver = `XREADGROUP GROUP g c STREAMS ${keys.join(' ')} > > > >`
    assert.deepEqual([await write(deliver), await write(deliver)], [found, null])
  })

  it('deliver nothing if one of the keys in several shards lacks the group', async () => {
    const [first, second] = spread('n')
    await write(`XGROUP CREATE ${first} g 0 MKSTREAM`, `XADD ${first} 1 f v`)
    const read = `XREADGROUP GROUP g c STREAMS ${first} ${second} > >`
    assert.match(String(await write(read)), /^-NOGROUP/)
    assert.match(String(await write('MULTI', read, 'EXEC')), /^-NOGROUP/)
    assert.deepEqual(await write(`XPENDING ${first} g`), [0, null, null, null])
  })

  it('keep their groups when they are copied and renamed to other shards', async () => {
    const [first, second, third] = spread('m')
    await write(
      `XGROUP CREATE ${first} g 0 MKSTREAM`,
      `XADD ${first} 1 f v`,
      `XREADGROUP GROUP g c STREAMS ${first} >`,
    )
    const saved = await write(`XINFO STREAM ${first} FULL`)
    assert.equal(await write(`COPY ${first} ${second}`), 1)
    assert.equal(await write(`RENAME ${second} ${third}`), 'OK')
    assert.deepEqual(await write(`XINFO STREAM ${third} FULL`), saved)
    assert.deepEqual([await write(`XACK ${third} g 1`), await write(`XACK ${first} g 1`)], [1, 1])
  })

  it('wake each blocked XREAD once an entry passes its ID', async () => {
    const [first, second] = spread('b')
    await write(`XADD ${second} 1 f v`)
    const near = await block(`XREAD BLOCK 0 STREAMS ${first} ${second} $ $`)
    const far = await block(`XREAD BLOCK 0 STREAMS ${second} 3`)
    await write('MULTI', 'SET x 1', 'SET y 1', `XADD ${second} 2 f v`, `XADD ${second} 3 f v`, 'EXEC')
    assert.deepEqual(await near.reply, [[second, [entry('2-0'), entry('3-0')]]])
    await write(`XADD ${second} 4 f v`)
    assert.deepEqual(await far.reply, [[second, [entry('4-0')]]])
    assert.equal(await write(`XREAD BLOCK 10 STREAMS ${second} $`), null)
    assert.deepEqual(await write(`XREAD BLOCK 0 STREAMS ${second} +`), [[second, [entry('4-0')]]])
    const last = await block(`XREAD BLOCK 0 STREAMS ${first} +`)
    await write(`XADD ${first} 1 f v`)
    assert.deepEqual(await last.reply, [[first, [entry('1-0')]]])
    assert.deepEqual(await write('MULTI', `XREAD BLOCK 0 STREAMS ${second} $`, 'EXEC'), [null])
  })

  it("serve a group's blocked consumers in order, and fail them if the group or key goes", async () => {
    await write('XGROUP CREATE c g $ MKSTREAM', 'XGROUP CREATE c h $')
    const consumers = []
    for (const name of 'abc')
      consumers.push(await block(`XREADGROUP GROUP g ${name} COUNT 1 BLOCK 0 STREAMS c >`))
    await write('XADD c 1 f v')
    assert.deepEqual(await consumers[0]!.reply, [['c', [entry('1-0')]]])
    await write('XADD c 2 f v')
    assert.deepEqual(await consumers[1]!.reply, [['c', [entry('2-0')]]])
    await write('XGROUP DESTROY c g', 'XGROUP SETID c h $')
    assert.match(String(await consumers[2]!.reply), /^-NOGROUP/)
    const last = await block('XREADGROUP GROUP h a BLOCK 0 STREAMS c >')
    await write('DEL c')
    assert.equal(await last.reply, '-UNBLOCKED the stream key no longer exists')
  })

  it('are read and written by scripts, which wake blocked readers', async () => {
    const { reply } = await block('XREAD BLOCK 0 STREAMS s $')
    const script = `
      local none = redis.call('XREAD', 'STREAMS', KEYS[1], '$')
      redis.call('XADD', KEYS[1], 'MAXLEN', '~', 10, '1', 'f', 'v')
      return { tostring(none), redis.call('XREAD', 'STREAMS', KEYS[1], 0) }`
    const found = [['s', [entry('1-0')]]]
    assert.deepEqual(await writer.call(['EVAL', script, '1', 's']), ['false', found])
    assert.deepEqual(await reply, found)
  })

  it('block in their own database', async () => {
    const { reply } = await block('XREAD BLOCK 0 STREAMS d $', 3)
    await write('XADD d 1 f v', 'SELECT 3', 'XADD d 2 f v', 'SELECT 0')
    assert.deepEqual(await reply, [['d', [entry('2-0')]]])
  })

  it('block over HTTP and in the client', async () => {
    await write('XGROUP CREATE e g $ MKSTREAM')
    const body = JSON.stringify({ command: 'XREAD BLOCK 0 STREAMS e 0' })
    const http = fetch(`http://${cluster.addresses[0]}/command`, {
      method: 'POST',
      body,
      headers: { 'content-type': 'application/json' },
    })
    const reads = [
      client.xread({ e: '0' }, { block: 0 }),
      client.xreadgroup('g', 'c', { e: '>' }, { block: '1m' }),
    ]
    await until('the consumer has tried', async () => (await client.xinfoConsumers('e', 'g')).length === 1)
    await write('XADD e 1 f v')
    for (const read of reads)
      assert.deepEqual(await read, [{ key: 'e', entries: [{ id: '1-0', fields: { f: 'v' } }] }])
    const { reply } = (await (await http).json()) as { reply: unknown }
    assert.deepEqual(reply, [{ key: 'e', value: [entry('1-0')] }])
  })

  it('are restored from a backup that earlier releases reject', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'roundhouse-stream-keys-'))
    const cli = async (...words: string[]) => {
      const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
      const openState = async (directory: string) => new LmdbStateStore({ directory, isTemporary: true })
      assert.equal(
        await runCli(words, shell, [backupSubcommand(openState), restoreSubcommand]),
        0,
        shell.stderr.text(),
      )
    }
    try {
      const adds = Array.from({ length: 1_500 }, (_, i) => `XADD f ${i + 1} f v`)
      await write(
        'MULTI',
        'XGROUP CREATE f g 0 MKSTREAM',
        ...adds,
        'XREADGROUP GROUP g c STREAMS f >',
        'XDEL f 7',
        'EXEC',
      )
      const saved = await write('XINFO STREAM f FULL COUNT 0')
      await cli('backup', join(directory, 'b'), '--format', 'jsonl', '--full-speed')
      assert.equal((await manifestIn(join(directory, 'b'))).format, 5)
      await write('DEL f')
      await cli('restore', join(directory, 'b'), '--prefix', 'f')
      assert.deepEqual(await write('XINFO STREAM f FULL COUNT 0'), saved)
    } finally {
      await rm(directory, { recursive: true })
    }
  })

  it('keep readers blocked while leaders change', {
    skip: process.env.TEST_REMOTE_SHARDS === '1',
  }, async () => {
    const keys = spread('g')
    await write(...keys.map(key => `XGROUP CREATE ${key} g $ MKSTREAM`))
    const readers = await Promise.all(keys.map(key => block(`XREADGROUP GROUP g c BLOCK 0 STREAMS ${key} >`)))
    await cluster.nodes[2]!.stop()
    await write(...keys.map(key => `XADD ${key} 1 f v`))
    for (const [i, { reply }] of readers.entries()) assert.deepEqual(await reply, [[keys[i], [entry('1-0')]]])
  })
})
