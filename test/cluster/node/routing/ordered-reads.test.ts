import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { CallOrder } from '../../../../src/cluster/node/routing/call-order.ts'
import { applied, failureOf } from '../../../../src/cluster/node/routing/call-outcome.ts'
import { readInOrder } from '../../../../src/cluster/node/routing/ordered-reads.ts'

/** The reads of one stream. The test decides when each attempt is served. */
class Stream {
  readonly revisions = [1, 1]
  /** The attempts that wait to be served. */
  readonly pending: (() => void)[] = []
  readonly attempts: number[] = []
  /** For each read, the revisions that its last attempt saw, by shard. */
  readonly seen: Map<number, number>[] = []
  settled = 0
  private readonly order = new CallOrder()

  async read(shards: readonly number[], error: Error | null = null): Promise<void> {
    const position = this.attempts.push(0) - 1
    const turns = shards.map(shard => this.order.enter(shard, null, true))
    const attempt = async () => {
      for (const turn of turns) turn.startAttempt()
      this.attempts[position]!++
      await new Promise<void>(resolve => this.pending.push(resolve))
      this.seen[position] = new Map(shards.map(shard => [shard, this.revisions[shard]!]))
      return error === null ? applied(this.seen[position]) : failureOf(error)
    }
    for (const { previous } of turns) if (previous !== null) await previous
    const outcome = await readInOrder(turns, attempt, (seen, i) => seen.get(shards[i]!)!)
    assert.equal(outcome.status === 'applied' ? null : outcome.error, error)
    for (const turn of turns) turn.leave()
    this.settled++
  }

  async serve(at: number, count = 1): Promise<void> {
    for (const resolve of this.pending.splice(at, count)) resolve()
    await setImmediate()
  }
}

const wrongType = new RoundhouseError('WRONG_TYPE', { actual: 'list', wanted: 'string' })

describe('the concurrent reads of one stream', () => {
  it('run once if they are served in order', async () => {
    const stream = new Stream()
    for (const shards of [[0], [0, 1], [1], [0]]) void stream.read(shards)
    for (; stream.pending.length > 0; stream.revisions[0]!++) await stream.serve(0)
    assert.deepEqual([stream.settled, stream.attempts], [4, [1, 1, 1, 1]])
  })

  it('are repeated together if they have overtaken one', async () => {
    const stream = new Stream()
    for (let i = 0; i < 4; i++) void stream.read([0])
    await stream.serve(1, 3)
    stream.revisions[0]!++
    await stream.serve(0)
    assert.deepEqual([stream.settled, stream.pending.length], [1, 3])
  })

  it('never see a shard go back, in whatever order they are served', async () => {
    const random = new Prng(38)
    const reads = 12
    for (let round = 0; round < 100; round++) {
      const stream = new Stream()
      while (stream.settled < reads) {
        if (stream.attempts.length < reads && (stream.pending.length === 0 || random.next() < 0.6))
          void stream.read([[0], [1], [0, 1]][random.below(3)]!, random.next() < 0.2 ? wrongType : null)
        else {
          assert.ok(stream.pending.length > 0, 'a read waits forever')
          stream.revisions[random.below(2)]!++
          await stream.serve(random.below(stream.pending.length))
        }
      }
      assert.ok(Math.max(...stream.attempts) <= 3, `attempts: ${stream.attempts}`)
      for (const shard of [0, 1]) {
        const seen = stream.seen.flatMap(each => each.get(shard) ?? [])
        assert.deepEqual(
          seen,
          [...seen].sort((a, b) => a - b),
        )
      }
    }
  })
})
