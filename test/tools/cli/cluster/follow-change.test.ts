import assert from 'node:assert/strict'
import { it } from 'node:test'
import { exitCodeAfter, followChange } from '../../../../src/tools/cli/cluster/follow-change.ts'
import type { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { fakeShell } from '../fake-cluster.ts'

it('a change that is queued during a pause succeeds, unlike any other unfinished one', async () => {
  const nodes = { admin: async () => ({ rebalance: { state: 'paused' } }) } as unknown as Nodes
  const shell = fakeShell({})
  const change = { label: 'move', unit: 'replica', progressOf: () => ({ done: 0, total: 1 }) }
  const unfinished = await followChange(nodes, { options: {}, positionals: [], problems: [] }, shell, change)
  assert.match(unfinished!, /is paused/)
  assert.deepEqual([exitCodeAfter(unfinished, shell), exitCodeAfter('replaced', shell)], [0, 75])
})
