/** Adds the doublings to a preview: those that are requested, in progress, or due after the change. */
import type { RebalancePlan } from '../../../base/api/placement.ts'
import { sum } from '../../../base/lib/lists.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { checkShardCount } from '../../../core/metadata/doubling.ts'
import { type ClusterMetadata, metaGroup } from '../../../core/metadata/metadata.ts'
import type { ClusterChange } from '../control/ports.ts'
import { type PreviewInput, previewChange, withChange } from '../control/preview.ts'
import type { SizeReport } from '../peer-methods.ts'
import { allowedDoubling } from './due.ts'
import { doublingBytes, rulesBrokenByCount } from './needs.ts'

export function previewDoubling(input: PreviewInput, change: ClusterChange): RebalancePlan {
  const { metadata, survey } = input
  const before = metadata.settings.shardCount
  const after = countAfter(metadata, change)
  const plan = previewChange(input, change)
  if (after === before) return plan
  let doubled = input
  while (doubled.metadata.settings.shardCount < after) doubled = doubledInput(doubled)
  const { nodes, ...spread } = previewChange(doubled, change)
  const lacking: string[] = []
  const extraBytesOf = (nodeId: string) => {
    const { shards = [], capacityBytes = null, rowBytes = 0 } = survey.reports.get(nodeId) ?? {}
    const spareBytes = (capacityBytes ?? Number.POSITIVE_INFINITY) - sum(shards.map(([, bytes]) => bytes))
    const neededBytes = doublingBytes(rowBytes)
    if (neededBytes > Math.max(0, spareBytes))
      lacking.push(
        `${nodeId} needs ${bytesText(neededBytes)} for the doubling, but has space for ${bytesText(Math.max(0, spareBytes))}`,
      )
    return neededBytes
  }
  return {
    ...spread,
    shardCountBefore: before,
    nodes: nodes.map((node, i) => ({
      ...node,
      replicasBefore: plan.nodes[i]!.replicasBefore,
      bytesBefore: plan.nodes[i]!.bytesBefore,
      doublingBytes: extraBytesOf(node.nodeId),
    })),
    // The rules name shards by their current numbers.
    brokenRules: [
      ...plan.brokenRules,
      ...lacking.map(message => ({ rule: 'disk_space' as const, message })),
      ...rulesBrokenByCount(metadata, survey, after),
    ],
  }
}

function countAfter(metadata: ClusterMetadata, change: ClusterChange): number {
  const { shardCount } = metadata.settings
  if (change.shardCount !== undefined) {
    checkShardCount(change.shardCount, shardCount)
    return change.shardCount
  }
  const due = metadata.isShardCountAuto ? allowedDoubling(withChange(metadata, change)) : null
  return Math.max(shardCount, metadata.doubling?.targetCount ?? 0, due?.shardCount ?? 0)
}

/** Assumes that each child gets half of its parent's bytes and load. The planner needs no new replica IDs. */
function doubledInput({ metadata, survey, ...rest }: PreviewInput): PreviewInput {
  const { sizes: _sizes, loads: _loads, target: _target, pins = [], settings, ...plain } = metadata
  return {
    ...rest,
    metadata: {
      ...plain,
      settings: { ...settings, shardCount: 2 * settings.shardCount },
      doublings: (metadata.doublings ?? 0) + 1,
      pins: pins.flatMap(pin => childrenOf(pin.shard).map(shard => ({ ...pin, shard }))),
      shards: new Map(
        [...metadata.shards].flatMap(([group, record]) =>
          (group === metaGroup ? [group] : childrenOf(group)).map(shard => [shard, record] as const),
        ),
      ),
    },
    survey: {
      ...survey,
      leaders: survey.leaders.flatMap(leader => [leader, leader]),
      reports: new Map([...survey.reports].map(([node, report]) => [node, doubledReport(report)])),
    },
  }
}

function doubledReport({ shards, load, ...rest }: SizeReport): SizeReport {
  return {
    ...rest,
    shards: halved(shards),
    ...(load && {
      load: { ...load, shards: halved(load.shards), forwarding: halved(load.forwarding ?? []) },
    }),
  }
}

/** Each row is a shard's number, followed by amounts. */
function halved<Row extends readonly [number, ...(number | undefined)[]]>(rows: readonly Row[]): Row[] {
  return rows.flatMap(([parent, ...amounts]) =>
    childrenOf(parent).map(shard => [shard, ...amounts.map(each => Math.ceil(each! / 2))] as unknown as Row),
  )
}

const childrenOf = (shard: number) => [2 * shard, 2 * shard + 1]
