import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer, connect as dial, type Socket } from 'node:net'
import { it, type TestContext } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { Kafka, logLevel } from 'kafkajs'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { randomCall } from '../../../core/commands/redis/random-calls.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { isFull, scale } from '../../../support/scale.ts'
import { Importer } from '../follow/importer.ts'
import { contentsOf } from '../redis/contents.ts'
import { deadlineMs, exported, start } from './pair.ts'

const databases = [0, 1, 15]

/** Forwards connections, so that a test can cut them. */
async function relayOf(t: TestContext, to: () => string) {
  const sockets = new Set<Socket>()
  const server = createServer(inner => {
    const outer = dial(portOfAddress(to()), '127.0.0.1')
    for (const [one, other] of [
      [inner, outer],
      [outer, inner],
    ] as const) {
      sockets.add(one.setNoDelay())
      one
        .on('error', () => {})
        .on('close', () => sockets.delete(one) && other.destroy())
        .pipe(other)
    }
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const cut = () => {
    for (const socket of sockets) socket.destroy()
  }
  t.after(() => {
    server.close()
    cut()
  })
  return { address: `127.0.0.1:${(server.address() as AddressInfo).port}`, cut }
}

/** On a busy machine, the import does not keep up with `randomChanges`. */
const hasCopiedAll = /^(lagging|following)/m

/** Changes keys of every type, in and across shards, and geo objects, streams and groups, until it is stopped. */
function randomChanges(t: TestContext, clients: readonly Client[]) {
  const random = new Prng(7)
  const client = clients[0]!
  const pick = <Item>(...items: Item[]) => items[random.below(items.length)]!
  const command = () => {
    const words = randomCall(random, name => !/^B[LRZ]/.test(name))
    const isSpanning = random.below(10) === 0
    const tag = () => `{${random.below(scale(12, 200))}}`
    const own = tag()
    // Nothing may expire during the final comparison.
    const [name, ...args] = words.map(word =>
      word
        .replace('{k}', isSpanning ? tag() : own)
        .replace(/^100$/, '9000')
        .replace(/^[129]00000$/, '9000000'),
    )
    return pick(...clients).run(name!, ...args)
  }
  const other = async () => {
    const [stream, namespace, id] = [
      pick('a', 'b', 'c'),
      pick('fleet', 'ships', 'bikes'),
      `${random.below(20)}`,
    ]
    const position = [random.below(20) / 10, random.below(20) / 10]
    const group = pick('g', 'h')
    const offset = async () => {
      const { id, parts } = await client.streams.describe(stream)
      return [id, 0, pick<string | number>(parts[0]!.end!, parts[0]!.start!, 'NONE')]
    }
    const frequent = [
      () => client.run('GEO.SAVE', namespace, id, ...position, ...pick([], ['EX', 9_000])),
      () => client.run('GEO.DELETE', namespace, id),
      () => client.produce(stream, { key: id, value: `${random.below(1e9)}` }),
      () => client.produce('prices', { key: id, value: pick('1', '2', '') }),
      () => client.streams.create(stream, { partitions: 2, ifMissing: true }),
      async () => client.run('GROUP.RESET', group, ...(await offset())),
    ]
    const rare = [
      () => client.run('GEO.DROP', namespace),
      () => client.run('GROUP.DELETE', group),
      () => client.streams.delete(stream),
      () => client.streams.change(stream, { partitions: pick(3, 4), force: true }),
      () =>
        client.streams.change(stream, {
          retentionMs: pick('1d', null),
          compression: pick('gzip', 'producer'),
        }),
      async () => client.streams.truncate(stream, { partition: 0, before: Number((await offset())[2]) || 0 }),
    ]
    await pick<() => Promise<unknown>>(...(random.below(8) === 0 ? rare : frequent))()
  }
  let [rounds, isStopped] = [0, false]
  const running = (async () => {
    for (; !isStopped; rounds++, await pause(20))
      await Promise.allSettled(Array.from({ length: 30 }, async (_, i) => (i < 22 ? command() : other())))
  })()
  const stop = async () => {
    isStopped = true
    await running
  }
  t.after(stop)
  const more = async () => {
    const until = rounds + scale(15, 100)
    await eventually('more changes', deadlineMs, () => rounds >= until)
  }
  return { stop, more }
}

/** Reads `count` records as a member of a Kafka group, which commits after each. */
async function consume(address: string, count: number): Promise<string[]> {
  const kafka = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING })
  const consumer = kafka.consumer({ groupId: 'billing', maxWaitTimeInMs: 100 })
  const values: string[] = []
  await consumer.connect()
  try {
    await consumer.subscribe({ topic: 'orders', fromBeginning: true })
    let committed = 0
    await consumer.run({
      autoCommit: false,
      eachMessage: async ({ topic, partition, message: { offset, value } }) => {
        if (values.length === count) return
        values.push(String(value))
        await consumer.commitOffsets([
          { topic, partition, offset: `${Number(offset) + 1}`, metadata: 'note' },
        ])
        committed++
      },
    })
    await eventually('the records', deadlineMs, () => committed === count)
  } finally {
    await consumer.disconnect()
  }
  return values
}

