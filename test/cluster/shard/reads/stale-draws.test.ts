import assert from 'node:assert/strict'
import { it } from 'node:test'
import { commands } from '../../../../src/core/commands/table.ts'
import { plain } from '../../../core/commands/shard.ts'
import { leader, op } from '../leader.ts'

it('a stale draw is served at once if it is short, and by a thread otherwise', async () => {
  const { host, replica, send, outcomeOf } = await leader(each =>
    Object.assign(each, { journalSegments: 64 }),
  )
  const members = Array.from({ length: 30_000 }, (_, i) => `m${i}`)
  for (let at = 0; at < members.length; at += 3_000)
    await outcomeOf(send([op('SADD', 'k', ...members.slice(at, at + 3_000))]))
  const command = commands.get('SRANDMEMBER')!
  const draw = (count: number) =>
    replica().drawStale({ command, args: op('', 'k', `${count}`).args, deadline: Number.POSITIVE_INFINITY })
  assert.ok(!(draw(5) instanceof Promise))
  const long = draw(members.length)
  assert.ok(long instanceof Promise)
  assert.deepEqual(
    (plain((await host.waitFor(long)).reply) as string[][]).map(([name]) => name).sort(),
    members.toSorted(),
  )
})
