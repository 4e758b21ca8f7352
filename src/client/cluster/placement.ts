/** `client.placement`: previews and changes where replicas and leaders are. Changes need admin rights. */
import {
  type BrokenRule,
  type DoublingStatus,
  type PinRole,
  type PinState,
  parseNewNode,
  type RebalancePlan,
  replicationFactorMax,
} from '../../base/api/placement.ts'
import { isShardCount, shardCountMax } from '../../base/api/slot.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import { rejectionOf } from '../core/call.ts'
import { flag, integer, type Kind, optionsOf, text } from '../core/options.ts'
import type { AdminOf } from './admin.ts'

export interface PlanOptions {
  /** The nodes to add, each as `ID` or `ID:ZONE`. */
  readonly add?: readonly string[] | undefined
  readonly remove?: readonly string[] | undefined
  readonly replicationFactor?: number | undefined
  readonly shardCount?: number | undefined
}

export interface FactorOptions {
  /** Confirms that shards may lose replicas, and so survive fewer failures. */
  readonly allowLowering?: boolean | undefined
  /** Allows raising the replication factor above the number of nodes. */
  readonly allowUnderReplicated?: boolean | undefined
  /** Proceeds even if that breaks the rule on disk space or zones. */
  readonly force?: boolean | undefined
}

export interface ShardCountOptions {
  /** Proceeds even if a geo fence would then append an object's later events to a different partition than its earlier events. */
  readonly force?: boolean | undefined
}

export interface LeaveOptions {
  /** Proceeds even if fewer nodes remain than the replication factor. */
  readonly allowUnderReplicated?: boolean | undefined
  /** Proceeds even if that breaks the rule on disk space, zones or pins. */
  readonly force?: boolean | undefined
}

export interface MoveOptions {
  /** The node that loses its replica. If this is set, all replicas of the shard are pinned. By default, the cluster chooses the node. */
  readonly from?: string | undefined
}

export interface PlacementInfo {
  readonly replicationFactor: number
  readonly shardCount: number
  /** Whether the cluster doubles its shards by itself. */
  readonly isShardCountAuto: boolean
  /** The doubling that is due or in progress. */
  readonly doubling: DoublingStatus | null
  readonly pins: readonly {
    readonly shard: number
    readonly nodeId: string
    readonly role: PinRole
    readonly state: PinState
  }[]
}

const factors = integer(1, replicationFactorMax)
const shards = integer(0, shardCountMax - 1)
const counts: Kind<number> = {
  accepted: `a power of two from 1 to ${shardCountMax}`,
  read: value => (typeof value === 'number' && isShardCount(value) ? value : undefined),
}
const names: Kind<string[]> = {
  accepted: 'an array of strings',
  read: value => (Array.isArray(value) && value.every(each => typeof each === 'string') ? value : undefined),
}

/** A change resolves when it is committed. Replicas then move in the background. */
export class Placement {
  private readonly admin: AdminOf

  constructor(admin: AdminOf) {
    this.admin = admin
  }

  async describe(): Promise<PlacementInfo> {
    const status = await this.admin('PLACEMENT').status({ current: true })
    return {
      replicationFactor: status.replicationFactor ?? 0,
      shardCount: status.shards.length,
      isShardCountAuto: status.shardCountAuto === true,
      doubling: status.rebalance?.doubling ?? null,
      pins: status.pins.map(({ shardId, nodeId, role, state }) => ({
        shard: shardId,
        nodeId,
        role: role as PinRole,
        state: state as PinState,
      })),
    }
  }

  /** Returns what the change would move, without making it. */
  async plan(options?: PlanOptions): Promise<RebalancePlan> {
    const name = 'REBALANCE PLAN'
    const known = { add: names, remove: names, replicationFactor: factors, shardCount: counts }
    const { add = [], remove = [], replicationFactor, shardCount } = optionsOf(options, known, name)
    const request = { add: add.map(parseNewNode), remove, replicationFactor, shardCount }
    const plan = await this.admin(name).planRebalance(request)
    return {
      ...plan,
      brokenRules: plan.brokenRules as BrokenRule[],
      bytes: Number(plan.bytes),
      moves: plan.moves.map(({ shardId, fromNodeId, toNodeId, bytes }) => ({
        shard: shardId,
        from: fromNodeId || null,
        to: toNodeId || null,
        bytes: Number(bytes),
      })),
      nodes: plan.nodes.map(({ doublingBytes, ...node }) => ({
        ...node,
        ...(doublingBytes !== undefined && { doublingBytes: Number(doublingBytes) }),
        bytesBefore: Number(node.bytesBefore),
        bytesAfter: Number(node.bytesAfter),
      })),
    }
  }

