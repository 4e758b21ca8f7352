/**
 * One fault harms only the shards that its victim leads. While a planned change moves leaders, a node crashes, freezes, is cut
 * off or loses its disk, at the worst moment of a transfer to it. No write to a shard with a healthy leader may then wait for an
 * election timeout, neither during the fault nor when the victim returns. A crash or a stop is short for every shard.
 *
 * A second fault could excuse any wait, so this runs on its own cluster.
 */
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import type { MessageKind } from '../../src/core/raft/types.ts'
import { keyIn } from './fork.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'
import { oneOf } from './transactions/calls.ts'

const shardCount = 8
const writeEveryMs = 80
const timeoutMs = 5_000
/** The shortest election timeout is 1,000 ms. */
const waitMsMax = { healthy: 450, crashedLeader: 100, stoppedLeader: 100, inFlightAtCrash: 450 }

const faults = ['crash', 'freeze', 'cut', 'stall', 'stop'] as const
/** The fault comes before the change, or when the victim is sent a `MsgTimeoutNow` or has sent a `MsgVote`. */
const moments = ['MsgTimeoutNow', 'before', 'MsgVote'] as const
/** The last two take a second node out, so they need five voters. */
const changes = ['balance', 'leave', 'join', 'stop', 'hung disk'] as const

interface Plan {
  readonly fault: (typeof faults)[number]
  readonly moment: (typeof moments)[number]
  readonly change: (typeof changes)[number]
}

/** Returns what went wrong, or null. Any 75 consecutive seeds cover every plan. */
export async function runFailover(seed: number): Promise<string | null> {
  const random = new Prng(seed)
  const plan: Plan = {
    fault: faults[seed % faults.length]!,
    moment: moments[seed % moments.length]!,
    change: changes[(seed + Math.floor(seed / (faults.length * moments.length))) % changes.length]!,
  }
  const needsFive = plan.change === 'stop' || plan.change === 'hung disk'
  const count = needsFive ? 5 : oneOf(random, plan.change === 'leave' ? [4, 5] : [3, 3, 5])
  const cluster = new SimCluster(seed, { shardCount, replicationFactor: needsFive ? 5 : 3 })
  if (!(await cluster.boot(count))) return 'failover: the cluster did not form'
  const wrong = (await new Failover(cluster, random, plan).run()) ?? cluster.violations[0]
  return wrong === undefined
    ? null
    : `failover: ${plan.fault} (${plan.moment}) during ${plan.change}: ${wrong}`
}

class Failover {
  private readonly cluster: SimCluster
  private readonly random: Prng
  private readonly plan: Plan
  /** The node that the client calls, the node that fails, and the node that the change is about. */
  private readonly called: SimMachine
  private readonly victim: SimMachine
  private readonly changed: SimMachine
  private faultAtMs: number | null = null
  private isOver = false
  /** The shards that the victim has led during its fault, and those that a node with a hung disk has led. */
  private readonly ledByVictim = new Set<number>()
  private readonly ledByHung = new Set<number>()
  private pending = 0
  private wrong: string | null = null

  constructor(cluster: SimCluster, random: Prng, plan: Plan) {
    this.cluster = cluster
    this.random = random
    this.plan = plan
    const left = [...cluster.machines]
    const draw = () => left.splice(random.below(left.length), 1)[0]!
    const metaLeader = left.findIndex(({ node }) => node!.host.group(metaGroup)?.isLeader)
    this.victim = random.next() < 0.3 ? left.splice(metaLeader, 1)[0]! : draw()
    this.called = draw()
    this.changed = draw()
  }

  async run(): Promise<string | null> {
    const { world, network, machines } = this.cluster
    const { plan, random, victim } = this
    const isBalanced = () => machines[0]!.node!.status().rebalance.leadersToMove === 0
    await world.runPatiently(world.nowMs + 10_000, isBalanced)
    for (let shard = 0; shard < shardCount; shard++) this.write(shard)
    await world.run(world.nowMs + 200 + 250 * random.next())

    if (plan.moment === 'before') this.fail()
    network.onSend = (from, sent) => {
      const has = (kind: MessageKind, holds: (to: number) => boolean) =>
        plan.moment === kind && sent.some(({ message }) => message.kind === kind && holds(message.to))
      const isVictims = (id: number) => victim.node?.host.replica(id) !== undefined
      if (has('MsgTimeoutNow', isVictims) || has('MsgVote', () => from === victim.address))
        world.at(0, () => this.fail())
    }
    this.change()
    await world.run(world.nowMs + 1_500, () => this.faultAtMs !== null)
    this.fail()
    const watch = () => {
      for (const shard of this.shardsLedBy(victim)) this.ledByVictim.add(shard)
      return this.wrong !== null
    }
    await world.run(world.nowMs + 1_200 + 1_300 * random.next(), watch)
    this.heal()
    await world.run(world.nowMs + 2_000, () => this.wrong !== null)
    this.isOver = true
    // A cut loses calls without breaking a connection. If it has also delayed one, that looks like a queue, and renews them once.
    if (!(await world.run(world.nowMs + 2 * timeoutMs, () => this.pending === 0)))
      return 'a write did not end'
    return this.wrong
  }

