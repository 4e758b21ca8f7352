import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { type CallReceiver, type OrderHost, plainCall } from '../../../src/cluster/node/ports.ts'
import { publishInOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { TotalOrder } from '../../../src/cluster/node/total-order/total-order.ts'
import { done } from '../../../src/core/commands/shared/replies.ts'
import { commands } from '../../../src/core/commands/table.ts'

describe('a total order that is abandoned', () => {
  it('publishes the messages behind the calls that have run, and none behind a dropped call', async () => {
    const running: CallReceiver[] = []
    const host = {
      commands,
      shardCount: () => 8,
      level: () => supportedLevel,
      submit: (_, receiver) => void running.push(receiver),
      count: () => {},
      gate: { isSwitching: false, whenOpen: () => {} },
    } satisfies Partial<OrderHost> as unknown as OrderHost
    const order = new TotalOrder({ takeSequence: () => null, isBackedUp: () => false })
    const effects: string[] = []
    const setAndPublish = (key: string) => {
      order.add(host, plainCall('SET', [key, '1'].map(fromUtf8), 1_000, null), {
        receive: outcome => effects.push(`${outcome instanceof Error ? 'dropped' : 'set'} ${key}`),
      })
      return publishInOrder({ order }, async () => effects.push(`published ${key}`))
    }
    const first = setAndPublish('a')
    await setImmediate()
    const second = setAndPublish('b')
    order.abandon()
    running[0]!.receive({ reply: done, revision: 1, lagMs: 0 })
    await Promise.allSettled([first, second])
    assert.deepEqual(effects, ['set a', 'published a', 'dropped b'])
  })
})
