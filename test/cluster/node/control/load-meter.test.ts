import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { LoadMeter } from '../../../../src/cluster/node/control/load-meter.ts'
import { Work } from '../../../../src/cluster/shard/replica/work.ts'
import type { Reply } from '../../../../src/core/commands/command.ts'

/** A node with one replica, which does `work` in each second and leads in the first `ledSeconds`. */
function measured(
  work: Partial<Work>,
  ledSeconds: number,
  seconds = 15,
  forwards = 0,
  otherUs = 0,
): LoadMeter {
  let second = 0
  const replica = { group: 7, isLeader: true, work: new Work() }
  const meter = new LoadMeter({
    clock: { now: () => 1_000 * second },
    replicas: () => [replica],
    forwarded: () => forwards * second,
    otherUs: () => otherUs * second,
  })
  while (second < seconds) {
    replica.isLeader = second++ < ledSeconds
    Object.assign(replica.work, work)
    meter.sample()
  }
  return meter
}

const writing = { writes: 150, entries: 150, entryBytes: 15_000, rows: 150 }
const loadsOf = (meter: LoadMeter) => meter.report().shards[0]!.map(Math.round)

describe('the load meter', () => {
  it('charges a script to the leader only', () => {
    const [, leader, follower] = loadsOf(measured(writing, 15))
    const [, scriptLeader, scriptFollower] = loadsOf(measured({ ...writing, steps: 3e6 }, 15))
    assert.ok(scriptLeader! > leader! && leader! > follower!, `${scriptLeader}, ${leader}, ${follower}`)
    assert.equal(scriptFollower, follower)
  })

  it('charges a read for its keys and elements, however small they are', () => {
    const value = new Uint8Array(1)
    const costOf = (reply: Reply, argumentCount: number) => {
      const work = Object.assign(new Work(), { reads: 1 })
      work.noteReadReply(reply, argumentCount)
      return loadsOf(measured(work, 15))[1]!
    }
    const array = (length: number): Reply => ({
      kind: 'nested',
      value: { kind: 'array', items: Array.from({ length }, () => ({ kind: 'bulk', value })) },
    })
    const single = costOf(array(1), 1)
    for (const cost of [costOf(array(100), 100), costOf(array(1_000), 1)])
      assert.ok(cost > 10 * single, `${cost}, ${single}`)
  })

  it('includes script threads, but compares only the main thread with the limit of a shard', () => {
    const meter = measured({ readThreadUs: 600_000, jobThreadUs: 300_000 }, 15)
    assert.deepEqual(loadsOf(meter), [7, 900_000, 0])
    const { percent, shardPercent } = meter.summary()!
    assert.ok(percent >= 90 && shardPercent === 0, `${percent}, ${shardPercent}`)
  })

  it('counts deliveries and the long reads of a follower as fixed', () => {
    assert.equal(measured({}, 0, 15, 0, 5_000).report().fixed, 5_000)
    assert.equal(measured({ readVisitsUs: 1_000, readThreadUs: 2_000 }, 0).report().fixed, 3_000)
  })

  it('reports parts of a shard that add up across a change of leader', () => {
    const [first, second, whole] = [5, 10, 15].map(seconds => loadsOf(measured(writing, seconds))[1]!)
    assert.ok(Math.abs(first! + second! - whole!) <= 1, `${first} + ${second}, ${whole}`)
  })

  it('reports what stationary clients would cost a node that does not lead, whether it leads or not', () => {
    const leading = measured({ ...writing, stationaryWrites: 100, reads: 50, stationaryReads: 50 }, 15)
    const following = measured({ stationaryWrites: 100, reads: 50, stationaryReads: 50 }, 0, 15, 100)
    for (const { forwarding, fixed } of [leading.report(), following.report()])
      assert.deepEqual([forwarding![0]!.map(Math.round), Math.round(fixed)], [[7, 6_000], 900])
    assert.deepEqual(loadsOf(leading), loadsOf(measured(writing, 15)))
  })

  it('counts forwarding and the reads of a follower as fixed, but not its catching up', () => {
    assert.ok(measured({}, 0, 15, 100).report().fixed > 0, 'forwarding')
    assert.ok(measured({ reads: 100 }, 0).report().fixed > 0, 'reads')
    assert.deepEqual(measured({ entries: 1e5 }, 0).report(), { shards: [], fixed: 0, isComplete: true })
  })

  it('has no complete measurement just after a start, and nothing to gossip while idle', () => {
    assert.equal(measured(writing, 14, 14).report().isComplete, false)
    assert.equal(measured({}, 15).summary(), null)
    assert.equal(measured(writing, 15).summary()?.shard, 7)
  })
})
