/**
 * One slow command harms nothing else. While long scripts stall a shard for several session timeouts, the other shards serve, and
 * the healthy members of its consumer groups stay. A member that has crashed is still removed.
 *
 * Any fault could excuse a failed call or a lost member, so this runs on its own cluster without faults.
 */

import { Prng } from '../../../src/base/lib/prng.ts'
import type { KafkaDescription } from '../../../src/core/keyspace/groups/kafka/messages.ts'
import { keyIn } from '../fork.ts'
import { longScript } from '../long-runs.ts'
import { callOf, type Sent, send, settle } from '../scripted-calls.ts'
import { SimCluster } from '../sim-cluster.ts'
import { oneOf, valuesOf } from '../transactions/calls.ts'
import { KafkaMember, type Member, NativeMember } from './members.ts'

const shardCount = 4
const sessionMs = 3_000
/** Native groups get their grace period only if the sweep is five seconds late. */
const stallMs = { min: 9_000, max: 14_000 }
/** Calls that involve no stalled shard must succeed within this time. */
const promptMs = 1_000
/** A transaction that waits for the stalled shard must have released its keys in other shards by then. */
const releaseMs = 3_000
const sweepRows = 100

/** A script that changes nothing, or fails, leaves no trace of its stall in the log. */
const endings = ["return redis.call('incrby', KEYS[1], 1)", 'return 1', "error('failed')"]

const keyOf = (shard: number, name: string) => `{${keyIn(shard, shardCount)}}${name}`

/** Returns what went wrong, or null. */
export async function runStall(seed: number): Promise<string | null> {
  const random = new Prng(seed)
  const cluster = new SimCluster(seed, { shardCount, cleanupIntervalMs: 10_000 })
  if (!(await cluster.boot(oneOf(random, [1, 3, 3])))) return 'stall: the cluster did not form'
  const wrong = (await new Stall(cluster, random).run()) ?? cluster.violations[0]
  return wrong === undefined ? null : `stall: ${wrong}`
}

class Stall {
  private readonly cluster: SimCluster
  private readonly random: Prng
  /** The highest shard of a transaction is its primary shard, so this one has both roles. */
  private readonly stalled: number
  private readonly healthy: readonly number[]
  private readonly kafkaGroup: string

  constructor(cluster: SimCluster, random: Prng) {
    this.cluster = cluster
    this.random = random
    this.stalled = 1 + random.below(shardCount - 2)
    this.healthy = Array.from({ length: shardCount }, (_, shard) => shard).filter(
      each => each !== this.stalled,
    )
    this.kafkaGroup = keyOf(this.stalled, 'kafka')
  }

  async run(): Promise<string | null> {
    const { cluster, random, stalled } = this
    const crashing = this.member(KafkaMember, this.kafkaGroup, 'crashing')
    const members = ['a', 'b'].flatMap(id => [
      this.member(KafkaMember, this.kafkaGroup, id),
      this.member(NativeMember, keyOf(stalled, 'native'), id),
    ])
    for (const member of [...members, crashing]) {
      member.start()
      await this.wait(100 * random.next())
    }
    await this.wait(sessionMs * (1 + random.next()))
    crashing.crash()

    if (random.next() < 0.7) this.sweepBeforeQueuedWrites()
    const durationMs = stallMs.min + (stallMs.max - stallMs.min) * random.next()
    const endMs = cluster.world.nowMs + durationMs
    cluster.longRuns.prolongNext(stalled, durationMs)
    const script = this.send('EVAL', longScript(oneOf(random, endings)), '1', keyOf(stalled, 'counter'))
    await this.wait(100)
    const mixed = this.healthy.map(shard => {
      const keys = [keyOf(shard, 'mixed'), keyOf(stalled, `mixed${shard}`)] as const
      return { keys, sent: this.send(oneOf(random, ['MSET', 'MSETNX']), keys[0], 'value', keys[1], 'value') }
    })
    const releasedMs = cluster.world.nowMs + releaseMs
    while (cluster.world.nowMs + 2 * promptMs < endMs) {
      const wrong = await this.checkServing(cluster.world.nowMs > releasedMs ? 'mixed' : 'plain')
      if (wrong !== null) return wrong
      await this.wait(promptMs)
    }
    if (script.outcome !== 'pending') return `the script was ${script.outcome} before its time`

    // This leaves time for the rest of the session of the member that has crashed, and for a rebalance.
    await cluster.world.run(endMs + 2 * sessionMs)
    const failure = members.find(each => each.failure !== null)?.failure
    return failure ?? (await this.checkGroup()) ?? (await this.checkAtomic(mixed))
  }

