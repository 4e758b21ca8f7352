import assert from 'node:assert/strict'
import { it } from 'node:test'
import { CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { CallError } from '../../../src/client/core/call-error.ts'
import type { Engine } from '../../../src/client/core/engine.ts'
import { GroupMember } from '../../../src/client/groups/member.ts'

it('a member that may not describe its group ends at once if it reads every partition, and otherwise after 30 s', async t => {
  let nowMs = 100_000
  t.mock.method(performance, 'now', () => nowMs)
  const commands: string[] = []
  const execute = async ({ command }: { command: string }) => {
    commands.push(command)
    if (command !== 'GROUP.DESCRIBE') return { response: CommandResponse.create() }
    throw new CallError({ code: 'DENIED', outcome: 'refused', message: 'NOPERM' })
  }
  const options = {
    group: 'g',
    assign: 'sticky',
    streams: [{ id: 1, count: 2 }],
    timeoutMs: 1_000,
    signal: null,
  } as const
  const member = new GroupMember({ execute } as unknown as Engine, options)
  await member.join()
  assert.equal(await member.isRestRead(() => true), true)
  nowMs += 30_000
  assert.equal(await member.isRestRead((_, partition) => partition === 0), false)
  nowMs += 1
  assert.equal(await member.isRestRead((_, partition) => partition === 0), true)
  assert.deepEqual(commands, ['GROUP.JOIN', 'GROUP.DESCRIBE'])
})