  private shardsLedBy({ node }: SimMachine): number[] {
    return [...(node?.host.all() ?? [])].filter(({ isLeader }) => isLeader).map(({ group }) => group)
  }

  private change(): void {
    const { cluster, called, changed, victim } = this
    switch (this.plan.change) {
      case 'balance':
        for (const machine of [called, changed])
          for (const shard of this.shardsLedBy(machine))
            machine.node!.controller.balanceLeader(shard, victim.nodeId)
        return
      case 'leave':
        // It is rejected if the meta leader is the victim.
        void called.node!.administration.leave(changed.nodeId, true).catch(() => {})
        return
      case 'join':
        void cluster
          .add()
          .start({ seeds: [called.address] })
          .catch(() => {})
        return
      case 'stop':
        void changed.stop()
        return
      case 'hung disk':
        for (const shard of this.shardsLedBy(changed)) this.ledByHung.add(shard)
        changed.disk.stall()
    }
  }

  private fail(): void {
    if (this.faultAtMs !== null) return
    const { victim } = this
    const { world, network } = this.cluster
    this.faultAtMs = world.nowMs
    for (const shard of this.shardsLedBy(victim)) this.ledByVictim.add(shard)
    switch (this.plan.fault) {
      case 'crash':
        victim.crash()
        network.resetConnections(victim.endpoint)
        return
      case 'freeze':
        victim.clock.isPaused = true
        return
      case 'cut':
        network.isolate(victim.address)
        return
      case 'stall':
        victim.disk.stall()
        return
      case 'stop':
        void victim.stop()
    }
  }

  private heal(): void {
    const { victim } = this
    this.cluster.network.heal()
    if (victim.node === null) void victim.start().catch(() => {})
    else {
      victim.clock.resume()
      victim.disk.unstall()
    }
  }

  /** The writes have no session, so one that is sent to the victim on a guess cannot be repeated elsewhere. */
  private write(shard: number): void {
    if (this.isOver) return
    const { world } = this.cluster
    const startedMs = world.nowMs
    const end = (error: Error | null) => {
      this.pending--
      const tookMs = Math.round(world.nowMs - startedMs)
      const { msMax, mayFail } = this.allowance(shard, startedMs)
      if (tookMs > msMax) this.wrong ??= `a write to shard ${shard} waited ${tookMs} ms`
      else if (error !== null && !mayFail) this.wrong ??= `a write to shard ${shard} failed: ${error.message}`
    }
    this.pending++
    const args = [keyIn(shard, shardCount), 'v'].map(text => fromUtf8(text))
    execute(this.called.node!, plainCall('SET', args, timeoutMs)).then(() => end(null), end)
    world.at(writeEveryMs * (0.5 + this.random.next()), () => this.write(shard))
  }

  private allowance(shard: number, startedMs: number): { msMax: number; mayFail: boolean } {
    const { fault, moment, change } = this.plan
    const unlimited = { msMax: Number.POSITIVE_INFINITY, mayFail: true }
    if (this.ledByHung.has(shard)) return unlimited
    // The simulated network does not report the calls that a dead process has lost, so they end by the router's own limit.
    const isInFlight = fault === 'crash' && this.faultAtMs !== null && startedMs <= this.faultAtMs
    if (isInFlight && this.ledByVictim.has(shard)) return { msMax: waitMsMax.inFlightAtCrash, mayFail: true }
    const isAlone = moment === 'before' && (change === 'balance' || change === 'join')
    if (fault === 'crash' && isAlone) return { msMax: waitMsMax.crashedLeader, mayFail: false }
    if (fault === 'stop' && isAlone) return { msMax: waitMsMax.stoppedLeader, mayFail: false }
    if (fault !== 'crash' && fault !== 'stop' && this.ledByVictim.has(shard)) return unlimited
    return { msMax: waitMsMax.healthy, mayFail: false }
  }
}
