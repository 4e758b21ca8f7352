import assert from 'node:assert/strict'
import { it } from 'node:test'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { turnLimits } from '../../../../src/base/lib/turn-budget.ts'
import type { Settled } from '../../../../src/cluster/shard/writes/proposal.ts'
import type { Command } from '../../../../src/core/commands/command.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { op, script } from '../leader.ts'
import { SingleHost } from '../single-host.ts'

/** A host whose SET, GET and scripts take `callMs`. */
async function slowHost(shards: number, callMs: number) {
  const host = new SingleHost()
  host.level = supportedLevel
  const msByTurn = new Map<number, number>()
  let workedMs = 0
  const slow = (name: string): [string, Command] => {
    const command = commands.get(name)!
    const run: Command['run'] = (...args) => {
      const { turns } = host.host.counters
      workedMs += callMs
      msByTurn.set(turns, (msByTurn.get(turns) ?? 0) + callMs)
      return command.run(...args)
    }
    return [name, { ...command, run }]
  }
  host.table = new Map([...commands, slow('SET'), slow('GET'), slow('SCRIPT.RUN'), slow('KEYS')])
  const { clock } = host.start()
  const now = clock.now.bind(clock)
  Object.assign(clock, { now: () => now() + workedMs, idleMs: now })
  for (let shard = 1; shard <= shards; shard++) await host.found(shard, shard)
  return { host, clock, msByTurn }
}

it('scripts, entries and reads of all shards share one budget per turn', async () => {
  const [shards, callMs] = [8, 2]
  const { host, msByTurn } = await slowHost(shards, callMs)
  const outcomes: Settled[] = []
  const request = {
    deadline: Number.POSITIVE_INFINITY,
    settle: (outcome: Settled) => void outcomes.push(outcome),
  }
  for (const replica of host.host.all()) {
    // A long value gives each write an entry of its own.
    const operation = replica.id % 2 === 0 ? script('return 1') : op('SET', 'k', 'v'.repeat(2_100))
    for (let i = 0; i < 10; i++) {
      replica.enqueueWrite({ operations: [operation], session: null, level: host.level, ...request })
      replica.enqueueRead({ command: host.table.get('GET')!, args: op('', 'k').args, ...request })
    }
    host.host.touch(replica)
  }
  assert.ok(await host.run(10_000, () => outcomes.length === shards * 20))
  assert.ok(outcomes.every(({ ok }) => ok))
  // The last increment of each kind may end after its time.
  assert.ok(Math.max(...msByTurn.values()) <= turnLimits.ms + 3 * callMs, `${[...msByTurn.values()]}`)
})

it('a small read waits for the part of a large call in its own shard, and not for the other parts', async () => {
  const [shards, callMs] = [32, 12]
  const { host, clock } = await slowHost(shards, callMs)
  const read = (shard: number, name: string) => {
    const [replica, startMs] = [host.host.replica(shard)!, clock.now()]
    const { promise, resolve } = deferred<number>()
    const settle = () => resolve(clock.now() - startMs)
    replica.enqueueRead({
      command: host.table.get(name)!,
      args: op('', 'k').args,
      deadline: Number.POSITIVE_INFINITY,
      settle,
    })
    host.host.touch(replica)
    return promise
  }
  const parts = Array.from({ length: shards }, (_, i) => read(i + 1, 'GET'))
  await host.waitFor(parts[0]!)
  for (const shard of [16, 12, 20]) assert.ok((await host.waitFor(read(shard, 'EXISTS'))) <= 5 * callMs)
  await host.waitFor(Promise.all(parts))
})

it('small calls do not queue up beside a scan whose pages each take a whole turn', async () => {
  const [shards, callMs] = [16, 12]
  const { host, clock } = await slowHost(shards, callMs)
  const read = (shard: number, name: string, settle: () => void) => {
    const replica = host.host.replica(shard)!
    const deadline = Number.POSITIVE_INFINITY
    replica.enqueueRead({ command: host.table.get(name)!, args: op('', 'k').args, deadline, settle })
    host.host.touch(replica)
  }
  // The last shard has yet to commit its first entry.
  await host.run(100)
  const waitsMs: number[] = []
  let pages = 0
  const nextPage = () => {
    if (++pages > 30) return
    read(1 + (pages % 2), 'KEYS', nextPage)
    const startMs = clock.now()
    for (let i = 0; i < 3; i++)
      read(3 + ((3 * pages + i) % (shards - 2)), 'EXISTS', () => waitsMs.push(clock.now() - startMs))
  }
  nextPage()
  assert.ok(await host.run(10_000, () => waitsMs.length === 90))
  assert.ok(Math.max(...waitsMs) < callMs, `${waitsMs}`)
})

it('a shard in the backlog is served although new small calls use up every turn', async () => {
  const { host } = await slowHost(4, 12)
  const read = (shard: number, settle: () => void) => {
    const replica = host.host.replica(shard)!
    const deadline = Number.POSITIVE_INFINITY
    replica.enqueueRead({ command: host.table.get('GET')!, args: op('', 'k').args, deadline, settle })
    host.host.touch(replica)
  }
  await host.run(100)
  let calls = 0
  const next = () => {
    if (++calls < 50) read(1 + (calls % 2), next)
  }
  next()
  const servedAfter: number[] = []
  for (let i = 0; i < 8; i++) read(3, () => servedAfter.push(calls))
  assert.ok(await host.run(10_000, () => servedAfter.length === 8))
  assert.ok(servedAfter.at(-1)! < 25, `${servedAfter}`)
})
