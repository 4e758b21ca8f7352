import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { rmSync } from 'node:fs'
import { describe, it } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { Load, textOf } from '../support/cluster-load.ts'
import { programPath } from '../support/cluster-program.ts'

const soon = () => Date.now() + 20_000
const timeoutMs = 90_000
const accounts = Array.from({ length: 24 }, (_, i) => `account:${i}`)

/** Runs a subcommand and returns its exit code and output. */
async function cli(...args: readonly string[]): Promise<{ code: number | null; text: string }> {
  const child = spawn(process.execPath, [programPath(), ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
  let text = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk: Buffer) => {
      text += chunk.toString()
    })
  const code = await new Promise<number | null>(resolve => child.once('close', resolve))
  return { code, text }
}

describe('a three-node cluster', () => {
  const shared = Cluster.shared({ shardCount: 4, flags: ['--heartbeat-interval', '200ms'] })

  it(
    'rebuilds a node with a lost directory under the same name with replace, and loses no acknowledged write',
    shared(async cluster => {
      const load = new Load(cluster.client, {
        prefix: 'lost',
        keys: 400,
        writers: 6,
        readers: 6,
        pick: cluster.anyNode,
      })
      await load.fill()
      load.start()
      const [one, two] = [cluster.node(1), cluster.node(2)]
      const early = await cli('replace', two.id, two.id, '--node', one.address)
      assert.equal(early.code, 1, early.text)
      assert.match(early.text, /node2 cannot be replaced: it is not dead/)
      await two.kill()
      rmSync(two.dataDir, { recursive: true })
      await eventually('node2 is dead', timeoutMs, async () => {
        const { nodes } = await cluster.status(one)
        return nodes.some(node => node.nodeId === two.id && node.state === 'dead')
      })
      const replaced = cli('replace', two.id, two.id, '--node', one.address)
      two.flags = [...two.flags, '--seed', one.address]
      // The name stays taken until it is released, so the node reports that and exits.
      await eventually('node2 is let in again', timeoutMs, async () => {
        two.start()
        const isIn = async () => {
          const { nodes } = await cluster.status(one)
          return nodes.some(node => node.nodeId === two.id && node.state === 'alive')
        }
        return await eventually('it is in or gone', 30_000, async () => {
          const ended = await Promise.race([two.ended, Promise.resolve(null)])
          return ended === null ? await isIn() : 'gone'
        }).then(how => how === true)
      })
      const { code, text } = await replaced
      assert.equal(code, 0, text)
      assert.match(text, /balanced: nothing to move/)
      await cluster.settled(timeoutMs)
      await load.stop()
      await load.verify(cluster.nodes.map(node => node.address))
      assert.deepEqual(load.violations, [])
    }),
  )

  it(
    'replaces a lost machine with a differently named node that takes over its replicas, and loses no acknowledged write',
    shared(async cluster => {
      const { client } = cluster
      const session = client.session()
      const [one, two] = [cluster.node(1), cluster.node(2)]
      for (let i = 0; i < 50; i++)
        await session.write(cluster.anyNode, { command: 'SET', key: `k${i}`, args: [`v${i}`] }, soon())
      await two.kill()
      rmSync(two.dataDir, { recursive: true })
      const stateOf = async (id: string) => {
        const { nodes } = await cluster.status(one)
        return nodes.find(node => node.nodeId === id)?.state ?? null
      }
      await eventually('node2 is dead', timeoutMs, async () => {
        return (await stateOf(two.id)) === 'dead'
      })
      const unknown = await cli('replace', two.id, 'node9', '--timeout', '2s', '--node', one.address)
      assert.equal(unknown.code, 1, unknown.text)
      assert.match(unknown.text, /node9/)
      const four = await cluster.add()
      four.start()
      const { code, text } = await cli('replace', two.id, four.id, '--node', one.address)
      assert.equal(code, 0, text)
      const { shards, nodes } = await cluster.settled(timeoutMs)
      assert.deepEqual(nodes.map(node => node.nodeId).sort(), ['node1', 'node3', 'node4'])
      for (const { shardId, voters } of shards)
        assert.deepEqual([...voters].sort(), ['node1', 'node3', 'node4'], `shard ${shardId}`)
      for (let i = 0; i < 50; i++) {
        const found = await client.read(() => four.address, { command: 'GET', key: `k${i}` }, soon())
        assert.equal(textOf(found), `v${i}`)
      }
    }),
  )

  it(
    "continues on its last node with that node's data after recover --unsafe, and accepts new nodes",
    shared(async cluster => {
      const { client } = cluster
      const session = client.session()
      const one = cluster.node(1)
      for (let i = 0; i < 50; i++)
        await session.write(cluster.anyNode, { command: 'SET', key: `left${i}`, args: [`v${i}`] }, soon())
      await cluster.settled()
      const others = cluster.awake.filter(node => node !== one)
      // The nodes die with transactions across shards at all stages.
      const addresses = cluster.awake.map(node => node.address)
      const teller = await connect({ addresses })
      let transfers = 0
      const load = accounts.map(async (from, i) => {
        const to = accounts[(i + 1) % accounts.length]!
        for (; ; transfers++)
          await teller.atomic([
            ['DECR', from],
            ['INCR', to],
          ])
      })
      const ended = Promise.allSettled(load)
      await eventually('transfers succeed', timeoutMs, async () => transfers > accounts.length)
      await Promise.all(cluster.awake.map(node => node.kill()))
      await teller.destroy()
      await ended
      for (const node of others) rmSync(node.dataDir, { recursive: true })

      const usage = await cli('recover', '--data-dir', one.dataDir)
      assert.equal(usage.code, 2)
      assert.match(usage.text, /--unsafe/)
      assert.match(usage.text, /--lost/)
      const outsider = await cli('recover', '--unsafe', '--data-dir', one.dataDir, '--lost', 'node9', '--yes')
      assert.equal(outsider.code, 2)
      assert.match(outsider.text, /node9 is not known here; expected: node3, node4/)
      const done = await cli(
        'recover',
        '--unsafe',
        '--data-dir',
        one.dataDir,
        '--lost',
        'node3,node4',
        '--yes',
      )
      assert.equal(done.code, 0, done.text)
      assert.match(done.text, /becomes the only voter; lost: node3, node4/)

      one.start()
      for (let i = 0; i < 50; i++) {
        const found = await client.read(() => one.address, { command: 'GET', key: `left${i}` }, soon())
        assert.equal(textOf(found), `v${i}`)
      }
      await session.write(() => one.address, { command: 'SET', key: 'after', args: ['all'] }, soon())
      // A transfer may have lost its entry in one shard, but no lock remains, and new transactions work.
      const survivor = await connect({ addresses: one.address, timeout: 20_000 })
      try {
        await survivor.mset(Object.fromEntries(accounts.map(account => [account, 7])))
        for (const account of accounts) assert.equal(await survivor.incr(account), 8)
      } finally {
        await survivor.destroy()
      }
      for (const node of others) {
        await eventually(`${node.id} is given up`, timeoutMs, async () => {
          await client.replace(one.address, node.id, node.id)
          return true
        })
        node.flags = [...node.flags, '--seed', one.address]
        node.start()
      }
      await cluster.settled(timeoutMs)
      const found = await client.read(() => cluster.node(3).address, { command: 'GET', key: 'after' }, soon())
      assert.equal(textOf(found), 'all')
    }),
  )
})
