/**
 * A failure stays in its shard: while some shards have no quorum, calls that involve only the other shards succeed, except on
 * keys that a transaction in flight had locked. A transaction is no longer in flight once a surviving node has reported its definite
 * failure.
 *
 * The clusters of a campaign rarely have both kinds of shards for long, so this runs on its own one of five to seven nodes.
 */
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { keyIn } from '../fork.ts'
import { callOf, type Sent, send, settle, withSession } from '../scripted-calls.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { oneOf, valuesOf } from './calls.ts'

const shardCount = 8
/** The time until healthy shards have a leader again and every node has noticed a silent one. */
const noticeMs = 12_000
const healMs = 60_000

/** A transaction that writes `value` to a key in a healthy shard and to one in a shard that fails. */
interface Mixed {
  readonly key: string
  readonly failingKey: string
  readonly coordinator: SimMachine
  readonly sent: Sent
}

const keyOf = (shard: number, name: string) => `{${keyIn(shard, shardCount)}}${name}`

/** Returns what went wrong, or null. */
export async function runOutage(seed: number): Promise<string | null> {
  const random = new Prng(seed)
  const cluster = new SimCluster(seed, { shardCount })
  if (!(await cluster.boot(oneOf(random, [5, 5, 6, 7])))) return 'outage: the cluster did not form'
  const wrong = (await new Outage(cluster, random).run()) ?? cluster.violations[0]
  return wrong === undefined ? null : `outage: ${wrong}`
}

class Outage {
  private readonly cluster: SimCluster
  private readonly random: Prng
  private readonly victims: readonly SimMachine[]
  private readonly survivors: readonly SimMachine[]
  private readonly healthy: number[] = []
  private readonly failing: number[] = []
  private readonly mixed: Mixed[] = []

  constructor(cluster: SimCluster, random: Prng) {
    this.cluster = cluster
    this.random = random
    const { machines } = cluster
    const { shards } = machines[0]!.node!.status()
    // The highest shard of a transaction is its primary, so one of the upper half fails.
    const { voters } = oneOf(random, shards.slice(shardCount / 2))
    const lost = voters.toSpliced(random.below(voters.length), 1)
    this.victims = machines.filter(({ nodeId }) => lost.includes(nodeId))
    this.survivors = machines.filter(({ nodeId }) => !lost.includes(nodeId))
    for (const shard of shards)
      (lost.every(node => shard.voters.includes(node)) ? this.failing : this.healthy).push(shard.shardId)
  }

  async run(): Promise<string | null> {
    const { cluster, random, victims, survivors } = this
    const { world, network } = cluster
    const wait = (ms: number) => world.run(world.nowMs + ms)
    const isCrash = random.next() < 0.5

    // Some transactions are between PREPARE and COMMIT when the nodes fail, and others are at any step.
    const resumes: (() => void)[] = []
    const coordinators = survivors.map(({ node }) => node!.router.transactions.coordinator)
    for (const each of coordinators)
      each.onStage = stage => (stage === 'prepared' ? new Promise(resume => resumes.push(resume)) : undefined)
    this.sendMixed('prepared', survivors)
    await wait(200)
    for (const each of coordinators) each.onStage = () => undefined
    this.sendMixed('racing', cluster.machines)
    await wait(10 * random.next())
    if (isCrash) for (const machine of victims) machine.crash()
    else network.partition(victims.map(({ address }) => address))

    // New transactions arrive before and after the survivors have noticed the failure.
    await wait(3_000 * random.next())
    for (const resume of resumes) resume()
    this.sendMixed('early', survivors)
    await wait(noticeMs)
    const late = this.sendMixed('late', survivors)
    // A coordinator that is partitioned can report a failure, but cannot release its locks.
    const ended = this.mixed.filter(
      ({ sent, coordinator }) => sent.outcome === 'rejected' && survivors.includes(coordinator),
    )
    const keys = [...ended, ...late].map(({ key }) => key)
    const wrong = await this.checkAvailable([...keys, ...this.healthy.map(shard => keyOf(shard, 'new'))])
    if (wrong !== null) return wrong
    // A transaction may wait for the node's previous batch, which takes a few round trips.
    if (late.some(({ sent }) => sent.outcome === 'pending')) await wait(100)
    if (late.some(({ sent }) => sent.outcome !== 'rejected'))
      return 'a write to a shard without a quorum did not fail at once'

    if (isCrash) for (const machine of victims) void machine.start()
    else network.heal()
    // Each node learns of the return at its own next heartbeat. Until then it rejects calls to the failing shards.
    const seesAll = ({ node }: SimMachine) => node?.status().nodes.every(({ state }) => state === 'alive')
    const isHealed = await world.runPatiently(
      world.nowMs + healMs,
      () => cluster.isSettled(cluster.machines.length) && cluster.machines.every(seesAll),
    )
    return isHealed ? this.checkAtomic() : 'the cluster did not recover'
  }

