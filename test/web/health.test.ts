import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { PageNode, Picture, ShardRow } from '../../src/api/json/cluster-view.ts'
import { commandLine } from '../../src/web/command-line.ts'
import { bytesText, countText, durationText, latencyText, listText } from '../../src/web/format.ts'
import { healthOf } from '../../src/web/health.ts'
import { patternOf } from '../../src/web/text.ts'

type Changes = { readonly [Key in keyof PageNode]?: PageNode[Key] }

function picture(
  changes: readonly Changes[] = [{}, {}, {}],
  shards: readonly ShardRow[] = [
    [0, [0, 1, 2], [], 1],
    [1, [0, 1, 2], [], 1],
  ],
  rebalance: Partial<Picture['cluster']['rebalance']> = {},
  backups: Partial<Pick<Picture['cluster'], 'isRestoring' | 'backup'>> = {},
): Pick<Picture, 'cluster' | 'shards' | 'ring'> {
  const own = {
    ...{ operations: 1, cpu: 0, memoryBytes: 1, uptimeSeconds: 1 },
    ...{ diskFreeBytes: 5, diskTotalBytes: 10, clockAheadMs: 2 },
  }
  const idle = { state: 'idle', movesDone: 0, movesTotal: 0, bytesPerSecond: 0 } as const
  return {
    shards,
    ring: { replicationFactor: 3, tokens: [], points: [] },
    cluster: {
      ...{ clusterId: 'c', nodeId: 'node1', timeMs: 1, level: 3, metaLeader: 'node1', lags: [] },
      ...{ isRestoring: false, backup: null, ...backups },
      rebalance: { ...idle, etaSeconds: null, blockedBy: null, ...rebalance },
      nodes: changes.map((change, i) => ({
        ...{ nodeId: `node${i + 1}`, clientAddress: '', address: '', zone: '', state: 'alive', disk: 'ok' },
        ...{ level: 3, replicas: 2, leaders: 1, silentMs: 0, isUnreachable: false, own, ...change },
      })) as PageNode[],
    },
  }
}

describe('the first sentence', () => {
  it('says that all is well, and what that means', () => {
    const { level, sentence, detail, steps } = healthOf(picture())
    assert.deepEqual([level, sentence, steps], ['good', 'All well', []])
    assert.equal(detail, '3 of 3 nodes up · 2 of 2 shards with a leader · 3 replicas of each')
  })

  it('names the node that is silent, since when, and what to run', () => {
    const { level, sentence, detail, steps } = healthOf(
      picture([{}, { state: 'dead', silentMs: 12_300 }, {}]),
    )
    assert.deepEqual([level, sentence], ['bad', 'node2 silent for 12 s'])
    assert.match(detail, /2 shards with fewer than 3 replicas/)
    const refusing = { isUnreachable: true, silentMs: 1_900 }
    assert.equal(healthOf(picture([{}, refusing, {}])).sentence, 'node2 silent for 2 s')
    assert.deepEqual(steps[1]!.command, ['replace', 'node2', 'node2'])
  })

  it('puts shards without a leader first', () => {
    const dead = { state: 'dead', silentMs: 9_000 } as const
    const { sentence, steps } = healthOf(picture([{}, dead, dead], [[-1, [0, 1, 2], [], 1]]))
    assert.equal(sentence, '1 of 1 shard has no leader; node2 silent for 9 s; node3 silent for 9 s')
    assert.match(steps[0]!.text, /^Start node2 and node3 again/)
  })

  it('tells of disks, clocks, releases and moves that stand still', () => {
    const sentence = (...args: Parameters<typeof picture>) => healthOf(picture(...args)).sentence
    const { own } = picture().cluster.nodes[0]!
    assert.equal(sentence([{ disk: 'nearly_full' }]), 'The disk of node1 is nearly full')
    assert.equal(sentence([{ own: { ...own!, clockAheadMs: -61_000 } }]), 'The clock of node1 is 61 s behind')
    assert.equal(sentence([{ level: 2 }, {}]), 'node1 runs an older release')
    assert.equal(
      sentence(undefined, undefined, { state: 'paused', movesDone: 1, movesTotal: 3 }),
      'Rebalancing is paused with 2 replicas to move',
    )
  })

  it('tells of a backup that failed, and of a restore that keeps clients out', () => {
    const backup = { completeMs: 1, error: 'no room' }
    const failed = healthOf(picture(undefined, undefined, {}, { backup }))
    assert.deepEqual([failed.level, failed.sentence], ['warning', 'The latest backup failed'])
    assert.match(failed.steps[0]!.text, /^No room\./)
    const { level, sentence } = healthOf(picture(undefined, undefined, {}, { isRestoring: true }))
    assert.deepEqual([level, sentence], ['bad', 'A backup is being restored, and clients are refused'])
  })

  it('says of a node without a cluster that it waits', () => {
    assert.equal(healthOf(picture([], [])).sentence, 'node1 has not joined a cluster yet')
  })
})

describe('figures for people', () => {
  it('have few digits and a unit', () => {
    assert.deepEqual([0, 0.25, 42, 9_999, 12_345, 999_400, 2.5e6].map(countText), [
      ...['0', '0.3', '42', '9,999', '12.3k', '999k', '2.5M'],
    ])
    assert.deepEqual([0, 999, 1_024, 1.5 * 2 ** 30].map(bytesText), ['0 B', '999 B', '1 KiB', '1.5 GiB'])
    assert.deepEqual([0.354, 12, 1_500].map(latencyText), ['0.35 ms', '12 ms', '1.5 s'])
    assert.deepEqual([900, 99_000, 3.6e6, 8.64e8].map(durationText), ['1 s', '99 s', '60 min', '10 days'])
    assert.equal(listText(['a', 'b', 'c']), 'a, b and c')
    assert.equal(listText(['a', 'b', 'c', 'd', 'e']), 'a, b, c and 2 more')
  })
})

describe('a line for the terminal', () => {
  it('finds the cluster, and quotes what users have named', () => {
    assert.equal(commandLine(['leave', 'node2'], '127.0.0.1:8082'), 'npx roundhouse leave node2')
    assert.equal(commandLine(['leave', 'n2'], 'db:1'), 'roundhouse leave n2 --node db:1')
    assert.equal(commandLine(['recover', '--help'], 'db:1'), 'roundhouse recover --help')
    assert.equal(
      commandLine(['consume', "$(rm -rf ~)'"], 'localhost:8081'),
      "npx roundhouse consume '$(rm -rf ~)'\\'''",
    )
  })
})

describe('a search for keys', () => {
  it('takes what was typed for itself', () => {
    assert.equal(patternOf('a*[b]?\\'), 'a\\*\\[b\\]\\?\\\\*')
  })
})
