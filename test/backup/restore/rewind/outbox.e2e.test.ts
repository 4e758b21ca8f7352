/** A rewind under kill -9 of its command and of a node, while clients keep writing orders together with their outbox records. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { verdictOf } from '../../../../src/base/api/health/verdict.ts'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { Cluster, eventually, fastFlags } from '../../../support/cluster-harness.ts'
import { temporaryDirectory } from '../../../support/cluster-node.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { moment } from '../../archive/cli.ts'

const waitMs = 90_000

/** Starts the CLI. `confirmed` resolves with the undo command once the rewind starts to change data. */
function roundhouse(cluster: Cluster, args: readonly string[]) {
  const env = {
    ...process.env,
    ROUNDHOUSE_NODE: cluster.awake.map(({ address }) => address).join(),
    TMPDIR: temporaryDirectory(),
  }
  const child = spawn(process.execPath, [programPath(), ...args], { env, stdio: ['ignore', 'pipe', 'pipe'] })
  let output = ''
  const ended = once(child, 'close').then(([status]) => ({ status, output }))
  const confirmed = new Promise<string[]>((resolve, reject) => {
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', data => {
        output += data
        const [, undo] = /to undo it: roundhouse (.*)\n/.exec(output) ?? []
        if (undo !== undefined) resolve(undo.split(' '))
      })
    void ended.then(() => reject(new Error(output)))
  })
  return { child, ended, confirmed }
}

async function succeeded({ ended }: ReturnType<typeof roundhouse>): Promise<void> {
  const { status, output } = await ended
  assert.equal(status, 0, output)
}

/** Returns the orders, once it has checked that the outbox has exactly those. */
async function ordersOf(client: Client): Promise<string[]> {
  const orders: string[] = []
  for await (const key of client.scan({ match: 'order:*', count: 1_000 })) orders.push(key)
  const records: string[] = []
  for await (const { value } of client.consume('outbox', { from: 'earliest', follow: false }))
    records.push(value!)
  assert.deepEqual(records.sort(), orders.sort())
  assert.equal(Number(await client.get('count')), orders.length)
  return orders
}

it('keeps an outbox and its orders equal', async () => {
  const directory = temporaryDirectory()
  const flags = [...fastFlags, '--backup-dir', directory, '--backup-continuous']
  await Cluster.with({ nodes: 3, shardCount: 8, flags }, async cluster => {
    const status = () => cluster.status(cluster.node(1))
    const client = await connect({ addresses: cluster.awake.map(({ address }) => address), timeout: waitMs })
    const writers = await Promise.all(
      cluster.awake.map(({ address }) => connect({ addresses: [address], timeout: 500 })),
    )
    const acknowledged: string[] = []
    const mixes: string[] = []
    let next = 0
    /** Every order compares three shards and the stream in one transaction. */
    const order = async (writer: Client) => {
      const key = `order:${next++}`
      const { replies } = await writer.atomic([
        ['INCR', 'count'],
        ['RPUSH', 'queue', key],
        { stream: 'outbox', records: [key] },
        ['SET', key, 'paid'],
      ])
      const [count, length, offset] = replies.map(Number)
      if (count !== length || count !== offset! + 1) mixes.push(`${key}: ${replies}`)
      acknowledged.push(key)
    }
    const underLoad = async (work: () => Promise<void>) => {
      let isRunning = true
      const loops = writers.map(async writer => {
        while (isRunning) await order(writer).catch(() => pause(10))
      })
      await work().finally(() => {
        isRunning = false
      })
      await Promise.all(loops)
      assert.deepEqual(mixes, [])
    }
    const moreOrders = (count: number, from = acknowledged.length) =>
      eventually('orders are written', waitMs, () => acknowledged.length >= from + count)
    try {
      await client.streams.create('outbox', { partitions: 1 })
      await eventually(
        'the archive has a backup',
        waitMs,
        async () => (await status()).archives[0]?.state === 'covered',
      )
      await underLoad(async () => void (await moreOrders(50)))
      const [good, time] = [await ordersOf(client), await moment()]
      const command = ['restore', directory, '--at', time, '--rewind']

      let undo: string[] = []
      let beforeRewind: string[] = []
      await underLoad(async () => {
        await moreOrders(50)
        const first = roundhouse(cluster, [...command, '--yes'])
        undo = await first.confirmed
        await pause(100)
        first.child.kill('SIGKILL')
        await first.ended
        const { actions } = await eventually('status reports the interruption', waitMs, async () =>
          verdictOf(await status()).findings.find(({ code }) => code === 'rewind_interrupted'),
        )
        assert.deepEqual(
          actions.slice(0, 2).map(each => each.command),
          [command, undo],
        )
        beforeRewind = [...acknowledged]

        const second = roundhouse(cluster, command)
        assert.deepEqual(await second.confirmed, undo)
        await cluster.node(2).kill()
        await succeeded(second)
        cluster.node(2).start()
        await moreOrders(20)
      })
      const rewound = await ordersOf(client)
      const expected = [...good, ...acknowledged.slice(beforeRewind.length)]
      assert.deepEqual(
        expected.filter(key => !rewound.includes(key)),
        [],
      )
      assert.deepEqual(
        beforeRewind.filter(key => rewound.includes(key) && !good.includes(key)),
        [],
      )

      await succeeded(roundhouse(cluster, [...undo, '--yes']))
      const undone = await ordersOf(client)
      assert.deepEqual(
        beforeRewind.filter(key => !undone.includes(key)),
        [],
      )
      assert.deepEqual(
        acknowledged.slice(beforeRewind.length).filter(key => undone.includes(key)),
        [],
      )
    } finally {
      await Promise.all([client, ...writers].map(each => each.close()))
    }
  })
})