it('a cluster in use moves from 8 to 64 shards through cut connections, kill -9 and a restart of a node', async t => {
  const relay = await relayOf(t, () => from.addresses[0]!)
  const settings = isFull ? {} : { advertise_client_addr: relay.address }
  const from = await startCluster({ nodes: scale(1, 4), shardCount: 8, settings })
  const to = await startCluster({ nodes: 1, shardCount: 64 })
  const [old, next] = [from.addresses[0]!, to.addresses[0]!]
  const clients = await Promise.all(
    databases.map(database => connect({ addresses: [old], database, timeout: '30s' })),
  )
  const source = clients[0]!
  const importers: Importer[] = []
  const changes = randomChanges(t, clients)
  t.after(async () => {
    await Promise.all([changes.stop(), ...importers.map(each => each.kill())])
    await Promise.all(clients.map(client => client.close()))
    await Promise.all([from.stop(), to.stop()])
  })
  const url = `roundhouse://${relay.address}`
  const spawn = () => {
    importers.push(new Importer([process.execPath, programPath()], next, url, '--follow'))
    return importers.at(-1)!
  }
  for (let first = 0; first < scale(1_000, 30_000); first += 1_000)
    await Promise.all(Array.from({ length: 1_000 }, (_, i) => source.set(`old:${first + i}`, `${i}`)))
  await source.streams.create('prices', { compactAfterMs: 1_000, ifMissing: true })
  await source.streams.create('orders')
  for (let i = 0; i < 6; i++) await source.produce('orders', `order ${i}`)
  await source.run('GEO.FENCE.CREATE', 'fleet', 'depot', 'depot-events', 'BOX', 0, 0, 1, 1)

  const interrupted = spawn()
  await interrupted.prints(/^(copying|lagging|following)/m)
  await interrupted.kill()
  await source.del('old:1')
  for (let round = 0; round < scale(1, 3); round++) {
    const importer = spawn()
    await importer.prints(hasCopiedAll)
    relay.cut()
    await changes.more()
    await importer.kill()
    await source.del(`old:2${round}`)
  }
  const importer = spawn()
  await importer.prints(hasCopiedAll)
  assert.deepEqual(await consume(old, 4), ['order 0', 'order 1', 'order 2', 'order 3'])
  await from.nodes[0]!.stop()
  await from.nodes[0]!.start()
  await changes.more()
  await changes.stop()
  // The copies of the streams that the source has deleted stay, until the flag deletes them.
  const drained = await start(t, { ROUNDHOUSE_NODE: next }, 'import', url, '--finish').ended
  const failed =
    /^not imported: stream ([abc]): .*(no longer has it|has recreated it|before they were copied)/gm
  const kept = Array.from(drained.err.matchAll(failed), ([, name]) => name!)
  assert.equal(drained.exit, kept.length > 0 ? 1 : 0, drained.err)
  // The flag spares those whose last appends a killed import has not recorded, because a client may have made them.
  const target = await connect(next)
  clients.push(target)
  for (const [, name] of drained.err.matchAll(/\b([abc])\/\d+ has records that are not known to be copies/g))
    await target.streams.delete(name!)
  const flags = ['--overwrite', '--vanished', 'delete']
  const resumed = await start(t, { ROUNDHOUSE_NODE: next }, 'import', url, ...flags).ended
  assert.equal(resumed.exit, 0, resumed.err)

  const { exit, out, err } = await start(t, { ROUNDHOUSE_NODE: next }, 'import', url, '--compare').ended
  // The comparison reports it if it has to wait for a leader.
  assert.match(`${exit} ${out}${err}`, /^0 compared [\d,]+ keys: no differences\n(retrying: .*\n)*$/)
  const definition = (line: string) => !/"stream":"depot-events","partitions"/.test(line)
  const [theirs, ours] = [await exported(t, old, 'prices'), await exported(t, next, 'prices')]
  assert.ok(
    ['"place"', '"fence":"depot"', '"group":"billing"'].every(text =>
      theirs.some(line => line.includes(text)),
    ),
  )
  assert.deepEqual(ours.filter(definition), theirs.filter(definition))
  const connections = await Promise.all(
    [old, next].map(address => RedisConnection.open(portOfAddress(address))),
  )
  const contents = await Promise.all(connections.map(each => contentsOf(each).finally(() => each.close())))
  assert.deepEqual(contents[1], contents[0])
  assert.deepEqual(await consume(next, 2), ['order 4', 'order 5'])
})
