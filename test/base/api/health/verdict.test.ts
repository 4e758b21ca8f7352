import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { archiveText } from '../../../../src/base/api/health/archives.ts'
import { electionMsMax } from '../../../../src/base/api/health/availability.ts'
import { verdictOf } from '../../../../src/base/api/health/verdict.ts'
import {
  type Archive,
  Backup,
  type NodeStatus,
  type ShardStatus,
  type StatusResponse,
} from '../../../../src/base/gen/roundhouse/v1/admin.ts'
import { rebalanceOf, statusOf } from '../../../tools/cli/fake-cluster.ts'

const nowMs = Date.UTC(2030, 0, 1)
const dayMs = 86_400_000

/** Three nodes and two shards. `nodes` and `shards` hold changes by position. */
function verdict(
  nodes: readonly Partial<NodeStatus>[] = [],
  shards: readonly Partial<ShardStatus>[] = [],
  more: Partial<StatusResponse> = {},
) {
  const status = statusOf(
    { n1: '', n2: '', n3: '' },
    { timeMs: BigInt(nowMs), replicationFactor: 3, ...more },
  )
  const found = verdictOf({
    ...status,
    nodes: status.nodes.map((node, i) => ({ ...node, ...nodes[i] })),
    shards: status.shards.map((shard, i) => ({ ...shard, ...shards[i] })),
  })
  return { ...found, brief: [found.state, ...found.findings.map(({ message }) => message)] }
}

