import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardJson } from '../../../../src/base/api/json/status.ts'
import { statusText } from '../../../../src/tools/cli/cluster/status-view.ts'
import { colorsFor } from '../../../../src/tools/cli/core/colors.ts'
import { statusOf } from '../fake-cluster.ts'

describe('locked keys in the status', () => {
  const colors = colorsFor({ isTerminal: false }, {})
  const plain = statusOf({ n1: '', n2: '', n3: '' })
  const locked = { ...plain.shards[0]!, lockedKeys: 3, lockPrimaryShard: 1 }

  it('are shown in the verdict, in the table of shards and in JSON', () => {
    const text = statusText(colors, { ...plain, shards: [locked, plain.shards[1]!] }, true)
    assert.match(text, /3 keys in 1 shard have been locked/)
    assert.match(text, /LOCKED KEYS\n.* 3 \(primary shard 1\)/)
    const { locked_keys, lock_primary_shard } = shardJson(locked)
    assert.deepEqual([locked_keys, lock_primary_shard], [3, 1])
  })

  it('are not mentioned if there are none', () => {
    assert.doesNotMatch(statusText(colors, plain, true), /locked/i)
  })
})
