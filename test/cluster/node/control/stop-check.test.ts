import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import {
  StopCheck,
  type StopCheckOptions,
  stopBlockers,
} from '../../../../src/cluster/node/control/stop-check.ts'
import type { SyncReport } from '../../../../src/cluster/node/peer-methods.ts'
import { ManualClock } from '../../../support/manual-clock.ts'
import { someStatus } from '../../../wire/grpc/fake-service.ts'

interface Facts {
  /** Nodes are single letters. The first voter leads. */
  readonly voters?: string
  readonly outgoing?: string
  readonly behind?: string
  readonly dead?: string
  /** Alive according to gossip, but without a response. */
  readonly silent?: string
  readonly stopping?: string
  readonly isElecting?: boolean
  /** The nodes that know a leader. */
  readonly following?: string
}

/** Returns `reason: lagging nodes`, or null if the node can stop. */
function check(node: string, facts: Facts = {}): string | null {
  const { voters = 'abc', outgoing = '', behind = '', dead = '', silent = '', stopping = '' } = facts
  const leader = voters[0]!
  const quorums = [[...voters], [...outgoing]].filter(each => each.length > 0)
  const sync = { shard: 0, term: 2, quorums, inSync: quorums.flat().filter(each => !behind.includes(each)) }
  const reports = new Map<string, SyncReport>()
  for (const each of 'abcde') {
    if ((dead + silent).includes(each)) continue
    // The last node was deposed and has not noticed.
    const outdated = { ...sync, term: 1, inSync: [...voters] }
    const led = facts.isElecting ? [] : each === leader ? [sync] : each === 'e' ? [outdated] : []
    const report = {
      led,
      lags: [],
      silent: [],
      following: facts.following?.includes(each) ? [0] : [],
      isStopping: stopping.includes(each),
    }
    reports.set(each, report)
  }
  const nodes = [...'abcde'].map(nodeId => ({
    ...someStatus.nodes[0]!,
    nodeId,
    state: dead.includes(nodeId) ? ('dead' as const) : ('alive' as const),
  }))
  const shards = [{ ...someStatus.shards[0]!, shardId: 0, leader, voters: [...voters] }]
  const [blocker] = stopBlockers(node, { nodes, shards, meta: { ...someStatus.meta, voters: [] } }, reports)
  return blocker === undefined ? null : `${blocker.reason}: ${blocker.lagging.map(lag => lag.node).join('')}`
}

describe('a node can stop', () => {
  it('if the other voters are a majority and in sync', () => {
    assert.deepEqual([check('a'), check('b'), check('c', { behind: 'c' })], [null, null, null])
    assert.equal(check('b', { voters: 'abcde', behind: 'c' }), null)
  })

  it('if it has no vote in the shard', () => assert.equal(check('d', { behind: 'c' }), null))

  it('if the shard has no quorum anyway', () => assert.equal(check('a', { dead: 'bc' }), null))
})

describe('a node is needed', () => {
  for (const state of ['behind', 'dead', 'silent', 'stopping'])
    it(`while another voter of three is ${state}`, () =>
      assert.equal(check('b', { [state]: 'c' }), 'not_in_sync: c'))

  it('while two of five voters are behind', () =>
    assert.equal(check('a', { voters: 'abcde', behind: 'cd' }), 'not_in_sync: cd'))

  it('while the others merely fail to respond', () =>
    assert.equal(check('a', { silent: 'bc' }), 'not_in_sync: bc'))

  it('while either half of a joint configuration needs it', () => {
    assert.equal(check('b', { voters: 'abd', outgoing: 'abc', behind: 'c' }), 'not_in_sync: c')
    assert.equal(check('a', { outgoing: 'a' }), 'changing_voters: ')
  })

  it('while it may have a quorum with voters that the queried node cannot reach', () => {
    assert.equal(check('b', { dead: 'ab' }), 'out_of_reach: ')
    assert.equal(check('b', { dead: 'ac', following: 'b' }), 'out_of_reach: ')
  })

  it('during an election', () => assert.equal(check('b', { isElecting: true }), 'no_leader: '))

  it('if it is the only voter', () => assert.equal(check('a', { voters: 'a' }), 'only_voter: '))
})

describe('nodes that are about to be stopped', () => {
  /** `a` leads a shard whose voters are `a`, `b` and `c`. A report is taken at once, and arrives when `delivered` resolves. */
  function cluster() {
    const clock = new ManualClock()
    const network = { delivered: Promise.resolve() }
    const nodes = [...'abcd'].map(nodeId => ({ ...someStatus.nodes[0]!, nodeId, state: 'alive' }))
    const shards = [{ ...someStatus.shards[0]!, shardId: 0, leader: 'a', voters: [...'abc'] }]
    const sync = { shard: 0, term: 1, quorums: [[...'abc']], inSync: [...'abc'] }
    const request = async (address: string) => {
      const report = JSON.stringify(checks[address]!.report())
      await network.delivered
      return report
    }
    const checks: Record<string, StopCheck> = {}
    for (const { nodeId } of nodes) {
      const check = new StopCheck({
        nodeId,
        clock,
        peers: { request },
        host: { all: () => [], catchUp: { lags: [] } },
        addressOf: (node: string) => node,
        metadata: () => null,
        isDown: () => false,
        isStopping: () => false,
        status: () => ({ nodes, shards, meta: { ...someStatus.meta, voters: [] } }),
      } as unknown as StopCheckOptions)
      const report = check.report.bind(check)
      check.report = () => ({ ...report(), led: nodeId === 'a' ? [sync] : [] })
      checks[nodeId] = check
    }
    const mayStop = async (node: string) => (await checks[node]!.claim()).length === 0
    return { clock, network, checks, mayStop }
  }

  it('go one at a time if they share a shard, until the first has evidently stayed', async () => {
    const { clock, mayStop } = cluster()
    const results: boolean[] = []
    for (const node of 'bcdbc') results.push(await mayStop(node))
    assert.deepEqual(results, [true, false, true, true, false])
    await clock.pass(61_000)
    assert.equal(await mayStop('c'), true)
  })

  it('do not both go if they check at the same moment', async () => {
    const { mayStop } = cluster()
    assert.deepEqual(await Promise.all([mayStop('b'), mayStop('c')]), [false, false])
    assert.equal(await mayStop('c'), true)
  })

  it('do not rely on reports that are older than their claim', async () => {
    const { network, checks, mayStop } = cluster()
    const late = deferred<void>()
    network.delivered = late.promise
    void checks.c!.check('c')
    network.delivered = Promise.resolve()
    assert.equal(await mayStop('b'), true)
    const claimed = mayStop('c')
    late.resolve()
    assert.equal(await claimed, false)
  })
})