  private sendMixed(name: string, through: readonly SimMachine[]): Mixed[] {
    const { random } = this
    const started = this.healthy.map(shard => {
      const key = keyOf(shard, name)
      const failingKey = keyOf(oneOf(random, this.failing), `${name}${shard}`)
      const call =
        random.next() < 0.5
          ? callOf('MSET', key, 'value', failingKey, 'value')
          : callOf('MSETNX', key, 'value', failingKey, 'value')
      const coordinator = oneOf(random, through)
      const sent = send(coordinator, random.next() < 0.5 ? withSession(coordinator.node!, call) : call)
      return { key, failingKey, coordinator, sent }
    })
    this.mixed.push(...started)
    return started
  }

  /** Reads, watches and writes each key, alone and together with a key of another healthy shard. No value changes. */
  private async checkAvailable(keys: readonly string[]): Promise<string | null> {
    const { cluster, random, survivors } = this
    const sent = keys.flatMap(key => {
      const other = keyOf(oneOf(random, this.healthy), `other ${key}`)
      const calls = [
        ['GET', key],
        ['PERSIST', key],
        ['MGET', key, other],
        ['COPY', key, other, 'REPLACE'],
      ]
      return calls.map(([command, ...args]) => ({
        text: `${command} ${args.join(' ')}`,
        sent: send(oneOf(random, survivors), callOf(command!, ...args)),
      }))
    })
    const unwatched = new Set(keys)
    for (const key of keys)
      oneOf(random, survivors)
        .node!.watches.open({ key: fromUtf8(key), prefix: null, from: null })
        .then(
          watch => {
            unwatched.delete(key)
            watch.close()
          },
          () => undefined,
        )
    await settle(
      cluster,
      sent.map(each => each.sent),
    )
    await cluster.world.run(cluster.world.nowMs + 200, () => unwatched.size === 0)
    const failed = sent.find(each => each.sent.outcome !== 'done')?.text
    const description = failed ?? (unwatched.size > 0 ? `a watch of ${[...unwatched][0]}` : null)
    return (
      description &&
      `${description} did not succeed, although only shards ${this.failing.join(', ')} have no quorum`
    )
  }

  private async checkAtomic(): Promise<string | null> {
    const reads = this.mixed.map(({ key, failingKey }) =>
      send(this.survivors[0]!, callOf('MGET', key, failingKey)),
    )
    await settle(this.cluster, reads)
    for (const [i, { key, sent }] of this.mixed.entries()) {
      const { reply } = reads[i]!
      if (reply === null) return `${key} cannot be read after the outage`
      const written = valuesOf(reply).filter(value => value === 'value').length
      const allowed = sent.outcome === 'done' ? [2] : sent.outcome === 'rejected' ? [0] : [0, 2]
      if (!allowed.includes(written))
        return `the transaction on ${key} was ${sent.outcome}, and wrote ${written} of 2 keys`
    }
    return null
  }
}
