/**
 * Decides which measurements enter the cluster metadata. Replicas move only when the record changes, so keeping the old one is
 * the first stage of the hysteresis (ring/sizes.ts has the second). Steady growth causes three records each time the data doubles.
 */

import { sum } from '../../../base/lib/lists.ts'
import { type ClusterMetadata, metaGroup, type SizesRecord } from '../../../core/metadata/metadata.ts'
import { fillsOf } from '../../../core/ring/placement.ts'
import { fills } from '../../../core/ring/sizes.ts'
import type { SizeReport } from '../peer-methods.ts'
import { currentPlacement, placementMembers, type RebalanceInput } from './rebalancer.ts'
import { placementSizes, waitsForSpace } from './sized-target.ts'

export interface Survey {
  /** By node. Nodes that did not respond are missing. */
  readonly reports: ReadonlyMap<string, SizeReport>
  /** Sizes start to count when a node holds this much, and stop when no node holds half of it. Infinity turns them off. */
  readonly bytesMin: number
  /** The load from which a node can be overloaded. Infinity turns loads off. */
  readonly loadMin: number
  /** By shard. */
  readonly leaders: readonly (string | null)[]
  /** Present if the leaders gather whenever no loads are recorded (gathering.ts). */
  readonly gathering?: {
    readonly hosts: readonly string[]
    /** By node: its measured CPU use, from 0 to 1. A node that has just started is missing. */
    readonly busyShares: ReadonlyMap<string, number>
  }
}

type Members = Pick<RebalanceInput, 'metadata' | 'isDown' | 'isLost'>

export const surveyIntervalMs = 15_000

/** Below this, a node's data is too small to be worth moving, and the granularity of pages and files distorts it. */
export const sizedBytesMin = 32 * 1024 * 1024
/** The record is outdated when the shards together, or one capacity, have changed by this part. */
const driftMax = 0.25
const waitingDriftMax = 0.02
/** If the last plan could not relieve a node, its fill must grow by this factor before the next attempt. */
const worseningMin = 1.05

/**
 * Returns the record that the metadata should have, which is usually the one that it has. A join moves much and needs the new
 * node's capacity, so it always gets current sizes.
 */
export function nextSizes(
  input: Members,
  { reports, bytesMin }: Survey,
  isJoin: boolean,
): SizesRecord | undefined {
  const { metadata, isLost } = input
  const recorded = metadata.sizes
  if (bytesMin === Number.POSITIVE_INFINITY) return undefined
  const measured = measuredSizes(metadata, reports)
  // A move that waits for space must notice soon when an operator has freed some, even during an outage.
  const isWaiting = !isMoving(metadata) && recorded !== undefined && waitsForSpace(metadata)
  if (isWaiting && hasDrifted(recorded, measured, waitingDriftMax)) return measured
  if (!isJoin && isUnsettled(input)) return recorded

  const shards = currentPlacement(metadata)
  const heldBytes = metadata.nodes.map(({ nodeId }) =>
    sum(measured.shardBytes.filter((_, shard) => shards[shard]!.replicas.includes(nodeId))),
  )
  if (Math.max(...heldBytes) < (recorded === undefined ? bytesMin : bytesMin / 2)) return undefined
  if (recorded === undefined || recorded.isAssumed || isJoin || hasDrifted(recorded, measured, driftMax))
    return measured

  const cluster = {
    members: placementMembers(metadata, isLost),
    replicationFactor: metadata.settings.replicationFactor,
  }
  const assumed = fillsOf(cluster, placementSizes(recorded), shards)
  const isNewlyOverloaded = [...fillsOf(cluster, placementSizes(measured), shards)].some(([node, fill]) => {
    const before = assumed.get(node)!
    return fill > (before > fills.max ? before * worseningMin : fills.max)
  })
  return isNewlyOverloaded ? measured : recorded
}

function isMoving({ shards }: ClusterMetadata): boolean {
  return [...shards].some(([group, { operation }]) => group !== metaGroup && operation !== null)
}

/** Moves distort the measurements, and a restart or a short outage must not start any. */
export function isUnsettled({ metadata, isDown, isLost }: Members): boolean {
  return (
    isMoving(metadata) ||
    metadata.nodes.some(({ nodeId, state }) => state === 'member' && isDown(nodeId) && !isLost(nodeId))
  )
}

/** A shard has the size of its largest replica, since others may still be filling. Without a report, the record stands. */
function measuredSizes({ settings, nodes, sizes }: ClusterMetadata, reports: Survey['reports']): SizesRecord {
  const largest = new Map<number, number>()
  for (const { shards } of reports.values())
    for (const [shard, bytes] of shards) largest.set(shard, Math.max(bytes, largest.get(shard) ?? 0))
  return {
    shardBytes: Array.from({ length: settings.shardCount }, (_, shard) =>
      coarse(largest.get(shard) ?? sizes?.shardBytes[shard] ?? 0),
    ),
    capacities: nodes.flatMap(({ nodeId, state }) => {
      const bytes =
        reports.get(nodeId)?.capacityBytes ?? sizes?.capacities.find(each => each.nodeId === nodeId)?.bytes
      return bytes === undefined || state === 'left' ? [] : [{ nodeId, bytes: coarse(bytes) }]
    }),
    ...(sizes?.isAssumed && largest.size < settings.shardCount && { isAssumed: true }),
  }
}

function hasDrifted(recorded: SizesRecord, measured: SizesRecord, partMax: number): boolean {
  const changes = measured.shardBytes.map((bytes, shard) => Math.abs(bytes - recorded.shardBytes[shard]!))
  const { capacityBytes } = placementSizes(recorded)
  return (
    sum(changes) > partMax * sum(recorded.shardBytes) ||
    measured.capacities.some(({ nodeId, bytes }) => {
      const before = capacityBytes.get(nodeId) ?? 0
      return Math.abs(bytes - before) > partMax * before
    })
  )
}

/** Some network file systems report more space than a safe integer holds. */
const coarse = (bytes: number) => Math.min(Number(bytes.toPrecision(3)), 1e15)