  async setReplicationFactor(factor: number, options?: FactorOptions): Promise<void> {
    const name = 'REPLICATION FACTOR'
    const known = { allowLowering: flag, allowUnderReplicated: flag, force: flag }
    const {
      allowLowering = false,
      allowUnderReplicated = false,
      force = false,
    } = optionsOf(options, known, name)
    await this.admin(name).setReplicationFactor({
      replicationFactor: argument(name, 'factor', factors, factor),
      allowLowering,
      allowUnderReplicated,
      force,
    })
  }

  /** Doubles the shards until there are `count`. Passing the current count cancels a doubling, and `auto` lets the cluster choose. */
  async setShardCount(count: number | 'auto', options?: ShardCountOptions): Promise<void> {
    const name = 'SHARD COUNT'
    const { force } = optionsOf(options, { force: flag }, name)
    const shardCount = count === 'auto' ? undefined : argument(name, 'count', counts, count)
    await this.admin(name).setShardCount({ shardCount, auto: count === 'auto', force })
  }

  /** Moves the replicas of one node or several to the others, and then removes those nodes from the cluster. */
  async leave(nodes: string | readonly string[], options?: LeaveOptions): Promise<void> {
    const [node, ...others] = [nodes].flat()
    const { allowUnderReplicated = false, force = false } = optionsOf(
      options,
      { allowUnderReplicated: flag, force: flag },
      'LEAVE',
    )
    const nodeId = argument('LEAVE', 'node', text, node)
    const otherNodeIds = others.map(other => argument('LEAVE', 'node', text, other))
    const admin = this.admin('LEAVE')
    // A node of the previous release would remove only the first of the nodes, and report success.
    if (others.length > 0 && (await admin.status()).featureLevel < featureLevels.jointLeaves)
      throw rejectionOf(
        'LEAVE',
        'LEVEL_TOO_LOW',
        `several nodes need feature level ${featureLevels.jointLeaves}: finish the upgrade, or remove one node at a time`,
      )
    await admin.leave({ nodeId, otherNodeIds, allowUnderReplicated, force })
  }

  /** Cancels the removal of a node. Rejects if the node has already left. */
  async cancelLeave(node: string): Promise<void> {
    await this.admin('CANCEL LEAVE').cancelLeave({ nodeId: argument('CANCEL LEAVE', 'node', text, node) })
  }

  /** Gives the node a replica of the shard, and pins it there. */
  async moveReplica(shard: number, to: string, options?: MoveOptions): Promise<void> {
    await this.move(shard, 'replica', to, optionsOf(options, { from: text }, 'MOVE').from ?? '')
  }

  /** Makes the node lead the shard whenever it can. */
  moveLeader(shard: number, to: string): Promise<void> {
    return this.move(shard, 'leader', to, '')
  }

  /** Returns the shard, or all shards, to automatic balancing. */
  async unpin(shard: number | 'all'): Promise<void> {
    const shardId = shard === 'all' ? undefined : argument('UNPIN', 'shard', shards, shard)
    await this.admin('UNPIN').unpinShard({ shardId, all: shard === 'all' })
  }

  private async move(shard: number, role: PinRole, to: string, fromNodeId: string): Promise<void> {
    await this.admin('MOVE').moveShard({
      shardId: argument('MOVE', 'shard', shards, shard),
      role,
      toNodeId: argument('MOVE', 'to', text, to),
      fromNodeId,
    })
  }
}

function argument<Value>(
  where: string,
  name: string,
  { read, accepted }: Kind<Value>,
  given: unknown,
): Value {
  const value = read(given)
  if (value !== undefined) return value
  throw new TypeError(`${where}: ${name}: expected ${accepted}, got ${JSON.stringify(given)}`)
}
