/**
 * An operator who changes the replication factor, and moves and unpins shards, while the faults happen. Nodes restart with the
 * original factor in their settings. The invariants and the history are checked as in any run. After healing:
 *
 * - Every shard has exactly the voters and learners of the factor, and the meta shard has its own.
 * - Every pin holds, and none names a node that has left.
 */

import { votersFor } from '../../src/base/api/voters.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import type { SimCluster } from './sim-cluster.ts'
import type { Sometimes } from './sometimes.ts'
import type { Fault, FaultKind } from './swarm.ts'
import { oneOf } from './transactions/calls.ts'

const pauseMsMax = 1_200
/** The time that leaders may take to reach their pins once no replica moves. */
const leadersMs = 20_000
const answersMs = 60_000
/** The injector starts these only where three voters can outvote the victim, which must then remain so. */
const needThreeVoters: ReadonlySet<FaultKind> = new Set([
  'corruption',
  'misdirected',
  'row-corruption',
  'wipe',
  'wall-step',
  'older-release',
  'rolling-upgrade',
])

export class PlacementOperator {
  private readonly cluster: SimCluster
  private readonly random: Prng
  private readonly factors: readonly number[]
  /** The requests without an answer. One ends with its process. */
  private readonly requests = new Set<{ readonly node: Node }>()
  private isOver = false

  constructor(cluster: SimCluster, random: Prng, faults: readonly Fault[]) {
    this.cluster = cluster
    this.random = random
    this.factors = faults.some(({ kind }) => needThreeVoters.has(kind)) ? [3, 4, 5, 7] : [1, 2, 3, 4, 5, 7]
    this.next()
  }

  end(): void {
    this.isOver = true
  }

  private next(): void {
    this.cluster.world.at(this.random.next() * pauseMsMax, () => {
      if (this.isOver) return
      const { node, clock } = oneOf(this.random, this.cluster.machines)
      if (node?.isServing() === true && !clock.isPaused) this.send({ node })
      this.next()
    })
  }

  private send(request: { readonly node: Node }): void {
    this.requests.add(request)
    this.act(request.node)
      .catch(error => this.rejected(error))
      .finally(() => this.requests.delete(request))
  }

  /**
   * A request waits for a silent node's sizes before it is proposed. Until it is answered, it may take effect after any
   * later one, so neither the check nor the reset can start. Returns false if one is never answered.
   */
  async awaitAnswers(): Promise<boolean> {
    const { world, machines } = this.cluster
    const isRunning = (node: Node) => machines.some(machine => machine.node === node)
    const areAnswered = () => ![...this.requests].some(({ node }) => isRunning(node))
    return areAnswered() || world.run(world.nowMs + answersMs, areAnswered)
  }

  private async act(node: Node): Promise<void> {
    const { random, cluster } = this
    const { shards, replicationFactor = 0 } = node.status()
    const { shardId: shard, voters } = oneOf(random, shards)
    const to = oneOf(random, cluster.machines).nodeId
    const draw = random.next()
    let seen: Sometimes | null = null
    if (draw < 0.4) {
      const factor = oneOf(random, this.factors)
      await node.placement.setFactor({ factor, allowLowering: true, allowUnderReplicated: true })
      if (factor !== replicationFactor) seen = factor > replicationFactor ? 'factorRaised' : 'factorLowered'
    } else if (draw < 0.85) {
      const role = draw < 0.55 ? 'leader' : 'replica'
      const from = draw > 0.65 ? oneOf(random, voters) : null
      await node.placement.move({ shard, role, to, from })
    } else await node.placement.unpin(random.next() < 0.5 ? shard : null)
    if (seen !== null) cluster.coverage.see(seen)
  }

  /** Many requests are impossible or meet a fault. Only an unexpected error is a bug. */
  private rejected(error: Error): void {
    if (!('code' in error)) this.cluster.violations.push(`a change of the placement threw ${error.stack}`)
  }

  /** Called when the cluster has settled. Returns what is wrong, or null. */
  async check(): Promise<string | null> {
    const { world } = this.cluster
    await world.run(world.nowMs + leadersMs, () => this.wrong() === null)
    return this.wrong()
  }

  private wrong(): string | null {
    for (const { nodeId, node } of this.cluster.machines) {
      if (node === null) continue
      const { shards, meta, nodes, pins = [], replicationFactor: factor = 0 } = node.status()
      const replicas = Math.min(factor, nodes.length)
      const wanted = votersFor(factor, nodes.length)
      for (const { shardId, voters, learners } of shards)
        if (voters.length !== wanted || learners.length !== replicas - wanted)
          return `${nodeId}: at factor ${factor}, shard ${shardId} has voters ${voters} and learners ${learners}`
      if (meta.voters.length !== votersFor(Math.max(5, factor), nodes.length))
        return `${nodeId}: at factor ${factor}, the meta shard has voters ${meta.voters}`
      for (const { shard, nodeId: pinned, role, state } of pins) {
        const { leader, voters, learners } = shards[shard]!
        const isHeld = role === 'leader' ? leader === pinned : [...voters, ...learners].includes(pinned)
        if (!isHeld || state !== 'placed')
          return `${nodeId}: the ${role} of shard ${shard} is pinned to ${pinned} and ${state}`
        this.cluster.coverage.see('pinHeld')
      }
    }
    return null
  }

  /** Restores the original placement rules, on which the final scenarios rely. Returns false if that fails. */
  async undo(): Promise<boolean> {
    const { world, machines, settings } = this.cluster
    const factor = settings.replicationFactor
    const { placement } = machines.find(({ node }) => node?.isServing())!.node!
    let isDone = false
    const attempt = () =>
      placement
        .unpin(null)
        .then(() => placement.setFactor({ factor, allowLowering: true, allowUnderReplicated: true }))
        .then(
          () => {
            isDone = true
          },
          () => world.at(pauseMsMax, () => void attempt()),
        )
    void attempt()
    const isKnown = () =>
      machines.every(
        ({ node }) => (node?.controller.metadata?.settings.replicationFactor ?? factor) === factor,
      )
    return world.run(world.nowMs + leadersMs, () => isDone && isKnown())
  }
}
