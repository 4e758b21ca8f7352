import assert from 'node:assert/strict'
import { it } from 'node:test'
import { shardingOf } from '../../../src/base/api/slot.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Plan, Reply } from '../../../src/core/commands/command.ts'
import { keys } from '../../../src/core/commands/keys/match-keys.ts'

/** The number of shards that KEYS queries in each step, if each of 32 has `bytes` of matching keys. */
function widthsOf(bytes: number): number[] {
  const reply = { kind: 'list', items: [{ key: new Uint8Array(bytes) }] } as const
  const widths: number[] = []
  let step: Plan | Reply = keys.plan!([fromUtf8('*')], shardingOf({ shardCount: 32 }), new Prng(1))
  while ('request' in step && widths.length < 4) {
    widths.push(step.request.length)
    step = step.next(step.request.map(() => reply))
  }
  return widths
}

it('KEYS queries few shards at a time if their replies are large', () => {
  assert.deepEqual(widthsOf(10), [1, 4, 16, 11])
  assert.deepEqual(widthsOf(4 * 2 ** 20), [1, 2, 2, 2])
})
