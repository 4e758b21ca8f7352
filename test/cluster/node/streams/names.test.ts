import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import type { NodeContext } from '../../../../src/cluster/node/routing/context.ts'
import { StreamNames } from '../../../../src/cluster/node/streams/names.ts'
import type { StreamRecord } from '../../../../src/core/metadata/metadata.ts'

/** A node without metadata, whose lookups end when the test says so. */
function setUp() {
  const lookups: PendingLookup[] = []
  const meta = (() =>
    new Promise<StreamRecord>((resolve, reject) => lookups.push({ resolve, reject }))) as NodeContext['meta']
  const names = new StreamNames({ metadata: () => null, meta }, () => assert.fail('no default stream'))
  /** The callers in the order in which they resume, each with the partitions or the error that it got. */
  const resumed: string[] = []
  return {
    lookups,
    resumed,
    find(caller: string, partition = 0): void {
      void Promise.resolve(names.find('orders', partition)).then(
        ({ partitions }) => resumed.push(`${caller} ${partitions}`),
        ({ code }: RoundhouseError) => resumed.push(`${caller} ${code}`),
      )
    },
    /** Ends the newest lookup. With 0 partitions, the stream does not exist. */
    async respond(partitions: number): Promise<void> {
      const { resolve, reject } = lookups.at(-1)!
      if (partitions === 0) reject(new RoundhouseError('NO_SUCH_STREAM', { stream: 'orders' }))
      else resolve({ name: 'orders', id: 1, partitions } as StreamRecord)
      await nextTurn()
    },
  }
}

interface PendingLookup {
  resolve(stream: StreamRecord): void
  reject(error: Error): void
}

describe('callers that arrive during the lookup of a stream', () => {
  it('share its result if it has their partitions', async () => {
    const { find, respond, resumed, lookups } = setUp()
    for (const [partition, caller] of ['a', 'b', 'c'].entries()) find(caller, partition)
    await respond(3)
    assert.deepEqual(resumed, ['a 3', 'b 3', 'c 3'])
    assert.equal(lookups.length, 1)
  })

  it('find a stream that was created after it had started', async () => {
    const { find, respond, resumed } = setUp()
    find('a')
    find('b')
    await respond(0)
    await respond(1)
    assert.deepEqual(resumed, ['a NO_SUCH_STREAM', 'b 1'])
  })

  it('find a partition that was added after it had started, and keep their order', async () => {
    const { find, respond, resumed } = setUp()
    find('a')
    find('b', 4)
    find('c')
    await respond(2)
    find('d')
    await respond(5)
    assert.deepEqual(resumed, ['a 2', 'b 5', 'c 5', 'd 5'])
  })

  it('wait for at most one more lookup, even if further callers keep arriving', async () => {
    const { find, respond, resumed } = setUp()
    find('a')
    for (const caller of ['b', 'c', 'd']) {
      find(caller)
      await respond(0)
    }
    assert.deepEqual(resumed, ['a NO_SUCH_STREAM', 'b NO_SUCH_STREAM', 'c NO_SUCH_STREAM'])
  })
})
