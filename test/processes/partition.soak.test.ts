/** Partitions three nodes silently, as a pulled cable or a firewall does: the connections stay open. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { Prng } from '../../src/base/lib/prng.ts'
import { Members } from '../chaos/members.ts'
import { eventually } from '../support/cluster-harness.ts'

const partitionMs = 9_000
/** TCP retransmission alone would take up to 6.4 s to recover from such a partition. */
const backMsMax = 4_500

describe('a temporarily partitioned node', () => {
  let members: Members
  before(async () => {
    members = new Members({ nodes: 3, shardCount: 8, flags: [], random: new Prng(1), report: () => {} })
    await members.start()
  })
  after(() => members.close())

  it('fails fast during the partition, and responds soon after it heals', async t => {
    const [truncated, ...others] = members.all
    const { client, network } = members
    const read = (timeoutMs: number) =>
      client.run(truncated!.process.address, { command: 'GET', key: 'k', args: [] }, timeoutMs)
    const pairs = others.flatMap(({ id }) => [[truncated!.id, id] as const, [id, truncated!.id] as const])
    for (const { id } of others) network.hang(truncated!.id, id)
    network.change(pairs, { isSilent: true })
    const partitionedAtMs = performance.now()
    await eventually('it says that it reaches nobody', partitionMs, async () => {
      const startedMs = performance.now()
      const error = await read(5_000).then(() => null, String)
      return performance.now() - startedMs < 500 && /has no leader that this node can reach/.test(error ?? '')
    })
    t.diagnostic(`refuses at once after ${Math.round(performance.now() - partitionedAtMs)} ms`)
    await eventually(
      'the cut is over',
      2 * partitionMs,
      () => performance.now() >= partitionedAtMs + partitionMs,
    )
    network.heal(pairs)
    const healedMs = performance.now()
    await eventually('it answers', 20_000, () => read(1_000).then(() => true))
    const backMs = Math.round(performance.now() - healedMs)
    t.diagnostic(`answers ${backMs} ms after the network is well`)
    assert.ok(backMs < backMsMax, `it answers after ${backMs} ms`)
  })
})
