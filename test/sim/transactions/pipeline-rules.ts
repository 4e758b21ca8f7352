/**
 * Connections pipeline increments of popular and private counters, as commands, scripts and MULTIs, while a node may fail:
 * - Each increment is a change of its own, with a revision of its own, behind those that were acknowledged before it was sent.
 * - Contention fails no call, and the waiting connections share commits.
 * - A failed node delays only the calls that need its shards, and keeps no key of another shard locked.
 *
 * A second fault could excuse any wait, so this runs on its own cluster.
 */

import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { sha1Hex } from '../../../src/base/lib/digest.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { type Call, execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { TotalOrder } from '../../../src/cluster/node/total-order/total-order.ts'
import { finishLimits } from '../../../src/cluster/node/transactions/finisher.ts'
import { repliesOf } from '../../../src/core/commands/server/atomic.ts'
import type { Change } from '../../../src/core/keyspace/watch/changes.ts'
import { Session, textOf } from '../client.ts'
import { keyIn } from '../fork.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { oneOf } from './calls.ts'
import { together, type Words } from './scene.ts'

const shardCount = 8
const timeoutMs = 5_000
/** Half of the shortest election timeout, and a quarter of a lease. */
const waitMsMax = 500
const faults = ['stuck lock', 'none', 'crash', 'lost quorum', 'freeze'] as const

/** A script also needs the shard that stores it, so this returns one that is stored in one of the given shards. */
function scriptIn(shards: readonly number[], number = 0): string {
  const script = `redis.call('INCRBY', KEYS[1], 5) return redis.call('DECRBY', KEYS[1], 4) -- ${number}`
  const sha = fromUtf8(sha1Hex(fromUtf8(script)))
  return shards.includes(shardOfSlot(slotOf(sha), shardCount)) ? script : scriptIn(shards, number + 1)
}

interface Increment {
  readonly shard: number
  readonly key: string
  readonly value: string
  readonly sentMs: number
  readonly acknowledgedMs: number
}

/** Returns what went wrong, or null. Any five consecutive seeds cover every fault. */
export async function runPipelineRules(seed: number): Promise<string | null> {
  const fault = faults[seed % faults.length]!
  const cluster = new SimCluster(seed, { shardCount, replicationFactor: fault === 'lost quorum' ? 1 : 3 })
  if (!(await cluster.boot(3))) return 'pipeline rules: the cluster did not form'
  const wrong = (await new PipelineRules(cluster, new Prng(seed), fault).run()) ?? cluster.violations[0]
  return wrong === undefined ? null : `pipeline rules (${fault}): ${wrong}`
}

class PipelineRules {
  private readonly cluster: SimCluster
  private readonly random: Prng
  private readonly fault: (typeof faults)[number]
  private readonly victim: SimMachine
  private readonly survivors: readonly SimMachine[]
  private readonly increments: Increment[] = []
  /** The shards that the fault may keep waiting. */
  private affected = new Set<number>()
  private faultMs = Number.POSITIVE_INFINITY
  private script = ''
  private isOver = false
  private running = 0
  private pipelines = 0
  private wrong: string | null = null

  constructor(cluster: SimCluster, random: Prng, fault: PipelineRules['fault']) {
    this.cluster = cluster
    this.random = random
    this.fault = fault
    this.victim = oneOf(random, cluster.machines)
    this.survivors = cluster.machines.filter(each => each !== this.victim)
  }

  async run(): Promise<string | null> {
    const { world, machines } = this.cluster
    const { fault, victim, survivors } = this
    await world.runPatiently(world.nowMs + 10_000, () => victim.node!.status().rebalance.leadersToMove === 0)
    const all = Array.from({ length: shardCount }, (_, shard) => shard)
    const others = all.filter(shard => victim.node!.host.group(shard)?.isLeader !== true)
    this.script = scriptIn(others)
    if (fault === 'freeze' || fault === 'lost quorum')
      this.affected = new Set(all.filter(shard => !others.includes(shard)))
    // The locks of a coordinator that only falls silent last for its lease.
    const coordinators = this.affected.size > 0 ? survivors : machines
    for (let i = 0; i < 24; i++)
      void this.connect(coordinators[i % coordinators.length]!, i, i % 4 < 2 ? all : others)
    await world.run(world.nowMs + 60 + 40 * this.random.next())
    await world.run(world.nowMs + 500, () => this.pipelines >= 100)
    const commits = machines.reduce((sum, { node }) => sum + node!.stats().transactions_committed!, 0)
    if (commits > 0.5 * this.pipelines) return `${this.pipelines} pipelines took ${commits} commits`
    this.fail(all)
    await world.run(world.nowMs + (fault === 'none' ? 150 : 800), () => this.wrong !== null)
    this.isOver = true
    if (!(await world.run(world.nowMs + 4 * timeoutMs, () => this.running === 0)))
      return 'a pipeline did not end'
    if (fault === 'none') void this.crashAtReply(all)
    await world.run(world.nowMs + (fault === 'none' ? 1_000 : 300))
    return this.wrong ?? all.map(shard => this.checkChanges(shard)).find(each => each !== null) ?? null
  }

