import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { pollUntil } from '../../../base/lib/clock.ts'
import {
  hasStartedLeaving,
  type LeaveRequest,
  type ReplaceRequest,
  type StateRequest,
} from '../../../core/metadata/commands.ts'
import {
  type ClusterMetadata,
  memberIdsOf,
  metaGroup,
  type NodeRecord,
  storeExpected,
} from '../../../core/metadata/metadata.ts'
import { rejection } from '../../../core/metadata/placement.ts'
import { Component } from '../part.ts'
import type { Session } from '../ports.ts'
import { presentIds, presentNodes, requireJoined, requireNode } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { MetaRequests } from './meta-requests.ts'
import type { NodeTable } from './node-table.ts'
import type { PlacementChanges } from './placement-changes.ts'
import { objection, type Waivers } from './placement-rules.ts'
import type { MetaPlan, VerifyResult } from './ports.ts'
import type { StopCheck } from './stop-check.ts'
import type { Verifier } from './verifier.ts'

/** The response of META.STATE or of META.LEAVE. */
type Removal = NodeRecord | { readonly isOutdated?: true }

interface Options extends NodeContext {
  readonly metaRequests: Pick<MetaRequests, 'retry'>
  readonly nodes: NodeTable
  readonly verifier: Verifier
  /** The source of the metadata and previews on which a decision is based. These methods fail on a node that reaches no majority. */
  readonly placement: Pick<PlacementChanges, 'catchUp' | 'current' | 'preview'>
  readonly stopCheck: Pick<StopCheck, 'witnessOf'>
}

/**
 * Operator actions: removing and replacing nodes, pausing rebalancing, and verifying replicas. Each one is retried
 * across an election.
 */
export class Administration extends Component<Options> {
  /** Starts draining the node and the `others` together, unless that breaks a placement rule that the request does not waive. */
  async leave(
    node: string,
    allowUnderReplicated: boolean,
    isForced = false,
    session: Session | null = null,
    others: readonly string[] = [],
  ): Promise<void> {
    const waivers = {
      replication_factor: allowUnderReplicated,
      disk_space: isForced,
      zones: isForced,
      pins: isForced,
    }
    const leavers = [...new Set([node, ...others])]
    const reject = (why: string) =>
      new RoundhouseError('LEAVE_REFUSED', { node: leavers.join(' with '), why })
    await this.options.decide(session, () => this.planRemoval(leavers, waivers, reject))
  }

  private async planRemoval(
    leavers: readonly string[],
    waivers: Waivers,
    reject: (why: string) => Error,
  ): Promise<MetaPlan<Removal>> {
    const { nodes } = await this.options.placement.current()
    const members = memberIdsOf(nodes)
    const known = leavers.map(node => recordOf(nodes, node))
    const pending = known
      .filter(({ state }) => state !== 'leaving')
      .map(({ nodeId, cancels }) => ({ nodeId, cancels }))
    if (pending.length === 0) return { response: known[0]! }
    if (members.every(member => leavers.includes(member)))
      throw reject(leavers.length === 1 ? 'it is the last member' : 'no member would remain')
    const { brokenRules } = await this.options.placement.preview({
      add: [],
      remove: leavers,
      replicationFactor: null,
    })
    // A move to a node that is down only waits, and the leaving node keeps its votes meanwhile.
    const why = objection(brokenRules, { ...waivers, nodes_up: true })
    if (why !== null) throw reject(why)
    const isOutdated = (response: Removal) =>
      'state' in response ? !hasStartedLeaving(response) : response.isOutdated === true
    if (pending.length > 1)
      return {
        command: 'META.LEAVE',
        request: { leavers: pending, members } satisfies LeaveRequest,
        isOutdated,
      }
    const request: StateRequest = { ...pending[0]!, state: 'leaving', members }
    return { command: 'META.STATE', request, isOutdated }
  }

  /** Makes a leaving node a member again. It does nothing for a node that is not leaving. */
  async cancelLeave(node: string, session: Session | null = null): Promise<void> {
    await this.options.placement.current()
    const plan = () => ({ command: 'META.STAY', request: { nodeId: node } })
    const { response } = await this.options.decide<NodeRecord>(session, plan)
    if (response.state === 'left')
      throw rejection(
        `cancel the removal of ${node}`,
        'it has already left; it can rejoin with an empty data directory',
      )
    await this.options.placement.catchUp()
  }

  /**
   * Abandons a dead node's data directory. If the node replaces itself, it may return with an empty directory. If
   * another member replaces it, its replicas move as they do for any node that leaves.
   */
  async replace(dead: string, replacement: string, session: Session | null = null): Promise<void> {
    await this.options.decide(session, () => this.planReplacement(dead, replacement))
  }

  private async planReplacement(dead: string, replacement: string): Promise<MetaPlan<Removal>> {
    const reject = (why: string) => new RoundhouseError('REPLACE_REFUSED', { node: dead, why })
    const { nodes } = await this.options.placement.current()
    const [lost, successor] = [recordOf(nodes, dead), recordOf(nodes, replacement)]
    if (!this.options.nodes.isDown(dead))
      throw reject('it is not dead; use leave instead, or stop it and wait until status shows it as dead')
    // Just after a partition has healed, this node has a majority again but still considers the others dead.
    const witness = lost.storeId === storeExpected ? null : await this.options.stopCheck.witnessOf(dead)
    if (witness !== null) throw reject(`it is not dead: ${witness} still hears from it`)
    if (dead === replacement) {
      const request: ReplaceRequest = { nodeId: dead, storeId: lost.storeId }
      return { command: 'META.REPLACE', request }
    }
    if (successor.state !== 'member' || this.options.nodes.isDown(replacement))
      throw reject(`${replacement} is not a live member`)
    return this.planRemoval([dead], {}, why => reject(`${why}, or use leave, which can waive the rule`))
  }

  async verify(shard: number): Promise<VerifyResult> {
    const { shardCount } = requireJoined(this.options.metadata()).settings
    if (shard !== metaGroup && !(Number.isInteger(shard) && shard >= 0 && shard < shardCount))
      throw invalid(`shard ${shard}`, `0 to ${shardCount - 1}, or ${metaGroup} for the meta shard`)
    return this.options.metaRequests.retry(() => this.options.verifier.verify(shard))
  }

  async pauseRebalance(isPaused: boolean, session: Session | null = null): Promise<void> {
    await this.options.decide(session, () => ({ command: 'META.PAUSE', request: { isPaused } }))
    await this.awaitLocally(metadata => metadata.isPaused === isPaused)
  }

  /** At full speed, moves do not yield to clients. */
  async setRebalanceSpeed(isFullSpeed: boolean, session: Session | null = null): Promise<void> {
    await this.options.decide(session, () => ({ command: 'META.SPEED', request: { isFullSpeed } }))
    await this.awaitLocally(metadata => (metadata.isFullSpeed ?? false) === isFullSpeed)
  }

  /** Resolves when the local metadata shows a change that has been committed, or after one second. */
  private async awaitLocally(isShown: (metadata: ClusterMetadata) => boolean): Promise<void> {
    const { clock, metadata } = this.options
    await pollUntil(clock, () => metadata() !== null && isShown(metadata()!), 1_000, 10)
  }
}

function recordOf(nodes: readonly NodeRecord[], node: string): NodeRecord {
  requireNode(node, presentIds({ nodes }))
  return presentNodes({ nodes }).find(({ nodeId }) => nodeId === node)!
}
