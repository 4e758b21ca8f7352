import { invalid, isTransient, RoundhouseError } from '../../errors.ts'
import { featureLevels } from '../../feature-levels.ts'
import { sleep } from '../../lib/clock.ts'
import { metaCommands, type ReplaceRequest, type StateRequest } from '../../metadata/commands.ts'
import { requireLevel } from '../../metadata/feature-level.ts'
import {
  type ClusterMetadata,
  memberIdsOf,
  metaGroup,
  type NodeRecord,
  storeExpected,
} from '../../metadata/metadata.ts'
import { rejection } from '../../metadata/placement.ts'
import type { NodeOptions } from '../node-options.ts'
import { requireJoined } from '../require.ts'
import type { Controller } from './controller.ts'
import type { NodeTable } from './node-table.ts'
import type { PlacementChanges } from './placement-changes.ts'
import { objection, type Waivers } from './placement-rules.ts'
import type { VerifyResult } from './ports.ts'
import type { StopCheck } from './stop-check.ts'
import type { Verifier } from './verifier.ts'

interface Parts {
  readonly options: NodeOptions
  readonly controller: Controller
  readonly nodes: NodeTable
  readonly verifier: Verifier
  /** What a decision is based on. These two fail on a node that reaches no majority. */
  readonly placement: Pick<PlacementChanges, 'catchUp' | 'preview'>
  readonly stopCheck: Pick<StopCheck, 'witnessOf'>
}

/** An attempt fails only if a conflicting change has succeeded. */
const attemptsMax = 1_024

/**
 * Operator actions: removing and replacing nodes, pausing rebalancing, and verifying replicas. Each one is retried
 * across an election.
 */
export class Administration {
  private readonly parts: Parts

  constructor(parts: Parts) {
    this.parts = parts
  }

  /** Runs a metadata command. A guarded one (metadata/late-requests.ts) is repeated until its epoch is recent enough. */
  async execute<Response>(command: string, request: unknown): Promise<Response> {
    const { controller, options } = this.parts
    const send = (sent: unknown) => this.retry(() => controller.execute<Response>(command, sent))
    const { level = 1, epoch = 0 } = controller.metadata ?? {}
    // An earlier release would store the epoch as a part of a fence.
    if (level < featureLevels.guardedRequests || !('isGuarded' in (metaCommands.get(command) ?? {})))
      return send(request)
    const requestId = Math.floor(options.random.next() * 2 ** 48)
    for (let attempt = 0, seenEpoch = epoch; attempt < attemptsMax; attempt++) {
      const response = await send({ ...(request as object), seenEpoch, requestId })
      const { missedEpoch } = response as { readonly missedEpoch?: number }
      if (missedEpoch === undefined) return response
      seenEpoch = missedEpoch
    }
    throw new RoundhouseError('OUTCOME_UNKNOWN', { why: `other requests keep conflicting with ${command}` })
  }

  private async retry<Response>(work: () => Promise<Response>): Promise<Response> {
    const { clock, messageTimeoutMs } = this.parts.options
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

  /** Starts draining the node, unless that breaks a placement rule that the request does not waive. */
  leave(node: string, allowUnderReplicated: boolean, isForced = false): Promise<void> {
    const waivers = {
      replication_factor: allowUnderReplicated,
      disk_space: isForced,
      zones: isForced,
      pins: isForced,
    }
    return this.remove(node, waivers, why => new RoundhouseError('LEAVE_REFUSED', { node, why }))
  }

  private async remove(node: string, waivers: Waivers, reject: (why: string) => Error): Promise<void> {
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      const { nodes } = await this.current()
      const members = memberIdsOf(nodes)
      const known = recordOf(nodes, node)
      if (known.state === 'leaving') return
      if (members.every(member => member === node)) throw reject('it is the last member')
      const { brokenRules } = await this.parts.placement.preview({
        add: [],
        remove: [node],
        replicationFactor: null,
      })
      // A move to a node that is down only waits, and the leaving node keeps its votes meanwhile.
      const why = objection(brokenRules, { ...waivers, nodes_up: true })
      if (why !== null) throw reject(why)
      const request: StateRequest = { nodeId: node, state: 'leaving', members, cancels: known.cancels }
      const { state } = await this.execute<NodeRecord>('META.STATE', request)
      if (state === 'leaving' || state === 'left') return
    }
    throw reject('other requests keep changing the members')
  }

