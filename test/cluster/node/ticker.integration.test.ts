import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Intervals } from '../../../src/base/lib/intervals.ts'
import { Ticker } from '../../../src/cluster/node/ticker.ts'
import { Delays } from '../../../src/cluster/shard/loop/delays.ts'
import { SimCluster } from '../../sim/sim-cluster.ts'
import { ManualClock } from '../../support/manual-clock.ts'

/** A ticker that has just ticked at 50 ms, and what it has passed to its host since. */
async function create(hasWork = false) {
  const clock = new ManualClock()
  const events: string[] = []
  const stall = { ms: 0 }
  const stalled = { ...clock, now: () => clock.now() + stall.ms, after: clock.after.bind(clock) }
  const host = {
    delays: new Delays(stalled),
    tick: (missed = 0) => void events.push(`${clock.now()}: tick${missed > 0 ? `, ${missed} missed` : ''}`),
    skipTicks: (count: number) => void events.push(`${clock.now()}: skip ${count}`),
  }
  const intervals = new Intervals(stalled)
  const options = { clock: stalled, tickMs: 50, intervals, restMsMax: 250 }
  const ticker = new Ticker({ ...options, host: () => host, hasWork: () => hasWork })
  ticker.start()
  await clock.pass(50)
  events.length = 0
  return { clock, ticker, events, stall }
}

describe('a ticker', () => {
  it('rests up to its limit, and reports each skipped tick once', async () => {
    const { clock, ticker, events } = await create()
    ticker.rest(10)
    await clock.pass(120)
    ticker.catchUp()
    await clock.pass(180)
    assert.deepEqual(events, ['170: skip 2', '300: skip 2', '300: tick', '350: tick'])
  })

  it('resumes with the tick that is next', async () => {
    const { clock, ticker, events } = await create()
    ticker.rest(4)
    await clock.pass(70)
    ticker.resume()
    await clock.pass(80)
    assert.deepEqual(events, ['120: skip 1', '150: tick', '200: tick'])
  })

  it('does not rest while the node has work', async () => {
    const { clock, ticker, events } = await create(true)
    ticker.rest(4)
    await clock.pass(50)
    assert.deepEqual(events, ['100: tick'])
  })

  it('drops the ticks of a stall beyond the rest', async () => {
    const { clock, ticker, events, stall } = await create()
    ticker.rest(4)
    stall.ms = 1_000
    await clock.pass(250)
    assert.deepEqual(events, ['300: skip 4', '300: tick, 20 missed'])
  })
})

describe('an idle cluster', () => {
  it('ticks once per heartbeat, and still campaigns exactly at the election timeout', async () => {
    const cluster = new SimCluster(1, { shardCount: 4, replicationFactor: 3 })
    assert.ok(await cluster.boot(3))
    const { world, network, machines } = cluster
    await world.run(world.nowMs + 5_000)
    const leader = machines.find(({ node }) => node!.host.group(0)!.isLeader)!
    const { host } = machines.find(machine => machine !== leader)!.node!
    const { turns } = host.counters
    await world.run(world.nowMs + 2_000)
    // Each second has four heartbeats of this node, and four of each peer.
    assert.ok(host.counters.turns - turns <= 2 * 12 + 3, `${host.counters.turns - turns} turns`)

    const { raft } = host.group(0)!.raft
    let heardMs = 0
    const step = raft.step.bind(raft)
    raft.step = message => {
      if (message.kind === 'MsgHeartbeat') heardMs = world.nowMs
      return step(message)
    }
    await world.run(world.nowMs + 1_000, () => heardMs > 0)
    for (const { node } of machines) node!.host.group(0)!.raft.raft.setElectionTimeout(39)
    raft.setElectionTimeout(23)
    network.isolate(leader.address)
    assert.ok(await world.run(world.nowMs + 3_000, () => raft.role !== 'follower'))
    assert.equal(Math.ceil((world.nowMs - heardMs) / 50), 23)
    assert.ok(await world.run(heardMs + 2_300, () => !leader.node!.host.group(0)!.isLeader))
  })
})
