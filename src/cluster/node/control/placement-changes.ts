/** Serves an operator's changes to the placement, and previews of them. */

import type { RebalancePlan } from '../../../base/api/placement.ts'
import { notReady } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { pollUntil } from '../../../base/lib/clock.ts'
import { checkShardCount, type ShardCountRequest } from '../../../core/metadata/doubling.ts'
import { type ClusterMetadata, metaGroup } from '../../../core/metadata/metadata.ts'
import {
  checkFactor,
  type Epoch,
  type FactorRequest,
  type PinsRequest,
  type PinsResponse,
  pinsOf,
  rejection,
} from '../../../core/metadata/placement.ts'
import { rulesBrokenByCount } from '../doubling/needs.ts'
import { previewDoubling } from '../doubling/preview.ts'
import { Component } from '../part.ts'
import type { Session } from '../ports.ts'
import { requireJoined, requireShard } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { requireMajority, votersOf } from './majority.ts'
import type { Survey } from './next-sizes.ts'
import { pinsAfterMove } from './pins.ts'
import { objection } from './placement-rules.ts'
import type { ClusterChange, MetaPlan, MoveRequest } from './ports.ts'
import { type PreviewInput, previewChange, rulesBrokenByMove } from './preview.ts'
import type { RebalanceInput } from './rebalancer.ts'

export interface PlacementChangesOptions extends NodeContext, Pick<RebalanceInput, 'movesMax'> {
  readonly survey: () => Promise<Survey>
  readonly bytesPerSecondMax: number
}

const catchUpMsMax = 2_000

/** A change resolves when it is committed, and the status then shows its progress. */
export class PlacementChanges extends Component<PlacementChangesOptions> {
  /** Changes nothing. */
  async preview(change: ClusterChange): Promise<RebalancePlan> {
    await this.catchUp()
    return previewDoubling(await this.measured(), change)
  }

  private async measured(): Promise<PreviewInput> {
    const survey = await this.options.survey()
    return { ...this.options, metadata: requireJoined(this.options.metadata()), survey }
  }

  /** `isForced` overrides the rules on disk space and zones. */
  async setFactor(
    { isForced = false, ...request }: FactorRequest & { isForced?: boolean },
    session: Session | null = null,
  ): Promise<void> {
    const { factor, allowUnderReplicated } = request
    checkFactor(factor)
    let from = factor
    const isRepeated = await this.change(session, async () => {
      const { settings, epoch } = await this.current()
      from = settings.replicationFactor
      if (factor === from) return { response: { epoch } }
      const { brokenRules } = previewChange(await this.measured(), {
        add: [],
        remove: [],
        replicationFactor: factor,
      })
      const why = objection(brokenRules, {
        replication_factor: allowUnderReplicated,
        disk_space: isForced,
        zones: isForced,
        // New replicas can wait for a node to return.
        ...(factor > from && { nodes_up: true }),
      })
      if (why !== null) throw rejection(`change the replication factor from ${from} to ${factor}`, why)
      // A concurrent change must not turn a rise, which has fewer rules, into a lowering.
      const allowLowering = request.allowLowering && factor < from
      return { command: 'META.FACTOR', request: { ...request, allowLowering } }
    })
    if (!isRepeated && factor !== from)
      this.options.log.info('replication factor changed', { from, to: factor })
  }

  /** `isForced` overrides the rule on the order of fence events. A doubling that lacks disk space or nodes waits for them. */
  async setShardCount(
    count: number | 'auto',
    session: Session | null = null,
    isForced = false,
  ): Promise<void> {
    await this.change(session, async () => {
      const metadata = await this.current()
      const { settings, level } = metadata
      if (count !== 'auto' && count !== settings.shardCount) {
        checkShardCount(count, settings.shardCount)
        const broken = rulesBrokenByCount(metadata, await this.options.survey(), count)
        const why = objection(broken, { fence_order: isForced })
        if (why !== null) throw rejection(`raise the shard count to ${count}`, why)
      }
      const request: ShardCountRequest = {
        count,
        cause: `an operator set the shard count to ${count}`,
        ...(isForced && level >= featureLevels.fenceRanges && { isForced }),
      }
      return { command: 'META.SHARD_COUNT', request }
    })
  }

  async move(request: MoveRequest, session: Session | null = null): Promise<void> {
    const { shard } = request
    await this.change<PinsResponse>(session, async () => {
      await this.current()
      const input = await this.measured()
      const after = pinsAfterMove(input, request)
      const why = objection(rulesBrokenByMove(input, shard, request.to), {})
      if (why !== null) throw rejection(`move shard ${shard} to ${request.to}`, why)
      const pins: PinsRequest = { shard, before: pinsOf(input.metadata.pins ?? [], shard), after }
      return { command: 'META.PINS', request: pins, isOutdated: ({ isApplied }) => !isApplied }
    })
  }

  /** Null unpins all shards. */
  async unpin(shard: number | null, session: Session | null = null): Promise<void> {
    await this.change(session, async () => {
      const metadata = await this.current()
      if (shard !== null) requireShard(shard, metadata.settings.shardCount)
      return { command: 'META.UNPIN', request: { shard } }
    })
  }

  /** Resolves once this node's copy of the metadata has the change. The result is true if an earlier attempt of the call made it. */
  private async change<Response extends Epoch>(
    session: Session | null,
    plan: () => Promise<MetaPlan<Response>>,
  ): Promise<boolean> {
    const { response, isRepeated } = await this.options.decide(session, plan)
    await this.reach(response)
    return isRepeated
  }

  /** Resolves when this node's status shows every change that was acknowledged before the call, through any node. */
  async catchUp(): Promise<void> {
    const { nodeId, metadata, meta, isSilent } = this.options
    const voters = votersOf(requireJoined(metadata()), metaGroup)
    // This only fails fast. The linearizable read is the proof.
    requireMajority(nodeId, voters, voter => !isSilent(voter))
    if (!(await this.reach(await meta<Epoch>('META.EPOCH', {}))))
      throw notReady('its copy of the cluster metadata is behind')
  }

  /** The metadata with every change that was acknowledged before. Throws NO_MAJORITY. */
  async current(): Promise<ClusterMetadata> {
    await this.catchUp()
    return requireJoined(this.options.metadata())
  }

  /** Returns false if the local metadata does not reach the epoch in time. */
  private reach({ epoch }: Epoch): Promise<boolean> {
    const { clock, metadata } = this.options
    return pollUntil(clock, () => (metadata()?.epoch ?? 0) >= epoch, catchUpMsMax, 10)
  }
}
