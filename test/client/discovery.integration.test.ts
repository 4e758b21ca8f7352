import '../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { type Client, type ConnectOptions, connect } from '../../src/client/entry.ts'
import { startCluster } from '../../src/testing.ts'
import { eventually } from '../support/cluster-harness.ts'
import { errorOf, FakeNode, FakeNodes } from './fake-nodes.ts'

const waitMsMax = 30_000
const settings = { replication_factor: '1', raft_tick: '50ms', heartbeat_interval: '500ms' }

async function start(t: TestContext, options: ConnectOptions = {}) {
  const cluster = await startCluster({ nodes: 1, shardCount: 1, settings })
  const clients: Client[] = []
  t.after(async () => {
    await Promise.all(clients.map(client => client.destroy()))
    await cluster.stop()
  })
  const open = async (address = cluster.addresses[0]!) => {
    clients.push(await connect({ addresses: address, ...options }))
    return clients.at(-1)!
  }
  const first = await open()
  await first.streams.create('orders', { partitions: 1 })
  return { cluster, open, first }
}

const nextOf = async <Item>(items: AsyncIterable<Item>) =>
  (await items[Symbol.asyncIterator]().next()).value as Item

describe('a quiet client', () => {
  it('follows the cluster when its only node is replaced', async t => {
    const { cluster, open, first } = await start(t, { timeout: waitMsMax })
    const idle = await open()
    const watcher = (await open()).watch({ key: 'config' })
    let hasMoved = false
    const onReconnect = () => {
      hasMoved = true
    }
    const subscription = (await open()).subscribe('news', { onReconnect })
    const consumer = (await open()).consume('orders', { follow: true })
    await Promise.all([watcher.ready(), subscription.ready(), consumer.ready()])
    const received = Promise.all([
      nextOf(watcher).then(({ value }) => value),
      nextOf(subscription).then(({ message }) => message),
      nextOf(consumer).then(({ value }) => value),
      (await open()).blpop('jobs', { wait: 2 * waitMsMax }).then(popped => popped?.value),
    ])

    const successor = await cluster.add()
    await cluster.settled()
    await first.placement.leave('node1')
    await eventually('node1 has left', waitMsMax, () => !cluster.nodes[0]!.isRunning)

    const writer = await open(successor.address)
    await eventually('the subscription has moved', waitMsMax, () => hasMoved)
    await writer.set('config', 'new')
    await writer.publish('news', 'new')
    await writer.produce('orders', 'new')
    await writer.rpush('jobs', 'new')
    assert.deepEqual(await received, ['new', 'new', 'new', 'new'])
    assert.equal(await idle.get('config'), 'new')
  })

  it('learns of a node that joins while its own node keeps running', async t => {
    const fakes = await FakeNodes.start(1)
    const client = await fakes.connect()
    t.after(() => Promise.all([client.destroy(), fakes.close()]))
    const successor = new FakeNode('n1', fakes)
    await successor.listen()
    const status = t.mock.method(successor, 'status')
    fakes.nodes.push(successor)
    await eventually('the client calls the new node', waitMsMax, () => status.mock.callCount() > 0)
  })

  it('reports that it can reach no node, and works again when one returns', async t => {
    const { cluster, open, first } = await start(t, { timeout: 1_000, unreachableTimeout: 1_500 })
    const lock = await first.lock('report', { ttl: '1h' })
    const client = await open()
    const watcher = client.watch({ key: 'config' })
    const subscription = client.subscribe('news')
    const consumer = client.consume('orders', { follow: true })
    // The stream has one partition, so one of the members gets none.
    const members = [1, 2].map(() => client.consume('orders', { follow: true, group: 'g' }))
    await Promise.all([watcher, subscription, consumer, ...members].map(each => each.ready()))
    await first.produce('orders', 'first')
    const leaders = client.election('scheduler').observe()
    const drain = async (items: AsyncIterable<unknown>) => {
      for await (const _ of items);
    }
    const waits = [
      ...[watcher, subscription, consumer, ...members, leaders].map(drain),
      client.lock('report'),
      client.blpop('jobs', { wait: '1h' }),
    ].map(errorOf)
    await eventually('the consumer reads', waitMsMax, () => consumer.positions[0] === 1)

    await cluster.nodes[0]!.stop()
    const errors = await Promise.all(waits)
    for (const { code, message } of errors) assert.equal(code, 'UNREACHABLE', message)
    assert.match(errors[0]!.message, new RegExp(`none of ${cluster.addresses[0]} has responded for \\d+ s`))

    await cluster.nodes[0]!.start()
    await eventually('a watch starts', waitMsMax, async () => {
      const again = client.watch({ key: 'config' })
      await again.ready().finally(() => again.close())
      return true
    })
    await lock.release()
  })
})
