import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { Termination } from '../../../../src/cluster/node/control/termination.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

/** The nodes in `old` run a release that lacks the method. */
function cluster(names: readonly string[], old: readonly string[] = []) {
  const clock = new ManualClock()
  const request = async (address: string, command: string): Promise<string> => {
    if (old.includes(address)) throw new RoundhouseError('UNKNOWN_COMMAND', { command })
    return JSON.stringify({ isPending: nodes[names.indexOf(address)]!.isPending })
  }
  const nodes = names.map(
    name =>
      new Termination({ clock, peers: { request }, others: () => names.filter(other => other !== name) }),
  )
  return { clock, nodes }
}

describe('nodes that are about to be stopped', () => {
  it('learn that the cluster is stopping only once all live nodes have announced it', async () => {
    const { nodes } = cluster(['a', 'b', 'c'])
    const results: boolean[] = []
    for (const node of [...nodes, ...nodes]) results.push(await node.announce())
    assert.deepEqual(results, [false, false, true, true, true, true])
  })

  it('forget an announcement that is not repeated', async () => {
    const { clock, nodes } = cluster(['a', 'b'])
    await nodes[0]!.announce()
    await clock.pass(11_000)
    assert.equal(await nodes[1]!.announce(), false)
  })

  it('assume that a node that rejects the call keeps running', async () => {
    assert.equal(await cluster(['a', 'b'], ['b']).nodes[0]!.announce(), false)
  })
})
