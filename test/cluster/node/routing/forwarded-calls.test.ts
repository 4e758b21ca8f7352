import assert from 'node:assert/strict'
import { it } from 'node:test'
import { plainCall } from '../../../../src/cluster/node/ports.ts'
import { ForwardedCalls } from '../../../../src/cluster/node/routing/forwarded-calls.ts'
import type { LocatedCall } from '../../../../src/cluster/node/routing/located-call.ts'
import { Delays } from '../../../../src/cluster/shard/loop/delays.ts'
import type { Command } from '../../../../src/core/commands/command.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { finish } from '../../../../src/core/commands/transactions/commands.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

type Arguments = ConstructorParameters<typeof ForwardedCalls>

/** How long a repeatable call waits for a silent node, whose shard gets another leader 50 ms after the call was sent. */
async function waitedMs(command: Command): Promise<number> {
  const clock = new ManualClock()
  const startMs = clock.now()
  const options = {
    clock,
    host: { delays: new Delays(clock) },
    peers: { submit: () => {} },
    candidates: () => [clock.now() < startMs + 50 ? 'silent' : 'successor'],
    leaderTerm: () => 1,
    isGone: () => false,
  }
  const sender = { busy: { query: () => {} }, isPartitioned: () => false, leadsLocally: () => false }
  const forwarded = new ForwardedCalls(...([options, sender] as unknown as Arguments))
  const call = plainCall(command.name, [], 5_000)
  const located = { shard: 0, command, call, timeoutMs: 5_000, deadline: startMs + 5_000 } as LocatedCall
  let hasEnded = false
  void forwarded
    .send(call, [located], true, { node: 'silent', address: '', likeliest: 'silent' })
    .then(() => {
      hasEnded = true
    })
  for (; !hasEnded && clock.now() < located.deadline; await clock.pass(0)) {
    await clock.pass(10)
    forwarded.review()
  }
  return clock.now() - startMs
}

it('a FINISH leaves a deposed leader at once, so that it reaches the successor before later writes', async () => {
  assert.equal(await waitedMs(finish), 50)
})

it('any other call gives the response of a deposed leader time to arrive', async () => {
  assert.equal(await waitedMs(commands.get('GET')!), 300)
})
