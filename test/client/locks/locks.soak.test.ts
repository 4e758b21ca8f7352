import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { connect, type Lock } from '../../../src/client/entry.ts'
import { Cluster, eventually, fastFlags } from '../../support/cluster-harness.ts'
import { programArguments } from '../../support/program.ts'

const shardCount = 2
const timeoutMs = 60_000

describe('locks on real nodes', () => {
  const shared = Cluster.shared({ shardCount, flags: fastFlags })
  const addressesOf = (cluster: Cluster) => cluster.nodes.map(node => node.address).join(',')

  it(
    'pass from a paused holder to a waiter, and fence the holder when it resumes',
    shared(async cluster => {
      const program = programArguments(resolve(import.meta.dirname, 'holder-program.ts'))
      const holder = spawn(process.execPath, [...program, addressesOf(cluster), '{paused}'], {
        stdio: ['pipe', 'pipe', 'inherit'],
      })
      const client = await connect({ addresses: addressesOf(cluster), timeout: timeoutMs })
      try {
        const lines = createInterface({ input: holder.stdout })[Symbol.asyncIterator]()
        const token = Number((await lines.next()).value)
        holder.kill('SIGSTOP')
        holder.stdin.write('write\n')
        const lock = await client.lock('{paused}', { ttl: '1m' })
        assert.ok(lock.token > token)
        await client.atomic([lock.guard, ['SET', '{paused}owner', 'waiter']])
        holder.kill('SIGCONT')
        assert.deepEqual(JSON.parse((await lines.next()).value), {
          isHeld: false,
          reason: 'LOCK_LOST',
          write: 'CONDITION_NOT_MET',
        })
        assert.equal(await client.get('{paused}owner'), 'waiter')
        await client.atomic([lock.guard, ['DEL', '{paused}owner']])
      } finally {
        holder.kill('SIGKILL')
        await client.destroy()
      }
    }),
  )

  it(
    'have one holder at a time while the leader of their shard is killed',
    shared(async cluster => {
      const clients = await Promise.all(
        [1, 2, 3].map(() => connect({ addresses: addressesOf(cluster), timeout: timeoutMs })),
      )
      const [first] = clients
      const holders: Lock[] = []
      let isRunning = true
      let increments = 0
      const work = clients.map(async client => {
        while (isRunning) {
          const lock = await client.lock('{shared}', { ttl: 2_000 })
          const previous = holders.at(-1)
          assert.ok(previous === undefined || (!previous.isHeld && previous.token < lock.token))
          holders.push(lock)
          // Without mutual exclusion this read and write would lose increments.
          const next = Number(await client.get('{shared}count')) + 1
          await client.atomic([lock.guard, ['SET', '{shared}count', next]]).then(
            () => increments++,
            error => assert.equal(error.code, 'CONDITION_NOT_MET'),
          )
          await lock.release().catch(() => {})
        }
      })
      const working = Promise.all(work)
      const progress = (target = increments + 10) =>
        Promise.race([working, eventually('holders take turns', timeoutMs, () => increments >= target)])
      try {
        const persistent = await first!.lock('{shared}lasting', { ttl: '1m' })
        const shard = shardOfSlot(slotOf(Buffer.from('{shared}')), shardCount)
        for (let round = 0; round < 2; round++) {
          await progress()
          const { leader } = (await cluster.settled()).shards[shard]!
          const node = cluster.nodes.find(each => each.id === leader)!
          await node.kill()
          await progress()
          node.start()
        }
        isRunning = false
        await working
        assert.equal(Number(await first!.get('{shared}count')), increments)
        assert.ok(persistent.isHeld, 'a lease that is longer than the failover survives it')
        assert.equal(await first!.tryLock('{shared}lasting'), null)
      } finally {
        isRunning = false
        await Promise.all(clients.map(client => client.destroy()))
      }
    }),
  )
})
