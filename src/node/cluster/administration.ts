import { isTransient, RoundhouseError } from '../../errors.ts'
import { featureLevels } from '../../feature-levels.ts'
import { sleep } from '../../lib/clock.ts'
import type { ReplaceRequest } from '../../metadata/commands.ts'
import { metaGroup } from '../../metadata/metadata.ts'
import type { NodeOptions } from '../node-options.ts'
import { requireJoined } from '../require.ts'
import type { Controller } from './controller.ts'
import type { NodeTable } from './node-table.ts'
import type { VerifyResult } from './ports.ts'
import type { Verifier } from './verifier.ts'

/**
 * Operator actions: removing and replacing nodes, pausing rebalancing, and verifying replicas. Each one is retried
 * across an election.
 */
export class Administration {
  private readonly options: NodeOptions
  private readonly controller: Controller
  private readonly nodes: NodeTable
  private readonly verifier: Verifier

  constructor(options: NodeOptions, controller: Controller, nodes: NodeTable, verifier: Verifier) {
    this.options = options
    this.controller = controller
    this.nodes = nodes
    this.verifier = verifier
  }

  /** Runs a metadata command. */
  execute<Response>(command: string, request: unknown): Promise<Response> {
    return this.retry(() => this.controller.execute<Response>(command, request))
  }

  private async retry<Response>(work: () => Promise<Response>): Promise<Response> {
    const { clock, messageTimeoutMs } = this.options
    const untilMs = clock.now() + messageTimeoutMs
    for (;;) {
      try {
        return await work()
      } catch (error) {
        if (!isTransient(error) || clock.now() > untilMs) throw error
        await sleep(clock, 100)
      }
    }
  }

  async leave(node: string, allowUnderReplicated: boolean): Promise<void> {
    const { nodes, settings } = requireJoined(this.controller.metadata)
    const members = nodes.filter(each => each.state === 'member')
    const known = nodes.find(each => each.nodeId === node && each.state !== 'left')
    if (known === undefined)
      throw new RoundhouseError('UNKNOWN_NODE', { node, known: members.map(each => each.nodeId).join(' ') })
    const left = members.filter(each => each !== known).length
    if (left === 0) throw new RoundhouseError('LEAVE_REFUSED', { node, why: 'it is the last member' })
    const { replicationFactor } = settings
    if (left < replicationFactor && members.length >= replicationFactor && !allowUnderReplicated)
      throw new RoundhouseError('LEAVE_REFUSED', {
        node,
        why: `${left} members would be left for a replication factor of ${replicationFactor}; pass --allow-under-replicated to remove it anyway`,
      })
    await this.execute('META.STATE', { nodeId: node, state: 'leaving' })
  }

  /**
   * Abandons a dead node's data directory. If the node replaces itself, it may return with an empty directory. If
   * another member replaces it, its replicas move as they do for any node that leaves.
   */
  async replace(dead: string, replacement: string): Promise<void> {
    const metadata = requireJoined(this.controller.metadata)
    const nodes = metadata.nodes.filter(each => each.state !== 'left')
    for (const node of [dead, replacement])
      if (!nodes.some(each => each.nodeId === node))
        throw new RoundhouseError('UNKNOWN_NODE', { node, known: nodes.map(each => each.nodeId).join(' ') })
    if (!this.nodes.isDown(dead))
      throw new RoundhouseError('REPLACE_REFUSED', {
        node: dead,
        why: 'it is not dead; use leave instead, or stop it and wait until status shows it as dead',
      })
    if (dead === replacement) {
      const lost = nodes.find(each => each.nodeId === dead)!
      const request: ReplaceRequest = { nodeId: dead }
      await this.execute(
        'META.REPLACE',
        metadata.level < featureLevels.replacedStores ? request : { ...request, storeId: lost.storeId },
      )
      return
    }
    if (nodes.find(each => each.nodeId === replacement)?.state !== 'member' || this.nodes.isDown(replacement))
      throw new RoundhouseError('REPLACE_REFUSED', {
        node: dead,
        why: `${replacement} is not a live member`,
      })
    await this.execute('META.STATE', { nodeId: dead, state: 'leaving' })
  }

  async verify(shard: number): Promise<VerifyResult> {
    const { shardCount } = requireJoined(this.controller.metadata).settings
    if (shard !== metaGroup && !(Number.isInteger(shard) && shard >= 0 && shard < shardCount))
      throw new RoundhouseError('INVALID_ARGUMENT', {
        what: `shard ${shard}`,
        accepted: `0 to ${shardCount - 1}, or ${metaGroup} for the meta shard`,
      })
    return this.retry(() => this.verifier.verify(shard))
  }

  /** Resolves when the local metadata shows the change, or at most one second after the change was committed. */
  async pauseRebalance(isPaused: boolean): Promise<void> {
    const { clock } = this.options
    await this.execute('META.PAUSE', { isPaused })
    const untilMs = clock.now() + 1_000
    while (this.controller.metadata?.isPaused !== isPaused && clock.now() < untilMs) await sleep(clock, 10)
  }
}
