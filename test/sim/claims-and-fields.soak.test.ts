/**
 * Claiming and trimming stream entries, and the expiry of hash fields, while nodes crash. Each round uses new keys of its own,
 * so every reply is known exactly, and a write that is lost or applied twice changes a later one.
 */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { type Plain, plain } from '../core/commands/shard.ts'
import { Client, Session } from './client.ts'
import { SimCluster } from './sim-cluster.ts'

const fieldTtlMs = 300
const crashes = 4

/** A round cannot continue after a call without a result. */
class Abandoned extends Error {}

async function call(client: Client, access: 'read' | 'write', line: string): Promise<Plain> {
  const [command, ...args] = line.split(' ')
  const outcome = await client[access](command!, args)
  if (outcome.kind !== 'done') throw new Abandoned()
  return plain(outcome.reply)
}

const pause = ({ world }: SimCluster, ms: number) => new Promise<void>(resolve => world.at(ms, resolve))

async function streamRound(client: Client, key: string): Promise<void> {
  const write = (line: string) => call(client, 'write', line)
  await write(`XGROUP CREATE ${key} g 0 MKSTREAM`)
  for (const id of [1, 2, 3, 4]) await write(`XADD ${key} ${id} f v`)
  await write(`XREADGROUP GROUP g first STREAMS ${key} >`)
  await write(`XCLAIM ${key} g second 0 3 4`)
  assert.equal(await write(`XDEL ${key} 2`), 1)
  assert.equal(await write(`XTRIM ${key} MAXLEN 2`), 1)
  const [, , removed] = (await write(`XAUTOCLAIM ${key} g third 0 0`)) as Plain[]
  assert.deepEqual(removed, ['1-0', '2-0'])
  const pending = (await call(client, 'read', `XPENDING ${key} g - + 10`)) as Plain[][]
  assert.deepEqual(
    pending.map(([id, consumer, , deliveries]) => `${id} ${consumer} ${deliveries}`),
    ['3-0 third 3', '4-0 third 3'],
  )
}

async function fieldRound(client: Client, key: string, cluster: SimCluster): Promise<void> {
  const write = async (line: string) => String(await call(client, 'write', line))
  await write(`HSET ${key} brief 1 kept 2`)
  assert.equal(await write(`HEXPIRE ${key} 1000 NX FIELDS 2 brief kept`), '1,1')
  assert.equal(await write(`HPERSIST ${key} FIELDS 1 kept`), '1')
  assert.equal(await write(`HPEXPIRE ${key} ${fieldTtlMs} LT FIELDS 1 brief`), '1')
  await pause(cluster, 2 * fieldTtlMs)
  assert.equal(String(await call(client, 'read', `HPTTL ${key} FIELDS 2 brief kept`)), '-2,-1')
}

it('claims, trims and field expiries apply once while nodes crash', async () => {
  const cluster = new SimCluster(1, { isWatched: true, shardCount: 2 })
  const { world, machines } = cluster
  assert.ok(await cluster.boot(3))
  const counters = { writes: 0, reads: 0, acknowledged: 0, unknown: 0, rejected: 0 }
  const violations: string[] = []
  let isRunning = true
  const work = [streamRound, streamRound, fieldRound, fieldRound].map(async (round, i) => {
    const client = new Client(cluster, `c${i}`, { session: new Session(cluster, 3), counters, violations })
    let completed = 0
    for (let number = 0; isRunning; number++) {
      try {
        await round(client, `k${i}-${number}`, cluster)
        completed++
      } catch (error) {
        if (!(error instanceof Abandoned)) violations.push((error as Error).message)
      }
      await pause(cluster, 200)
    }
    if (completed < crashes) violations.push(`${round.name} completed only ${completed} times`)
  })
  for (let i = 0; i < crashes; i++) {
    await world.run(world.nowMs + 1_000)
    const victim = machines.find(({ node }) => node?.host.group(i % 2)?.isLeader) ?? machines[0]!
    victim.crash()
    await world.run(world.nowMs + 500)
    void victim.start({ seeds: machines.map(({ address }) => address) })
    assert.ok(await world.run(world.nowMs + 60_000, () => cluster.isSettled(3)))
  }
  isRunning = false
  let isQuiet = false
  void Promise.all(work).then(() => (isQuiet = true))
  assert.ok(await world.run(world.nowMs + 60_000, () => isQuiet))
  await world.run(world.nowMs + 3_000)
  cluster.compareReplicas()
  assert.deepEqual([...violations, ...cluster.violations, ...cluster.invariants!.violations], [])
})
