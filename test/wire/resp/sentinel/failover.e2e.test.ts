/** Real Sentinel clients while their node is killed, restarted, cut off and frozen. */

import { after, before, describe, it, type TestContext } from 'node:test'
import { shardOfDatabase } from '../../../../src/base/api/databases.ts'
import { shardingOf } from '../../../../src/base/api/slot.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { type Member, Members } from '../../../chaos/members.ts'
import { fastFlags } from '../../../support/cluster-harness.ts'
import { assertTimely } from '../../../support/elapsed.ts'
import { Applications, hasRedisPy } from './applications.ts'

const shardCount = 4
const pauseMsMax = 5_000
const settleMsMax = 60_000

describe('Sentinel clients with the addresses of three nodes', {
  skip: !hasRedisPy && 'python3-redis is not installed',
}, () => {
  let members: Members
  before(async () => {
    members = new Members({
      nodes: 3,
      shardCount,
      flags: fastFlags,
      random: new Prng(1),
      report: () => {},
    })
    await members.start()
  })
  after(() => members.close())

  /** Starts the applications. Their master is also their first sentinel, which is the worst case. */
  async function start(t: TestContext, hasTimeouts = false): Promise<[Applications, Member, Member[]]> {
    await members.settled(settleMsMax)
    const { shards } = await members.client.status(members.pick())
    const { leader } = shards[shardOfDatabase(1, shardingOf({ shardCount }))]!
    const master = members.all.find(({ id }) => id === leader)!
    const others = members.all.filter(member => member !== master)
    const applications = new Applications(
      [master, ...others].map(({ process }) => process.port),
      hasTimeouts,
    )
    t.after(() => applications.close())
    await applications.pausesMs()
    return [applications, master, others]
  }

  /** Returns the longest pause of any application from the start of the fault. */
  async function pauseMs(t: TestContext, applications: Applications, fault: () => unknown): Promise<number> {
    const sinceMs = performance.now()
    await fault()
    const pausesMs = await applications.pausesMs(sinceMs)
    t.diagnostic(`longest pauses in ms: ${JSON.stringify(pausesMs)}`)
    return Math.max(...Object.values(pausesMs))
  }

  it('continue within 5 s after kill -9 of their node and through a rolling restart, and lose nothing', async t => {
    const [applications, master] = await start(t)
    const afterKillMs = await pauseMs(t, applications, () => members.down(master, 'kill'))
    members.up(master)
    await members.settled(settleMsMax)
    const inRestartMs = await pauseMs(t, applications, async () => {
      for (const member of members.all) {
        await members.down(member, 'stop')
        members.up(member)
        await members.settled(settleMsMax)
      }
    })
    await applications.assertNothingLost()
    assertTimely(afterKillMs < pauseMsMax, `a pause of ${afterKillMs} ms after the kill`)
    assertTimely(inRestartMs < pauseMsMax, `a pause of ${inRestartMs} ms in the rolling restart`)
  })

  it('leave a node that is cut off', async t => {
    const [applications, master, others] = await start(t)
    const pairs = others.flatMap(({ id }) => [[master.id, id] as const, [id, master.id] as const])
    try {
      await pauseMs(t, applications, () => members.network.change(pairs, { isSilent: true }))
      await applications.assertNothingLost()
    } finally {
      members.network.heal(pairs)
    }
  })

  it('leave a node that is frozen, given the documented timeouts', async t => {
    const [applications, master] = await start(t, true)
    try {
      await pauseMs(t, applications, () => members.freeze(master))
      await applications.assertNothingLost()
    } finally {
      members.thaw(master)
    }
  })
})
