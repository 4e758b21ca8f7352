/** Keys and records for the tests of snapshots, and the check that a node has all of them. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { Prng } from '../../src/base/lib/prng.ts'
import { connect } from '../../src/client/entry.ts'
import type { Cluster } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'

const valueBytes = 32 * 1024
const keyCount = 384
const keysInFlight = 32
const recordCount = 64

const range = (count: number) => Array.from({ length: count }, (_, i) => i)
const valueAt = (i: number) => Buffer.alloc(valueBytes, new Prng(i).bytes(61))

export const keyBytes = keyCount * valueBytes
export const dataBytes = keyBytes + recordCount * valueBytes

type Client = Awaited<ReturnType<typeof connect>>

async function withClient(node: NodeProcess, work: (client: Client) => Promise<unknown>): Promise<void> {
  const client = await connect(node.address)
  await work(client.with({ timeout: 60_000 })).finally(() => client.close())
}

export function writeKeys(node: NodeProcess): Promise<void> {
  return withClient(node, async client => {
    for (let from = 0; from < keyCount; from += keysInFlight)
      await Promise.all(range(keysInFlight).map(i => client.set(`key${from + i}`, valueAt(from + i))))
  })
}

export async function loadShards(cluster: Cluster): Promise<void> {
  await withClient(cluster.node(1), async client => {
    await client.streams.create('log', { partitions: 1 })
    for (const i of range(recordCount)) await client.produce('log', valueAt(i))
  })
  await writeKeys(cluster.node(1))
}

/** Removes the sender, so that only the receiver's replicas can respond, and reads everything. */
export async function checkShards(sender: NodeProcess, receiver: NodeProcess): Promise<void> {
  const leave = ['leave', sender.id, '--allow-under-replicated', '--node', receiver.address]
  await promisify(execFile)(process.execPath, [programPath(), ...leave])
  await sender.ended
  await withClient(receiver, async ({ buffers }) => {
    for (const i of range(keyCount)) assert.ok((await buffers.get(`key${i}`))?.equals(valueAt(i)), `key${i}`)
    let count = 0
    for await (const { value } of buffers.consume('log')) assert.ok(value?.equals(valueAt(count++)))
    assert.equal(count, recordCount)
  })
}
