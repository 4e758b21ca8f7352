import '../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { describe, it, type TestContext } from 'node:test'
import { supportedLevel } from '../../src/base/feature-levels.ts'
import { CommandRequest } from '../../src/base/gen/clusterpb/cluster.ts'
import { ClusterIdentity, sightingsMin } from '../../src/client/core/cluster-identity.ts'
import { engineDefaults } from '../../src/client/core/engine-options.ts'
import { NodeLink } from '../../src/client/core/node-link.ts'
import { securityOf } from '../../src/client/core/tls.ts'
import { sourceOf } from '../../src/tools/cli/backup/backup-source.ts'
import { Nodes } from '../../src/tools/cli/core/connection.ts'
import { eventually } from '../support/cluster-harness.ts'
import { done, FakeNode, FakeNodes } from './fake-nodes.ts'

const waitMsMax = 30_000
const { signal } = new AbortController()

async function start(t: TestContext, count: number, facts: FakeNodes['facts'] = {}) {
  const [own, other] = [await FakeNodes.start(count), new FakeNodes()]
  for (const node of own.nodes) node.onExecute = async () => done
  other.facts = { clusterId: 'other', epoch: 1_000, ...facts }
  t.after(() => Promise.all([own.close(), other.close()]))
  /** Starts a node of the other cluster, at the address of `old` if there is one. */
  const add = async (old?: FakeNode) => {
    await old?.close()
    const node = new FakeNode(`x${other.nodes.length}`, other)
    node.address = old?.address ?? ''
    node.onExecute = async () => done
    other.nodes.push(node)
    await node.listen()
    return node
  }
  const open = async (seeds: readonly FakeNode[]) => {
    const client = await own.connect({ addresses: seeds.map(({ address }) => address), timeout: waitMsMax })
    t.after(() => client.destroy())
    return client
  }
  return { own, other, add, open }
}

describe('a client', { timeout: 6 * waitMsMax }, () => {
  it('ignores a seed of another cluster, even while its own is down and the other awaits a restore', async t => {
    const { own, add, open } = await start(t, 1, { isRestoring: true })
    const foreign = await add()
    const client = await open([own.nodes[0]!, foreign])
    await own.close()
    await assert.rejects(client.with({ timeout: 1_000 }).set('k', 1))
    await own.nodes[0]!.listen()
    assert.deepEqual([await client.set('k', 2), foreign.commands], [true, []])
  })

  it('stays when another cluster gets the address of its only seed, also through a later outage', async t => {
    const { own, add, open } = await start(t, 2)
    const client = await open([own.nodes[0]!])
    const { mock } = t.mock.method(ClusterIdentity.prototype, 'note')
    const foreign = await add(own.nodes[0])
    await eventually('the client has seen both clusters', waitMsMax, async () => {
      await client.set('k', 1)
      return mock.calls.some(({ result }, i, all) => result && all[i - 1]?.result === false)
    })
    await own.close()
    await assert.rejects(client.with({ timeout: 1_000 }).set('k', 2))
    assert.deepEqual(foreign.commands, [])
  })

  it('stays when its only address, such as a balancer or a name, leads to another cluster at times', async t => {
    const { own, other, add, open } = await start(t, 1)
    const nodes = [own.nodes[0]!, await add()]
    const ports = nodes.map(({ address }) => Number(address.split(':')[1]))
    const sockets: Socket[] = []
    let strays = 0
    const balancer = createServer(socket => {
      const target = connect(ports[strays-- > 0 ? 1 : 0]!, '127.0.0.1')
      sockets.push(
        socket.on('error', () => {}),
        target.on('error', () => {}),
      )
      socket.pipe(target).pipe(socket)
    }).listen(0, '127.0.0.1')
    t.after(() => void balancer.close())
    await once(balancer, 'listening')
    for (const node of nodes) node.address = `127.0.0.1:${(balancer.address() as AddressInfo).port}`
    const client = await open(own.nodes)
    // The second time would be long enough for a replacement, but the client has seen both clusters by then.
    for (const count of [2, sightingsMin + 1]) {
      strays = count
      for (const socket of sockets.splice(0)) socket.destroy()
      assert.deepEqual([await client.set('k', 1), other.nodes[0]!.commands], [true, []])
    }
  })

  for (const sign of ['awaits a restore', 'has all its seeds'])
    it(`follows a replacement of its lost cluster once that ${sign}`, async t => {
      const { own, other, add, open } = await start(t, 2, { epoch: 1 })
      const client = await open(own.nodes)
      await own.close()
      const first = await add(own.nodes[0])
      await assert.rejects(client.with({ timeout: 700 }).set('k', 1))
      assert.deepEqual(first.commands, [])
      const leader = await add(sign === 'has all its seeds' ? own.nodes[1] : undefined)
      other.leaders.fill(1)
      if (sign === 'awaits a restore') other.facts = { ...other.facts, isRestoring: true }
      await eventually(
        'it uses the new map',
        waitMsMax,
        async () => (await client.execute('SET', 'k', 2)).node === leader.address,
      )
    })

  it('names its cluster in each call, which other nodes reject', async t => {
    const { other, add } = await start(t, 0)
    const node = await add()
    const identity = new ClusterIdentity()
    identity.adopt('c1')
    const link = new NodeLink(
      node.address,
      { ...engineDefaults, security: securityOf(false), userAgent: 'test' },
      identity,
    )
    t.after(() => link.close())
    for (const [clusterId, code] of [
      ['', 'NOT_READY'],
      ['other', 'WRONG_CLUSTER'],
    ] as const) {
      other.facts = { clusterId }
      const attempt = await link.sendAlone(
        CommandRequest.fromPartial({ command: 'DEL', key: 'k' }),
        waitMsMax,
        signal,
      )
      assert.ok(!attempt.ok)
      const { failure } = attempt
      assert.deepEqual(
        [failure.code, failure.outcome, failure.retry, node.commands],
        [code, 'refused', 'later', []],
      )
    }
  })
})

describe('a tool that copies data', { timeout: 6 * waitMsMax }, () => {
  for (const [name, begin] of Object.entries({
    backup: sourceOf,
    import: (nodes: Nodes) => nodes.connected(),
  }))
    it(`avoids a reused address, and stops at a replacement: ${name}`, async t => {
      const { own, other, add } = await start(t, 2)
      own.facts = { level: supportedLevel }
      const nodes = new Nodes(
        own.nodes.map(({ address }) => address),
        waitMsMax,
        signal,
      )
      t.after(() => nodes.close())
      await begin(nodes)
      await add(own.nodes[0])
      await nodes.run('SET', ['k', '1'])
      assert.deepEqual(own.nodes[1]!.commands, ['SET k 1'])
      await Promise.all([own.close(), other.close()])
      other.facts = { clusterId: 'replacement' }
      for (const node of own.nodes) await add(node)
      await eventually('it reports the replacement', waitMsMax, () =>
        nodes.run('SET', ['k', '2']).then(
          () => true,
          ({ code }) => code === 'WRONG_CLUSTER',
        ),
      )
      assert.deepEqual(
        other.nodes.flatMap(node => node.commands),
        [],
      )
    })
})