  /** Makes a leaving node a member again. It does nothing for a node that is not leaving. */
  async cancelLeave(node: string): Promise<void> {
    requireLevel(await this.current(), 'canceling a leave', featureLevels.canceledLeaves)
    const { state } = await this.execute<NodeRecord>('META.STAY', { nodeId: node })
    if (state === 'left')
      throw rejection(
        `cancel the removal of ${node}`,
        'it has already left; it can rejoin with an empty data directory',
      )
    await this.parts.placement.catchUp()
  }

  /**
   * Abandons a dead node's data directory. If the node replaces itself, it may return with an empty directory. If
   * another member replaces it, its replicas move as they do for any node that leaves.
   */
  async replace(dead: string, replacement: string): Promise<void> {
    const reject = (why: string) => new RoundhouseError('REPLACE_REFUSED', { node: dead, why })
    const { nodes, level } = await this.current()
    const [lost, successor] = [recordOf(nodes, dead), recordOf(nodes, replacement)]
    if (!this.parts.nodes.isDown(dead))
      throw reject('it is not dead; use leave instead, or stop it and wait until status shows it as dead')
    // Just after a partition has healed, this node has a majority again but still considers the others dead.
    const witness = lost.storeId === storeExpected ? null : await this.parts.stopCheck.witnessOf(dead)
    if (witness !== null) throw reject(`it is not dead: ${witness} still hears from it`)
    if (dead === replacement) {
      const request: ReplaceRequest = { nodeId: dead }
      await this.execute(
        'META.REPLACE',
        level < featureLevels.replacedStores ? request : { ...request, storeId: lost.storeId },
      )
      return
    }
    if (successor.state !== 'member' || this.parts.nodes.isDown(replacement))
      throw reject(`${replacement} is not a live member`)
    await this.remove(dead, {}, why => reject(`${why}, or use leave, which can waive the rule`))
  }

  /** The metadata with every change that was acknowledged before. Throws NO_MAJORITY. */
  private async current(): Promise<ClusterMetadata> {
    await this.parts.placement.catchUp()
    return requireJoined(this.parts.controller.metadata)
  }

  async verify(shard: number): Promise<VerifyResult> {
    const { shardCount } = requireJoined(this.parts.controller.metadata).settings
    if (shard !== metaGroup && !(Number.isInteger(shard) && shard >= 0 && shard < shardCount))
      throw invalid(`shard ${shard}`, `0 to ${shardCount - 1}, or ${metaGroup} for the meta shard`)
    return this.retry(() => this.parts.verifier.verify(shard))
  }

  /** Resolves when the local metadata shows the change, or at most one second after the change was committed. */
  async pauseRebalance(isPaused: boolean): Promise<void> {
    const { clock } = this.parts.options
    await this.execute('META.PAUSE', { isPaused })
    const untilMs = clock.now() + 1_000
    while (this.parts.controller.metadata?.isPaused !== isPaused && clock.now() < untilMs)
      await sleep(clock, 10)
  }
}

function recordOf(nodes: readonly NodeRecord[], node: string): NodeRecord {
  const present = nodes.filter(({ state }) => state !== 'left')
  const found = present.find(({ nodeId }) => nodeId === node)
  if (found !== undefined) return found
  throw new RoundhouseError('UNKNOWN_NODE', { node, known: present.map(({ nodeId }) => nodeId).join(' ') })
}