  /** Makes a sweep overtake the heartbeats that will have waited, as one does that the script's writes have made due. */
  private sweepBeforeQueuedWrites(): void {
    const replicas = this.cluster.machines.map(({ node }) => node!.host.group(this.stalled))
    const leader = replicas.find(each => each?.isLeader === true)!
    const { proposeQueued } = leader
    const afterMs = this.cluster.world.nowMs + stallMs.min
    leader.proposeQueued = budget => {
      if (this.cluster.world.nowMs >= afterMs && leader.sweeps.propose(sweepRows))
        leader.proposeQueued = proposeQueued
      proposeQueued.call(leader, budget)
    }
  }

  private member(kind: typeof KafkaMember | typeof NativeMember, group: string, id: string): Member {
    const { cluster } = this
    return new kind({ cluster, coordinator: oneOf(this.random, cluster.machines), group, id, sessionMs })
  }

  private send(command: string, ...args: readonly string[]): Sent {
    return send(oneOf(this.random, this.cluster.machines), callOf(command, ...args))
  }

  private async wait(ms: number): Promise<void> {
    await this.cluster.world.run(this.cluster.world.nowMs + ms)
  }

  /** Uses the key of this name in each healthy shard, without changing it, and reads from the stalled shard. */
  private async checkServing(name: string): Promise<string | null> {
    const { world } = this.cluster
    const calls = this.healthy.flatMap(shard => {
      const key = keyOf(shard, name)
      const other = keyOf(oneOf(this.random, this.healthy), `other${shard}`)
      return [
        ['GET', key],
        ['PERSIST', key],
        ['MGET', key, other],
        ['COPY', key, other, 'REPLACE'],
        ['MSET', keyOf(shard, 'written'), 'value', `${other}-written`, 'value'],
        ['EVAL', "return redis.call('persist', KEYS[1])", '1', key],
      ]
    })
    calls.push(['GET', keyOf(this.stalled, 'counter')])
    const sent = calls.map(([command, ...args]) => this.send(command!, ...args))
    await world.run(world.nowMs + promptMs, () => sent.every(({ outcome }) => outcome !== 'pending'))
    const failed = sent.findIndex(({ outcome }) => outcome !== 'done')
    if (failed === -1) return null
    return `${calls[failed]!.join(' ')} is ${sent[failed]!.outcome}, although only shard ${this.stalled} is stalled`
  }

  private async checkGroup(): Promise<string | null> {
    const described = this.send('GROUP.KAFKA.DESCRIBE', this.kafkaGroup)
    await settle(this.cluster, [described])
    const { state, members }: KafkaDescription = JSON.parse(described.text)
    const found = [state, ...members.map(({ member }) => member)].join(' ')
    return found === 'Stable a b' ? null : `the Kafka group is "${found}" instead of "Stable a b"`
  }

  private async checkAtomic(
    mixed: readonly { keys: readonly string[]; sent: Sent }[],
  ): Promise<string | null> {
    const reads = mixed.map(({ keys }) => this.send('MGET', ...keys))
    await settle(this.cluster, reads)
    for (const [i, { keys, sent }] of mixed.entries()) {
      const { reply } = reads[i]!
      if (reply === null) return `${keys[0]} cannot be read after the stall`
      const written = valuesOf(reply).filter(value => value === 'value').length
      const allowed = { done: [2], rejected: [0], unknown: [0, 2], pending: [] as number[] }[sent.outcome]
      if (!allowed.includes(written))
        return `the transaction on ${keys[0]} is ${sent.outcome}, and wrote ${written} of 2 keys`
    }
    return null
  }
}
