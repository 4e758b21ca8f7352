import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { resolve } from 'node:path'
import { it } from 'node:test'
import { startCluster } from '../../src/testing.ts'
import { modulePath } from '../support/program.ts'

const entry = modulePath(resolve(import.meta.dirname, '../../src/client/entry.ts'))

/** Nothing but its client keeps this program alive. */
const program = (address: string, body: string) => `
const client = await (await import('${entry}')).connect('${address}')
${body}`

it('a program that never closes its client exits once it waits for nothing', { timeout: 50_000 }, async t => {
  const cluster = await startCluster({ nodes: 1, shardCount: 1, settings: { replication_factor: '1' } })
  t.after(() => cluster.stop())
  const start = (body: string) => {
    const args = ['--import', 'tsx', '--input-type=module', '-e', program(cluster.addresses[0]!, body)]
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
    t.after(() => child.kill())
    return { printed: once(child.stdout, 'data'), ended: once(child, 'exit') }
  }

  const quiet = start(`await client.streams.create('orders', { partitions: 1 })`)
  // The stream of a command stays open beside the call that follows the cluster, until the node stops.
  const active = start(`await client.get('key'); setTimeout(() => console.log('alive'), 200).unref()`)
  assert.deepEqual(await quiet.ended, [0, null])
  await active.printed
  await cluster.nodes[0]!.stop()
  assert.deepEqual(await active.ended, [0, null])
})
