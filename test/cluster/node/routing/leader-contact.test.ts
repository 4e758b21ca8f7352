import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { LeaderContact } from '../../../../src/cluster/node/routing/leader-contact.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { ManualClock, settle } from '../../../support/manual-clock.ts'

const shard = 3

/** A node with one shard. The test decides what its replica and the two other nodes report. */
class Bench {
  readonly clock = new ManualClock()
  replica: { halted: null; lagMs: number; appliedIndex: number } | undefined = {
    halted: null,
    lagMs: 0,
    appliedIndex: 1,
  }
  readonly others: Record<string, 'current' | 'stalled' | 'unreachable'> = {
    n2: 'unreachable',
    n3: 'unreachable',
  }
  queries = 0
  readonly contact = new LeaderContact({
    clock: this.clock,
    electionMs: 1_000,
    host: { group: () => this.replica as Replica | undefined },
    candidates: () => Object.keys(this.others),
    addressOf: node => node,
    peers: {
      request: async node => {
        this.queries++
        const state = this.others[node]
        if (state === 'unreachable') throw new Error('cut off')
        return JSON.stringify({ shards: state === 'current' ? [shard] : [] })
      },
    },
  })

  /** Checks the shard as a listener does. Returns the time until the first error, or null if there is none within `ms`. */
  async listen(ms: number, step = () => {}): Promise<number | null> {
    for (let passedMs = 0; passedMs < ms; passedMs += 100) {
      if (this.contact.check(shard) !== null) return passedMs
      step()
      await this.clock.pass(100)
      await settle()
    }
    return null
  }

  readonly hearNoLeader = () => {
    this.replica!.lagMs += 100
  }
}

describe('the contact with a shard’s leader', () => {
  it('costs no request while the local replica is current, or lags but applies entries', async () => {
    const bench = new Bench()
    assert.equal(await bench.listen(20_000), null)
    bench.replica!.lagMs = 60_000
    assert.equal(await bench.listen(20_000, () => void bench.replica!.appliedIndex++), null)
    assert.equal(bench.queries, 0)
  })

  it('outlasts an election with a split vote, and is lost soon after', async () => {
    const bench = new Bench()
    bench.others.n2 = 'stalled'
    assert.equal(await bench.listen(4_500, bench.hearNoLeader), null)
    bench.replica!.lagMs = 0
    assert.equal(await bench.listen(2_000), null)
    const lostMs = await bench.listen(6_000, bench.hearNoLeader)
    assert.ok(lostMs !== null && lostMs > 4_500, `${lostMs}`)
    assert.equal(bench.contact.check(shard)?.code, 'NO_LEADER')
    assert.deepEqual([bench.contact.isBypassed(shard), bench.contact.currentAmong([shard])], [false, []])
  })

  it('passes through another node while the local replica has stalled', async () => {
    const bench = new Bench()
    Object.assign(bench.others, { n2: 'stalled', n3: 'current' })
    assert.equal(await bench.listen(10_000, bench.hearNoLeader), null)
    const { contact } = bench
    assert.deepEqual(
      [contact.isBypassed(shard), contact.isAvoided(shard, 'n2'), contact.isAvoided(shard, 'n3')],
      [true, true, false],
    )
    bench.replica!.lagMs = 0
    await bench.listen(1_000)
    assert.equal(contact.isBypassed(shard), false)
  })

  it('lasts without a local replica for as long as another node is current', async () => {
    const bench = new Bench()
    bench.replica = undefined
    bench.others.n2 = 'current'
    assert.equal(await bench.listen(10_000), null)
    bench.others.n2 = 'stalled'
    assert.notEqual(await bench.listen(5_000), null)
  })

  it('is no longer observed once nothing listens', async () => {
    const bench = new Bench()
    bench.replica = undefined
    await bench.listen(1_000)
    await bench.clock.pass(15_000)
    const { queries } = bench
    await bench.clock.pass(15_000)
    assert.deepEqual([bench.queries, bench.contact.check(shard)], [queries, null])
  })
})