  private fail(shards: readonly number[]): void {
    const { world } = this.cluster
    const { victim, fault } = this
    this.faultMs = world.nowMs
    if (fault === 'freeze' || fault === 'lost quorum') victim.clock.isPaused = true
    if (fault === 'stuck lock') void this.contendForStuckKey(shards)
    if (fault === 'crash') this.crash()
  }

  private crash(): void {
    this.victim.crash()
    this.cluster.network.resetConnections(this.victim.endpoint)
  }

  /** A leader crashes with the FINISH of an acknowledged batch, and the next write reaches its successor before the repeated FINISH. */
  private async crashAtReply(shards: readonly number[]): Promise<void> {
    const coordinator = this.survivors[0]!
    const send = openConnection(this.cluster, coordinator)
    const incrementAll = (name: string, of: readonly number[]) =>
      Promise.all(of.map(shard => this.increment(send, shard, keyOf(shard, name), false, false)))
    const lost = shards.find(shard => this.victim.node!.host.group(shard)?.isLeader)!
    await this.pause(50)
    // If the question whether a notice has arrived overtakes that notice, the reply waits for the FINISH instead.
    for (let attempt = 0; attempt < 12; attempt++) {
      const startedMs = this.cluster.world.nowMs
      await incrementAll('earlier', shards)
      if (this.cluster.world.nowMs < startedMs + finishLimits.delayMs) break
    }
    this.crash()
    const { steps } = coordinator.node!.router.transactions
    const { finish } = steps
    steps.finish = (...args) => this.pause(100).then(() => finish.apply(steps, args))
    // A write that is sent at the instant of the reply would count as concurrent.
    await this.pause(1)
    await incrementAll('later', [lost])
  }

  /** A transaction keeps a key locked, and one more connection on each node pipelines that key and a popular one. */
  private async contendForStuckKey([first, second]: readonly number[]): Promise<void> {
    const node = this.victim.node!
    const stuck = [keyOf(first!, 'stuck'), keyOf(second!, 'stuck')] as const
    const { steps } = node.router.transactions
    const { call } = steps
    const isStuck = (args: readonly Uint8Array[]) => Buffer.from(args[0]!).includes(stuck[1])
    steps.call = (shard, command, args, ...rest) =>
      isStuck(args) ? new Promise(() => {}) : call.call(steps, shard, command, args, ...rest)
    execute(node, callOf(['MSET', stuck[0], '0', stuck[1], '0'])).catch(() => {})
    await this.pause(5)
    for (const machine of this.cluster.machines) {
      const send = openConnection(this.cluster, machine)
      for (const key of [keyOf(second!, 'beside'), stuck[0]]) send(['INCR', key]).catch(() => {})
    }
  }

  private pause(ms: number): Promise<void> {
    return new Promise(resolve => this.cluster.world.at(ms, resolve))
  }

  private async connect(machine: SimMachine, number: number, shards: readonly number[]): Promise<void> {
    const { random } = this
    const send = openConnection(this.cluster, machine)
    const mayFail = machine === this.victim && this.fault === 'crash'
    const isSpared = shards.every(shard => !this.affected.has(shard))
    // One that waits for a failed shard also delays those that queue for its keys.
    const popular = isSpared ? 'popular' : 'also popular'
    if (!mayFail) this.running++
    while (!this.isOver && shards.length > 1) {
      const hasScripts = number % 6 === 5
      const pipeline = Array.from({ length: 2 + random.below(4) }, () => {
        const shard = oneOf(random, shards)
        const key = keyOf(shard, random.next() < 0.3 ? popular : `private ${number}`)
        return this.increment(
          send,
          shard,
          key,
          hasScripts,
          mayFail || (!isSpared && this.fault === 'lost quorum'),
        )
      })
      const waitedMs = Math.max(...(await Promise.all(pipeline)))
      if (isSpared && !mayFail && waitedMs > waitMsMax)
        this.wrong ??= `a pipeline waited ${Math.round(waitedMs)} ms`
      this.pipelines++
      // A slower pace keeps the history within the ring of changes.
      await this.pause(this.cluster.world.nowMs < this.faultMs + 50 ? 0.2 : 40 * random.next())
    }
    if (!mayFail) this.running--
  }

