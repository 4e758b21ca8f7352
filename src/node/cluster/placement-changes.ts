/** Serves an operator's changes to the placement, and previews of them. */
import { RoundhouseError } from '../../errors.ts'
import { featureLevels } from '../../feature-levels.ts'
import { sleep } from '../../lib/clock.ts'
import { requireLevel } from '../../metadata/feature-level.ts'
import type { ClusterMetadata } from '../../metadata/metadata.ts'
import {
  checkFactor,
  type Epoch,
  type FactorRequest,
  type PinsRequest,
  type PinsResponse,
  pinsOf,
  rejection,
} from '../../metadata/placement.ts'
import { requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { Survey } from './next-sizes.ts'
import { checkShard, pinsAfterMove } from './pins.ts'
import type { ClusterChange, MetricsService, MoveRequest, PlacementService, Preview } from './ports.ts'
import { previewChange } from './preview.ts'
import type { RebalanceInput } from './rebalancer.ts'

export interface PlacementChangesOptions
  extends Pick<NodeContext, 'clock' | 'log' | 'metadata' | 'meta'>,
    Omit<RebalanceInput, 'metadata'> {
  readonly metrics: Pick<MetricsService, 'of'>
  readonly survey: () => Promise<Survey>
  readonly bytesPerSecondMax: number
}

const catchUpMsMax = 2_000
/** An attempt fails only if another change to the same shard's pins has succeeded. */
const moveAttemptsMax = 8

export class PlacementChanges implements PlacementService {
  private readonly options: PlacementChangesOptions

  constructor(options: PlacementChangesOptions) {
    this.options = options
  }

  /** Uses the local metadata, so it also works while the meta shard has no leader. */
  async preview(change: ClusterChange): Promise<Preview> {
    const [sizes, survey] = await Promise.all([this.sizes(), this.options.survey()])
    return previewChange(
      { ...this.options, metadata: requireJoined(this.options.metadata()), sizes, survey },
      change,
    )
  }

  /** The size of each shard's largest replica. Those that are still being filled are smaller. */
  private async sizes(): Promise<Map<number, number>> {
    const { metadata, metrics, isDown } = this.options
    const live = requireJoined(metadata()).nodes.filter(node => node.state !== 'left' && !isDown(node.nodeId))
    const reports = await Promise.allSettled(
      live.map(node => metrics.of(node.nodeId, Number.MAX_SAFE_INTEGER)),
    )
    const sizes = new Map<number, number>()
    for (const report of reports)
      for (const [shard, , bytes] of report.status === 'fulfilled' ? (report.value.sizes ?? []) : [])
        sizes.set(shard, Math.max(sizes.get(shard) ?? 0, bytes))
    return sizes
  }

  async setFactor(request: FactorRequest): Promise<void> {
    const { meta, isDown, log } = this.options
    const { factor } = request
    checkFactor(factor)
    const { nodes, settings } = await this.current('changing the replication factor')
    const from = settings.replicationFactor
    const down = nodes.find(({ nodeId, state }) => state === 'member' && isDown(nodeId))
    // The placement does not know which nodes are down, so shards would keep replicas there and delete working ones. If a node
    // fails later, `nextStep` still demotes no voter that a majority needs.
    if (factor < from && down !== undefined)
      throw rejection(
        `change the replication factor from ${from} to ${factor}`,
        `${down.nodeId} is down; restart or remove it first`,
      )
    await this.reach(await meta<Epoch>('META.FACTOR', request))
    if (factor !== from) log.info('replication factor changed', { from, to: factor })
  }

  async move(request: MoveRequest): Promise<void> {
    const { shard } = request
    for (let attempt = 0; attempt < moveAttemptsMax; attempt++) {
      const metadata = await this.current('moving a shard')
      const after = pinsAfterMove({ ...this.options, metadata }, request)
      const pins: PinsRequest = { shard, before: pinsOf(metadata.pins ?? [], shard), after }
      const response = await this.options.meta<PinsResponse>('META.PINS', pins)
      if (!response.isApplied) continue
      await this.reach(response)
      return
    }
    throw rejection(`pin shard ${shard}`, 'other requests keep changing its pins')
  }

  async unpin(shard: number | null): Promise<void> {
    const metadata = requireJoined(this.options.metadata())
    requireLevel(metadata, 'unpinning a shard', featureLevels.placement)
    if (shard !== null) checkShard(metadata, shard)
    await this.reach(await this.options.meta<Epoch>('META.UNPIN', { shard }))
  }

  async catchUp(): Promise<void> {
    const { metadata, meta } = this.options
    // Below this level, there are no such changes, and the meta leader may not know the command.
    if (requireJoined(metadata()).level < featureLevels.placement) return
    if (!(await this.reach(await meta<Epoch>('META.EPOCH', {}))))
      throw new RoundhouseError('NOT_READY', { why: 'its copy of the cluster metadata is behind' })
  }

  private async current(description: string): Promise<ClusterMetadata> {
    const { metadata } = this.options
    requireLevel(requireJoined(metadata()), description, featureLevels.placement)
    await this.catchUp()
    return requireJoined(metadata())
  }

  /** Returns false if the local metadata does not reach the epoch in time. */
  private async reach({ epoch }: Epoch): Promise<boolean> {
    const { clock, metadata } = this.options
    const untilMs = clock.now() + catchUpMsMax
    while ((metadata()?.epoch ?? 0) < epoch) {
      if (clock.now() > untilMs) return false
      await sleep(clock, 10)
    }
    return true
  }
}
