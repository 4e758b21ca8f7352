/**
 * An operator who doubles the shards while the faults happen, and sometimes cancels that. Each phase lasts only moments, so random
 * faults would rarely hit one: this class also crashes a node, or all of them, when a node enters a phase.
 */
import type { Random } from '../../../src/base/lib/prng.ts'
import type { FaultInjector } from '../fault-injector.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'
import { hasShards } from './double-shards.ts'

/** More shards would only make a run slower. */
const shardCountMax = 8
const pauseMsMax = 2_500
const pollMs = 4
const splitCrashChance = 0.1
const finishMs = 120_000
const longCallsMs = 30_000

/** With the smallest limits, the calls of a busy cluster take longer than a hold may wait. It must succeed once the clients stop. */
export const waitsForLongCalls = ({ machines }: SimCluster) =>
  machines.some(({ node }) => node?.controller.metadata?.doubling?.waitsFor?.startsWith('long calls'))

/**
 * It waits for 30 s after the archive's last progress, which may itself follow a long wait for the storage. The copies of a backup
 * whose node has crashed are held for a minute.
 */
export const waitsForBackups = ({ machines }: SimCluster) =>
  machines.some(({ node }) =>
    /^(an archive|a backup)/.test(node?.controller.metadata?.doubling?.waitsFor ?? ''),
  )

export class DoublingOperator {
  private readonly cluster: SimCluster
  private readonly injector: FaultInjector
  private readonly random: Random
  private readonly crashChance: number
  private readonly targetCount: number
  private readonly phases = new Map<SimMachine, string>()
  private isOver = false

  constructor(cluster: SimCluster, injector: FaultInjector, random: Random) {
    this.cluster = cluster
    this.injector = injector
    this.random = random
    this.crashChance = [0, 0.05, 0.15][random.below(3)]!
    this.targetCount = Math.min(shardCountMax, cluster.settings.shardCount * (random.next() < 0.4 ? 4 : 2))
    this.next()
    this.poll()
  }

  private next(): void {
    const { cluster, random } = this
    cluster.world.at(random.next() * pauseMsMax, () => {
      if (this.isOver) return
      const isCanceled = random.next() < 0.15
      this.request(isCanceled ? cluster.settings.shardCount : this.targetCount)
      this.next()
    })
  }

  private request(count: number): void {
    const { machines, violations } = this.cluster
    const { node, clock } = machines[this.random.below(machines.length)]!
    if (node?.isServing() !== true || clock.isPaused || this.cluster.restores > 0) return
    node.controller.execute('META.SHARD_COUNT', { count, cause: 'the simulator' }).catch((error: Error) => {
      if (!('code' in error)) violations.push(`a change of the shard count threw ${error.stack}`)
    })
  }

  private poll(): void {
    const { cluster, random } = this
    if (this.isOver) return
    cluster.world.at(pollMs, () => this.poll())
    for (const machine of cluster.machines) {
      const { node } = machine
      if (node === null) continue
      const replicas = [...node.host.replicas.all()]
      const hasSplit = replicas.some(each => each.children !== null)
      const phase = `${node.controller.metadata?.doubling?.phase} ${hasSplit} ${replicas.length}`
      const isNew = phase !== this.phases.get(machine)
      this.phases.set(machine, phase)
      const chance = this.crashChance + (hasSplit ? splitCrashChance : 0)
      if (!isNew || node.controller.metadata?.doubling === undefined || random.next() >= chance) continue
      cluster.coverage.see(hasSplit ? 'crashedWhileSplitting' : 'crashedBeforeSplit')
      const victims = random.next() < 0.25 ? cluster.machines : [machine]
      for (const victim of victims) this.injector.crash(victim, random.below(1_500))
    }
  }

  /** Ends the faults. */
  end(): void {
    this.isOver = true
  }

  /** After healing, the doubling must complete under load, unless that has long calls. Returns what is wrong, or null. */
  async finish(stopClients: () => void): Promise<string | null> {
    const { cluster, targetCount } = this
    const { world, machines } = cluster
    const untilMs = world.nowMs + finishMs
    while (!hasShards(cluster, targetCount) && world.nowMs < untilMs && !world.isOver?.()) {
      this.request(targetCount)
      if (world.nowMs > untilMs - finishMs + longCallsMs && waitsForLongCalls(cluster)) stopClients()
      await world.run(world.nowMs + 1_000, () => hasShards(cluster, targetCount))
    }
    if (hasShards(cluster, targetCount)) return null
    const states = machines.map(({ node }) => [node?.controller.metadata?.doubling, node?.splits.report()])
    return `the shards did not double: ${JSON.stringify(states)}`
  }
}