  /** Returns how long the call took. The script and MULTI write a value in between that no watch may see. */
  private async increment(
    send: ReturnType<typeof openConnection>,
    shard: number,
    key: string,
    mayBeScript: boolean,
    mayFail: boolean,
  ): Promise<number> {
    const { world } = this.cluster
    const sentMs = world.nowMs
    const multi = together('KEY.EXEC', [
      ['INCRBY', key, '5'],
      ['DECRBY', key, '4'],
    ])
    const words = oneOf<Words>(this.random, [
      ['INCR', key],
      multi,
      mayBeScript ? ['EVAL', this.script, '1', key] : ['INCR', key],
    ])
    try {
      const { reply } = await send(words)
      const value = textOf(words === multi ? repliesOf(reply)[1]! : reply)!
      this.increments.push({ shard, key, value, sentMs, acknowledgedMs: world.nowMs })
    } catch (error) {
      if (!mayFail) this.wrong ??= `${words[0]} failed: ${(error as Error).message}`
    }
    return world.nowMs - sentMs
  }

  private checkChanges(shard: number): string | null {
    const replica = this.survivors.flatMap(({ node }) => node!.host.group(shard) ?? []).at(0)
    if (replica === undefined) return null
    const locked = replica.locks.holders
      .values()
      .flatMap(({ locks }) => [...locks.keys()])
      .find(key => !key.includes('stuck'))
    if (locked !== undefined) return `${locked} is still locked`
    const target = { kind: 'prefix', prefix: '' } as const
    const { changes } = replica.changes.read(
      replica.changes.start,
      replica.revision,
      target,
      Number.POSITIVE_INFINITY,
    )
    const revisions = new Map<string, number>()
    const latest = new Map<string, Change>()
    for (const [i, change] of changes.entries()) {
      const [key, value] = [change.key, toUtf8(change.value!)]
      const before = latest.get(key)
      if (change.index === changes[i - 1]?.index) return `two calls share revision ${change.index}`
      if (before !== undefined && Number(value) !== Number(toUtf8(before.value!)) + 1)
        return `a watch sees ${key} change from ${toUtf8(before.value!)} to ${value}`
      latest.set(key, change)
      revisions.set(`${key} ${value}`, change.index)
    }
    const revisionOf = ({ key, value }: Increment) => revisions.get(`${key} ${value}`) ?? 0
    const increments = this.increments.filter(each => each.shard === shard)
    const missing = increments.find(each => revisionOf(each) === 0)
    if (missing !== undefined) return `no watch sees ${missing.key} become ${missing.value}`
    let firstLater: Increment | undefined
    for (const each of increments.sort((a, b) => revisionOf(a) - revisionOf(b))) {
      if (firstLater !== undefined && each.acknowledgedMs < firstLater.sentMs)
        return `a watch sees ${firstLater.key} before ${each.key}, which was acknowledged earlier`
      if (each.sentMs > (firstLater?.sentMs ?? 0)) firstLater = each
    }
    return null
  }
}

/** Returns a function that pipelines a call, as a Redis connection to a main port does. */
export function openConnection(cluster: SimCluster, { node }: SimMachine) {
  const session = new Session(cluster, 0)
  const takeSequence = () => {
    const use = session.start()
    return {
      ...use,
      id: Buffer.from(use.id),
      ackedBelow: () => use.ackedBelow,
      settle: () => session.end(use),
    }
  }
  const order = new CallOrder()
  const totalOrder = new TotalOrder({ takeSequence, isBackedUp: () => false })
  return (words: Words) => {
    const use = session.start()
    const call: Call = { ...callOf(words), session: use, isSessionOwn: true, order, totalOrder }
    return execute(node!, call).finally(() => session.end(use))
  }
}

export const keyOf = (shard: number, name: string) => `{${keyIn(shard, shardCount)}}${name}`

const callOf = ([command, ...args]: Words) => plainCall(command, args.map(fromUtf8), timeoutMs)
