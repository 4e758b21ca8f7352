import assert from 'node:assert/strict'
import { it } from 'node:test'
import { longReads } from '../../../src/client/core/long-reads.ts'
import { commands } from '../../../src/core/commands/table.ts'

it('the client knows every read that a node may run in a thread', () => {
  const long = [...commands.values()].filter(
    ({ access, isInternal, mayBeLarge, keys }) =>
      access === 'read' && isInternal !== true && (mayBeLarge === true || keys === 'script'),
  )
  assert.deepEqual([...longReads].sort(), long.map(({ name }) => name).sort())
})
