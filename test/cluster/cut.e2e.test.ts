/** Partitions three nodes silently, as a pulled cable or a firewall does: the connections stay open. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { Prng } from '../../src/lib/prng.ts'
import { Members } from '../chaos/members.ts'
import { eventually } from '../lib/cluster-harness.ts'

const cutMs = 9_000
/** TCP retransmission alone would take up to 6.4 s to recover from such a partition. */
const backMsMax = 4_500

describe('a temporarily partitioned node', () => {
  let members: Members
  before(async () => {
    members = new Members({ nodes: 3, shardCount: 8, flags: [], random: new Prng(1), tell: () => {} })
    await members.start()
  })
  after(() => members.close())

  it('fails fast during the partition, and responds soon after it heals', async t => {
    const [cut, ...others] = members.all
    const { client, network } = members
    const read = (timeoutMs: number) =>
      client.run(cut!.process.address, { command: 'GET', key: 'k', args: [] }, timeoutMs)
    const pairs = others.flatMap(({ id }) => [[cut!.id, id] as const, [id, cut!.id] as const])
    for (const { id } of others) network.hang(cut!.id, id)
    network.change(pairs, { isSilent: true })
    const cutAtMs = performance.now()
    await eventually('it says that it reaches nobody', cutMs, async () => {
      const beganMs = performance.now()
      const error = await read(5_000).then(() => null, String)
      return performance.now() - beganMs < 500 && /has no leader that this node can reach/.test(error ?? '')
    })
    t.diagnostic(`refuses at once after ${Math.round(performance.now() - cutAtMs)} ms`)
    await eventually('the cut is over', 2 * cutMs, () => performance.now() >= cutAtMs + cutMs)
    network.heal(pairs)
    const healedMs = performance.now()
    await eventually('it answers', 20_000, () => read(1_000).then(() => true))
    const backMs = Math.round(performance.now() - healedMs)
    t.diagnostic(`answers ${backMs} ms after the network is well`)
    assert.ok(backMs < backMsMax, `it answers after ${backMs} ms`)
  })
})