describe('the verdict', () => {
  it('is healthy when all nodes are up and all shards have a leader', () => {
    assert.deepEqual(verdict().brief, ['healthy'])
    assert.equal(verdict().summary, '3 of 3 nodes up, 2 of 2 shards available, 3 voters per shard')
  })

  it('is degraded while some work of a node keeps failing', () => {
    const { brief } = verdict([{}, { failures: { messages: ['cannot read a replica: EIO'] } }])
    assert.deepEqual(brief, ['degraded', 'n2 cannot read a replica: EIO'])
  })

  it('names a machine that holds a majority, unless it is the only one', () => {
    const on = (machines: string) => verdict([...machines].map(machine => ({ machine }))).brief
    assert.deepEqual([on('abc'), on('aaa')], [['healthy'], ['healthy']])
    assert.match(on('abb').join(), /^healthy,machine b holds a majority of the voters of 2 shards/)
  })

  it('names a shard that alone overloads its node, and points to top', () => {
    const loaded = (loadPercent: number, shardPercent: number, limitPercent = 100) => ({
      loadPercent,
      busiestShard: { shardId: 1, loadPercent: shardPercent, limitPercent },
    })
    const { brief, findings } = verdict([loaded(95, 40), loaded(95, 90), loaded(300, 80)])
    assert.deepEqual(brief, ['healthy', 'shard 1 alone overloads n2'])
    assert.deepEqual(findings[0]!.actions[0]!.command, ['top', '--shard', '1'])
    assert.deepEqual(verdict([loaded(45, 40), loaded(45, 40, 50), loaded(30, 30, 50)]).brief, brief)
  })

  it('warns when a cluster with a fixed count should double its shards, and names the commands', () => {
    const { brief, findings } = verdict([], [], { shardCountAdvice: { shardCount: 16, cause: 'too few' } })
    assert.deepEqual([brief, findings[0]!.code], [['healthy', 'too few'], 'few_shards'])
    assert.deepEqual(
      findings[0]!.actions.map(({ command }) => command!.join(' ')),
      ['shard-count 16', 'shard-count auto'],
    )
  })

  it('reports the voters of live nodes that are not in sync, and slowed writes', () => {
    const lag = { shardId: 0, nodeId: 'n3', voter: true, state: 'log', bytes: 9n, writesSlowed: false }
    const lagging = [lag, { ...lag, shardId: 1, writesSlowed: true }]
    assert.deepEqual(verdict([], [], { lagging }).brief, [
      'degraded',
      'n3 is not in sync in 2 shards',
      'writes to 1 shard are slowed so that n3 can catch up',
    ])
    assert.deepEqual(verdict([{}, {}, { state: 'dead' }], [], { lagging: [lag] }).brief, [
      'degraded',
      'n3 is down',
    ])
    assert.deepEqual(verdict([], [], { lagging: [{ ...lag, voter: false }] }).brief, ['healthy'])
  })

  it('reports keys that stay locked, and the shards that their transactions wait for', () => {
    const locked = { lockedKeys: 3, lockPrimaryShard: 1 }
    assert.deepEqual(verdict([], [locked]).brief, [
      'degraded',
      '3 keys in 1 shard have been locked by transactions for over 3 s',
    ])
    const { findings } = verdict([], [locked, { leader: '' }])
    assert.deepEqual(
      findings.map(({ code }) => code),
      ['no_leader', 'keys_locked'],
    )
    assert.match(findings[1]!.actions[0]!.text, /until 1 unavailable shard can decide/)
  })

  it('reports a database that rejects writes, and warns of one that lacks disk space', () => {
    const brief = (full: number[], shrunk: number[]) => {
      const { state, findings } = verdict([], [], { databasePressure: { full, shrunk } })
      return [state, ...findings.map(({ code }) => code)]
    }
    assert.deepEqual(brief([2], []), ['degraded', 'database_full'])
    assert.deepEqual(brief([], [0]), ['healthy', 'database_shrunk'])
  })

  it('reports lost entries and a rejected duplicate', () => {
    const { state, findings } = verdict([{ duplicateAddress: 'b:1' }, { divergedReplicas: 2 }])
    assert.deepEqual(
      [state, ...findings.map(({ code }) => code)],
      ['degraded', 'committed_entries_lost', 'duplicate_node'],
    )
    assert.match(findings[0]!.message, /2 replicas on n2/)
    assert.match(findings[1]!.message, /n1 .* b:1/)
  })

  it('is degraded by credential files that nodes could not reload', () => {
    const { state, findings } = verdict([
      { failedReloads: 'peer secrets' },
      { failedReloads: 'peer secrets' },
    ])
    assert.equal(state, 'degraded')
    assert.deepEqual(
      findings.map(({ code, message }) => `${code}: ${message}`),
      ['reload_failed: n1 and n2 cannot reload the peer secrets, so revoked credentials may still work'],
    )
  })

  it('names the nodes whose backup settings differ', () => {
    const backupMismatch = 'no backup key instead of the backup key 12'
    assert.deepEqual(
      verdict([{}, { backupMismatch }, { backupMismatch }]).findings.map(
        ({ code, message }) => `${code}: ${message}`,
      ),
      [`backup_settings_differ: n2 and n3 cannot take backups, with ${backupMismatch}`],
    )
  })

  it('warns of old backups that remain, until a later backup has deleted them', () => {
    const backups = [Backup.fromPartial({ nodeId: 'n2', retentionError: 'AccessDenied' })]
    assert.deepEqual(verdict([], [], { backups }).brief, [
      'healthy',
      'n2 cannot delete old backups: AccessDenied',
    ])
    assert.deepEqual(verdict([], [], { backups: [Backup.fromPartial({}), ...backups] }).brief, ['healthy'])
  })

  it('warns of a zone that holds a majority of the voters', () => {
    const inZones = (...zones: string[]) => verdict(zones.map(zone => ({ zone }))).brief
    assert.deepEqual(inZones('a', 'b', 'c'), ['healthy'])
    assert.deepEqual(inZones('a', 'a', 'a'), ['healthy'])
    assert.match(inZones('a', 'b', 'a').join(), /^healthy,zone a holds a majority of the voters of 2 shards/)
    const sole = verdict(
      [{ zone: 'a' }, { zone: 'b' }, { zone: 'c' }],
      [{ voters: ['n2'], learners: ['n1', 'n3'] }],
    )
    assert.equal(sole.brief.at(-1), 'zone b holds a majority of the voters of 1 shard')
    assert.match(inZones('', '', 'a').join(), /^healthy,the nodes without a zone hold a majority/)
  })

  it('is unavailable while a starting cluster rejects a jump of its clocks', () => {
    const { state, findings } = verdict([{ clockOffsetS: 35 * 86_400 }], [], { timeMs: 0n })
    assert.deepEqual([state, findings[0]!.code], ['unavailable', 'clock_jump'])
    assert.match(findings[0]!.message, /^the clocks are 35 days ahead/)
  })

  it('names the commands that set the time back if it is ahead of most clocks', () => {
    const behind = { clockOffsetS: -8 * 3_600 }
    const [found] = verdict([behind, behind]).findings
    assert.match(found!.message, /^the cluster time is 8 hours ahead/)
    assert.deepEqual(
      found!.actions.flatMap(({ command }) => command?.[0] ?? []),
      ['backup', 'restore'],
    )
    assert.equal(verdict([behind]).findings[0]!.code, 'clock_offset')
  })

  it('is degraded when a node is down, and says what to do', () => {
    for (const down of [{ state: 'dead' }, { state: 'suspect' }, { unreachable: true }]) {
      const { brief, summary, findings } = verdict([{}, down])
      assert.deepEqual(brief, ['degraded', 'n2 is down'])
      assert.equal(summary, '2 of 3 nodes up, 2 of 2 shards available, 2 live voters per shard')
      assert.deepEqual(findings[0]!.actions[1]!.command, ['replace', 'n2', 'n2'])
    }
  })

  it('says whether the data is safe while nodes are down, and whether another may fail', () => {
    const safety = (
      down: readonly string[],
      voters: readonly string[][],
      more: Partial<StatusResponse> = {},
    ) => {
      const status = statusOf({ n1: '', n2: '', n3: '', n4: '', n5: '' }, more)
      return verdictOf({
        ...status,
        nodes: status.nodes.map(node => (down.includes(node.nodeId) ? { ...node, state: 'dead' } : node)),
        shards: status.shards.map((shard, i) =>
          voters[i] === undefined ? shard : { ...shard, voters: voters[i], failuresTolerated: 1 },
        ),
      }).safety
    }
    const three = [['n1', 'n4', 'n5']]
    assert.equal(safety([], []), undefined)
    assert.match(safety(['n5'], [])!, /^Your data is safe.* survives the failure of 1 more node\.$/)
    assert.match(safety(['n5'], three)!, /^Your data is safe.* 1 of 2 shards cannot survive another failure/)
    const lagging = [{ shardId: 1, nodeId: 'n2', voter: true, state: 'log', bytes: 1n, writesSlowed: false }]
    assert.match(safety(['n5'], [], { lagging })!, /1 of 2 shards cannot survive another failure/)
    assert.match(
      safety(['n4', 'n5'], three)!,
      /^The latest writes to 1 of 2 shards may exist only on the nodes/,
    )
    assert.match(
      safety(['n3', 'n4', 'n5'], [])!,
      /^The latest writes may .* cannot reach\. Nothing is lost if/,
    )
  })

  it('points to the network if a node is only suspect', () => {
    const advice = (state: string) =>
      verdict([{}, { state, address: 'n2:8080' }]).findings[0]!.actions[2]?.text
    assert.equal(advice('suspect'), 'If n2 is running, check DNS and the firewall for n2:8080 instead.')
    assert.equal(advice('dead'), undefined)
  })

  it('does not change during a leadership transfer', () => {
    assert.deepEqual(verdict([], [{ leader: '', leaderlessMs: electionMsMax - 1 }]), verdict())
  })

  it('is unavailable when an election takes too long', () => {
    const shard = { leader: '', leaderlessMs: electionMsMax }
    assert.deepEqual(verdict([], [shard]).brief, ['unavailable', '1 of 2 shards has no leader'])
  })

  it('is unavailable as soon as a majority is down, even if a leader is still known', () => {
    const { brief, findings } = verdict([{}, { unreachable: true }, { state: 'dead' }])
    assert.ok(!findings.some(({ actions }) => actions.some(({ command }) => command?.[0] === 'replace')))
    assert.deepEqual(brief.slice(0, 5), [
      'unavailable',
      '2 of 2 shards have no quorum',
      'this node reaches no majority of the cluster, so nodes that it reports as down may be running',
      'n2 is down',
      'n3 is down',
    ])
  })

  it('is unavailable before the node has joined and during a restore', () => {
    assert.deepEqual(verdict([], [], { shards: [] }).brief, [
      'unavailable',
      'this node has not joined a cluster yet',
    ])
    assert.equal(verdict([], [], { restoring: true }).state, 'unavailable')
    assert.equal(
      verdict([], [], { restoring: true, awaitsRestore: true }).findings[0]!.code,
      'awaiting_restore',
    )
  })

  it('is degraded by one full disk and unavailable when a majority is full', () => {
    const full = { disk: 'nearly_full' }
    assert.deepEqual(verdict([full]).brief, ['degraded', 'the disk of n1 is nearly full'])
    assert.equal(verdict([full, full]).findings[0]!.code, 'writes_rejected')
  })

  it('is degraded until every shard tolerates the promised failures', () => {
    const short = [{ voters: ['n1'], failuresTolerated: 0 }]
    assert.deepEqual(verdict([], short).brief, ['degraded', '1 shard has fewer than 3 replicas'])
    const running = { rebalance: rebalanceOf({ state: 'running' }) }
    const missing = ['degraded', '1 of 2 shards would not survive the loss of 1 node yet']
    assert.deepEqual(verdict([], short, running).brief, missing)
    assert.deepEqual(verdict([], [{ failuresTolerated: 0 }], running).brief, missing, 'a joint configuration')
    assert.deepEqual(verdict([{}, {}, { state: 'joining' }], short, running).brief, ['healthy'])
    assert.deepEqual(verdict([], short, { ...running, replicationFactor: 2 }).brief, ['healthy'])
    const meta = { ...statusOf({ n1: '' }).meta!, voters: ['n1'] }
    assert.match(verdict([], [], { ...running, meta }).brief.join(), /^degraded,the meta shard would not/)
  })

  it('warns two weeks before a certificate expires', () => {
    const expiring = (days: number) => verdict([{ certificateExpiresMs: BigInt(nowMs + days * dayMs) }]).brief
    assert.deepEqual(expiring(15), ['healthy'])
    assert.deepEqual(expiring(13), ['healthy', 'a TLS certificate of n1 expires on 2030-01-14'])
    assert.deepEqual(expiring(-1), ['degraded', 'a TLS certificate of n1 expired on 2029-12-31'])
  })

  it('warns of an archive that is behind, fails or has a gap', () => {
    const working = {
      archiveId: 'nodes',
      location: '/b',
      state: 'covered',
      throughMs: 1n,
      lagMs: 1_200n,
      error: '',
    }
    const shown = (changes: Partial<Archive>) => {
      const archive = { ...working, ...changes }
      return [
        archiveText(archive),
        ...verdict([], [], { archives: [archive] }).findings.map(({ code }) => code),
      ]
    }
    assert.deepEqual(shown({}), ['2s behind'])
    assert.deepEqual(shown({ state: 'starting' }), [
      'nothing can be restored yet, waiting for its first backup',
    ])
    assert.deepEqual(shown({ throughMs: undefined, lagMs: 61_000n }), [
      'no report for 1m01s',
      'archive_behind',
    ])
    assert.deepEqual(shown({ state: 'gap', lagMs: 61_000n, error: 'no space' }), [
      '1m01s behind, has a gap until the next backup, failing: no space',
      'archive_gap',
      'archive_failing',
    ])
  })

  it('stays healthy with warnings', () => {
    const { brief } = verdict(
      [{ clockOffsetS: -61, featureLevel: 2 }, { featureLevel: 2 }, { rules: 'a' }],
      [],
      {
        rebalance: rebalanceOf({ state: 'paused', movesDone: 1, movesTotal: 3 }),
        backups: [Backup.fromPartial({ nodeId: 'n2', error: 'no space' })],
      },
    )
    assert.deepEqual(brief, [
      'healthy',
      'the access rules on n3 differ from those on n1 and n2',
      'rebalancing is paused with 2 replicas to move',
      'the clock of n1 is 61 s behind',
      'n3 runs an older release',
      'the latest backup failed on n2: no space',
    ])
  })
})
