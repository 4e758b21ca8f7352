import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { turnLimits } from '../../../../src/base/lib/turn-budget.ts'
import { Tracking, trackingLimits } from '../../../../src/cluster/node/tracking/tracking.ts'
import { allKeysLimits } from '../../../../src/cluster/node/watch/all-keys-watch.ts'
import type { OpenWatch, WatchResult } from '../../../../src/cluster/node/watch/ports.ts'
import type { Change } from '../../../../src/core/keyspace/watch/changes.ts'
import { ManualClock } from '../../../support/manual-clock.ts'
import { WorkClock } from '../../../support/work-clock.ts'

/** One tracker on a shard whose leader, reachability and feed the test controls. */
async function setUp(bytesMax?: number) {
  const clock = new ManualClock()
  const shard = { leader: 5, delivered: 5, isReachable: true, hasGap: false, watches: 0 }
  const open = async (): Promise<OpenWatch> => {
    if (!shard.isReachable) throw new RoundhouseError('NOT_READY', { why: 'no leader' })
    const start = shard.leader
    shard.watches++
    return {
      get cursor() {
        return new Map([[0, Math.max(start, shard.delivered)]])
      },
      async next(_, waitMs) {
        await new Promise<void>(resolve => void clock.after(waitMs, resolve))
        if (!shard.hasGap) return { kind: 'idle' }
        shard.hasGap = false
        throw new RoundhouseError('COMPACTED', { shard: 0, after: 1, start: 2, cursor: '' })
      },
      close: () => void shard.watches--,
    }
  }
  const tracking = new Tracking({ watches: { open }, clock, bytesMax })
  const events: string[] = []
  const tracker = tracking.open({
    changed() {},
    evicted(keys) {
      events.push(`evicted ${keys.join(' ')}`)
      for (const key of keys) tracker.untrack(key)
    },
    lost: () => void events.push('lost'),
  })
  await tracker.ready
  /** Returns the events of this period. */
  const pass = (ms: number) => clock.pass(ms).then(() => events.splice(0))
  return { clock, shard, tracking, tracker, pass }
}

const { checkMs, itemBytes } = trackingLimits
const { retryMs } = allKeysLimits

describe('the tracking of cached keys', () => {
  it('is silent while the watch keeps up, and leaves nothing running after the last tracker', async () => {
    const { clock, shard, tracking, tracker, pass } = await setUp()
    tracker.track('a')
    shard.leader = shard.delivered = 9
    assert.deepEqual(await pass(3 * checkMs), [])
    tracker.close()
    await pass(2 * checkMs)
    assert.deepEqual([shard.watches, clock.pending, tracking.stats().tracking_items], [0, 0, 0])
  })

  it('invalidates everything while the watch lags or a leader is unreachable', async () => {
    const { shard, pass } = await setUp()
    shard.leader = 9
    assert.deepEqual(await pass(2 * checkMs), ['lost'])
    shard.delivered = 9
    assert.deepEqual(await pass(2 * checkMs), [])
    shard.isReachable = false
    assert.deepEqual(await pass(2 * checkMs), ['lost', 'lost'])
  })

  it('invalidates everything at a gap, and again once the new watch is open', async () => {
    const { shard, pass } = await setUp()
    Object.assign(shard, { hasGap: true, isReachable: false })
    assert.ok((await pass(retryMs)).includes('lost'))
    shard.isReachable = true
    assert.deepEqual(await pass(retryMs), ['lost'])
    assert.deepEqual(await pass(3 * checkMs), [])
  })

  it('keeps a key that is tracked again while the dropped ones are removed', async () => {
    const { tracking, tracker, pass } = await setUp()
    for (let i = 0; i < 1_000; i++) tracker.track(`${i}`)
    tracker.untrackAll()
    tracker.track('999')
    await pass(1)
    assert.deepEqual(tracking.stats(), { tracking_keys: 1, tracking_items: 1, tracking_prefixes: 0 })
  })

  it('reports a large write, and then a flush, to many clients in short turns', async () => {
    const clock = new WorkClock()
    let next = deferred<WatchResult>()
    const open = async (): Promise<OpenWatch> => ({
      cursor: new Map(),
      next() {
        next = deferred()
        return next.promise
      },
      close() {},
    })
    const tracking = new Tracking({ watches: { open }, clock })
    const clients = Array.from({ length: 1_000 }, () => {
      const client = { changes: 0, losses: 0 }
      const tracker = tracking.open({
        changed(changes) {
          for (const { number } of changes) assert.equal(number, client.changes++)
          clock.work(0.02 + 0.001 * changes.length)
        },
        evicted() {},
        lost() {
          client.losses++
          clock.work(0.05)
        },
      })
      tracker.trackPrefix('')
      return client
    })
    const longestTurnMs = async () => {
      const startMs = clock.now()
      const turns = await clock.runTurns()
      return Math.max(clock.now() - startMs - turns.reduce((sum, ms) => sum + ms, 0), ...turns)
    }
    await clock.runTurns()
    const changes = Array.from(
      { length: 300 },
      (_, number) => ({ index: 1, number, key: `${number}` }) as Change,
    )
    next.resolve({ kind: 'changes', shard: 0, changes, position: 1 })
    assert.ok((await longestTurnMs()) < 1.2 * turnLimits.ms)
    next.reject(new RoundhouseError('COMPACTED', { shard: 0, after: 1, start: 2, cursor: '' }))
    assert.ok((await longestTurnMs()) < 1.2 * turnLimits.ms)
    assert.ok(clients.every(({ changes, losses }) => changes === 300 && losses > 0))
  })

  it('evicts the oldest keys when its table is full', async () => {
    const { tracking, tracker, pass } = await setUp(8 * (itemBytes + 1))
    for (const key of 'abcdefghi') tracker.track(key)
    assert.deepEqual(await pass(0), ['evicted a b'])
    assert.equal(tracking.stats().tracking_keys, 7)
  })
})
