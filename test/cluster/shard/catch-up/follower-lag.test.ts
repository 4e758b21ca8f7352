import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  FollowerLag,
  type Observation,
  reviewMs,
} from '../../../../src/cluster/shard/catch-up/follower-lag.ts'

/** A leader that applies 100 entries per review. */
class Bench {
  leaderIndex = 1_000
  readonly follower = new FollowerLag(this.leaderIndex, 700, false)

  review(seen: Partial<Observation> & { readonly behindBy?: number }, count = 1): string {
    for (let i = 0; i < count; i++) {
      const match = seen.match ?? this.leaderIndex + 100 - (seen.behindBy ?? 0)
      this.leaderIndex += 100
      this.follower.age()
      this.follower.observe(
        { isResponsive: true, match, appliedIndex: match, transfer: null, ...seen },
        this.leaderIndex,
      )
    }
    return this.follower.sync
  }
}

describe('a follower', () => {
  it('is unconfirmed under a new leader until its position is known, and behind if that takes over 3 s', () => {
    const bench = new Bench()
    assert.equal(bench.review({ match: 0 }, 3_000 / reviewMs), 'unconfirmed')
    assert.equal(bench.review({ match: 0 }), 'behind')
    assert.equal(bench.follower.neededAfter, 700)
    assert.equal(new Bench().review({}), 'in_sync')
  })

  it('stays in sync while it trails steady writes by less than 3 s', () => {
    const bench = new Bench()
    bench.review({})
    for (let i = 0; i < 50; i++) assert.equal(bench.review({ behindBy: 500 }), 'in_sync')
  })

  it('falls behind if it trails by more, and must come within 2 s to be in sync again', () => {
    const bench = new Bench()
    bench.review({})
    assert.equal(bench.review({ behindBy: 900 }, 20), 'behind')
    assert.equal(bench.review({ behindBy: 600 }, 20), 'behind')
    assert.equal(bench.review({ behindBy: 300 }, 10), 'in_sync')
  })

  it('is behind if it has stored everything but not applied it', () => {
    const bench = new Bench()
    bench.review({})
    assert.equal(bench.review({ appliedIndex: 1_100 }, 10), 'behind')
    assert.deepEqual([bench.follower.neededAfter, bench.follower.lacksAfter], [bench.leaderIndex, 1_100])
  })

  it('is behind if it does not respond, even with a complete log, and protects nothing then', () => {
    const bench = new Bench()
    bench.review({})
    assert.equal(bench.review({ isResponsive: false }, 7), 'behind')
    assert.deepEqual([bench.follower.state, bench.follower.isCatchingUp], ['absent', false])
    assert.equal(bench.follower.isExpected, false)
  })

  it('is behind as soon as it needs a snapshot', () => {
    const bench = new Bench()
    assert.equal(bench.review({ match: 0, transfer: { index: 900, bytesLeft: 5, isActive: true } }), 'behind')
    const { state, isCatchingUp, neededAfter } = bench.follower
    assert.deepEqual([state, isCatchingUp, neededAfter], ['snapshot', true, 900])
  })

  it('must keep up with the log after a snapshot, even one that took less than 2 s', () => {
    const bench = new Bench()
    bench.review({ match: 0, transfer: { index: 1_000, bytesLeft: 5, isActive: true } })
    assert.equal(bench.review({ match: 1_000 }), 'behind')
    assert.equal(bench.review({ match: 1_200 }), 'in_sync')
  })

  it('counts as catching up through a short absence, but not after 30 s without progress', () => {
    const bench = new Bench()
    bench.review({ behindBy: 900 }, 10)
    bench.review({ isResponsive: false, match: 1_100 }, 20)
    assert.equal(bench.follower.isCatchingUp, true)
    bench.review({ match: 1_100 }, 62)
    assert.deepEqual([bench.follower.state, bench.follower.isCatchingUp], ['waiting', false])
  })

  it('is expected through a pause of 6 s while it responds, without slowing the writers', () => {
    const bench = new Bench()
    bench.review({})
    assert.equal(bench.review({ match: 1_100 }, 6_000 / reviewMs), 'behind')
    assert.deepEqual([bench.follower.isExpected, bench.follower.isCatchingUp], [true, false])
    bench.review({ match: 1_100 })
    assert.equal(bench.follower.isExpected, false)
  })

  it('is expected for 6 s by a new leader that does not know its position, if it responds', () => {
    const bench = new Bench()
    assert.equal(bench.review({ match: 0 }, 6_000 / reviewMs + 1), 'behind')
    assert.equal(bench.follower.isExpected, true)
    bench.review({ match: 0 })
    assert.equal(bench.follower.isExpected, false)
  })

  it('has a time remaining only while it gains on the writers', () => {
    const secondsLeft = (gainedBytes: number) => {
      const bench = new Bench()
      bench.review({ behindBy: 900 }, 10)
      bench.follower.measure(0, 10_000 + gainedBytes, 0)
      bench.follower.measure(1_000, 10_000, 3_000)
      return [bench.follower.bytesPerSecond, bench.follower.secondsLeft]
    }
    assert.deepEqual(secondsLeft(2_000), [5_000, 5])
    assert.deepEqual(secondsLeft(-1_000), [2_000, null])
  })
})
