import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { after, describe, it } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { Client, requestOf } from '../support/cluster-client.ts'
import { Cluster, eventually, fastFlags } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { scale } from '../support/scale.ts'
import { proxyNames, type RunningProxy, startProxy } from './proxies.ts'

const missing = proxyNames.find(name => spawnSync(name, ['-v']).status !== 0)
const skip = missing === undefined ? false : `${missing} is not installed`
const callsPerStep = scale(50, 500)
const callers = scale(4, 16)
const timeoutMs = 60_000

const balancerPortOf = ({ flags }: NodeProcess) => flags[flags.indexOf('--balancer-port') + 1]!

describe('the shipped configurations of nginx and HAProxy', { skip }, () => {
  const proxies: RunningProxy[] = []
  after(() => Promise.all(proxies.map(each => each.process.kill())))
  const shared = Cluster.shared({
    shardCount: scale(4, 16),
    flags: [...fastFlags, '--trusted-networks', '127.0.0.1'],
    portFlags: ['--balancer-port'],
  })
  const throughEach = (test: (proxy: RunningProxy) => Promise<unknown>) =>
    Promise.all(
      proxies.map(proxy =>
        test(proxy).catch((error: Error) =>
          assert.fail(`${proxy.name}: ${error.message}\n${proxy.process.output.slice(-2_000)}`),
        ),
      ),
    )

  it(
    'pass calls and their errors on',
    shared(async ({ client, directory, nodes }) => {
      const addresses = nodes.map(node => `127.0.0.1:${balancerPortOf(node)}`)
      for (const name of proxyNames) proxies.push(await startProxy(name, directory, addresses))
      await throughEach(async ({ address }) => {
        await eventually('it serves', 20_000, () =>
          client.run(address, { command: 'SET', key: 'text', args: ['a'] }),
        )
        await assert.rejects(client.run(address, { command: 'LPOP', key: 'text' }), { code: 'WRONG_TYPE' })
      })
    }),
  )

  it('pass HTTP and Redis on through HAProxy', async () => {
    const { address } = proxies.find(({ name }) => name === 'haproxy')!
    assert.equal(await (await fetch(`http://${address}/kv/text`)).text(), 'a')
    const socket = connect(Number(address.split(':')[1]), '127.0.0.1').end('GET text\r\n')
    assert.equal((await socket.toArray()).join(''), '$1\r\na\r\n')
  })

  it(
    'pass large requests and replies on, with their status',
    shared(async ({ client }) => {
      const value = Buffer.alloc(2_000_000, 'large')
      await throughEach(async ({ name: key, address }) => {
        await client.run(address, { command: 'SET', key, args: [value] }, timeoutMs)
        const get = async () => {
          const { response } = await client.run(address, { command: 'GET', key }, timeoutMs)
          assert.ok(response?.$case === 'value' && value.equals(response.value), 'the value differs')
        }
        for (let round = 0; round < scale(3, 60); round++) await Promise.all(Array.from({ length: 8 }, get))
      })
    }),
  )

  it(
    'keep a stream open beyond 1 MiB and while it is silent',
    shared(async ({ client }) => {
      await throughEach(async ({ name: key, address }) => {
        const stream = client.stream(address)
        const errors: string[] = []
        stream.on('data', ({ error }) => errors.push(error))
        const write = async () => {
          const request = requestOf({ command: 'SET', key, args: [Buffer.alloc(10_000)] })
          stream.write(request)
          await once(stream, 'data')
          // The full run outlasts the proxies' usual timeouts and the nodes' pings.
          await setTimeout(scale(300, 70_000))
          for (let i = 1; i < 300; i++) stream.write(request)
          stream.end()
        }
        await Promise.all([write(), once(stream, 'end')])
        assert.deepEqual(errors, new Array(300).fill(''))
      })
    }),
  )

  it(
    'lose and repeat no call in a rolling restart',
    shared(async (cluster, t) => {
      const { client } = cluster
      const responded = { nginx: 0, haproxy: 0 }
      let isOver = false
      const call = async ({ name, address }: RunningProxy, caller: number) => {
        for (let count = 1n; !isOver; count++) {
          const { response } = await client.run(
            address,
            { command: 'INCR', key: `${name}${caller}` },
            timeoutMs,
          )
          assert.equal(response?.value, count)
          responded[name]++
        }
      }
      const more = () => {
        const before = { ...responded }
        const isDone = () =>
          isOver || proxyNames.every(name => responded[name] >= before[name] + callsPerStep)
        return eventually('calls get responses', timeoutMs, isDone)
      }
      const restart = async () => {
        for (const node of cluster.nodes) {
          await more()
          assert.deepEqual(await node.stop(), { code: 0, signal: null })
          await more()
          node.start()
          await cluster.settled()
        }
        await more()
      }
      const end = () => {
        isOver = true
      }
      const calls = throughEach(proxy =>
        Promise.all(Array.from({ length: callers }, (_, i) => call(proxy, i))),
      )
      for (const result of await Promise.allSettled([calls.finally(end), restart().finally(end)]))
        if (result.status === 'rejected') throw result.reason
      t.diagnostic(`responses: ${JSON.stringify(responded)}`)
    }),
  )

  it(
    'move the connected clients of a frozen node through HAProxy',
    shared(async (cluster, t) => {
      const { address } = proxies.find(({ name }) => name === 'haproxy')!
      const frozen = cluster.node(3)
      const idOf = async (redis: Redis) => /run_id:\w+/.exec(await redis.info('server'))![0]
      const open = (at: string) => {
        const redis = new Redis(`redis://${at}`, { commandTimeout: 5_000 }).on('error', () => {})
        t.after(() => redis.disconnect())
        return redis
      }
      const frozenId = await idOf(open(frozen.address))
      const redis = await eventually('a client reaches the node', timeoutMs, async () => {
        const candidate = open(address)
        return (await idOf(candidate)) === frozenId && candidate
      })
      frozen.freeze()
      const startedMs = Date.now()
      await eventually('the client continues', timeoutMs, () => redis.set('after', 'freeze')).finally(() =>
        frozen.resume(),
      )
      t.diagnostic(`the client continued after ${Date.now() - startedMs} ms`)
      await cluster.settled()
    }),
  )

  it(
    'send no call to a node that is live but not ready',
    shared(async cluster => {
      const node = cluster.node(3)
      await node.stop()
      // It takes the stopped node's place behind the proxies, and cannot join through it.
      const starting = await cluster.add()
      starting.flags = ['--seed', node.address, '--balancer-port', balancerPortOf(node)]
      starting.start()
      await eventually('it has opened its data', timeoutMs, async () =>
        (await (await fetch(`http://${starting.address}/readyz`)).text()).includes('not joined'),
      )
      await throughEach(async ({ address }) => {
        for (let i = 0; i < 9; i++) {
          const client = new Client()
          await client.run(address, { command: 'GET', key: 'text' }).finally(() => client.close())
        }
      })
      await starting.kill()
    }),
  )

  it(
    'need a port that is free, or the node exits',
    shared(async cluster => {
      const node = cluster.node(3)
      node.flags = node.flags.with(node.flags.indexOf('--balancer-port') + 1, balancerPortOf(cluster.node(1)))
      assert.deepEqual(await node.start().ended, { code: 1, signal: null })
      assert.match(node.output, /PORT_IN_USE/)
    }),
  )
})
