/**
 * The client workload of a simulated cluster, and its expectations. Registers, counters and strings go into a history
 * that is checked for linearizability afterward (src/tools/bench/linearizability). The other families have their own rules,
 * which need no search: nothing acknowledged is missing, nothing is duplicated or was never written, and nothing
 * deleted reappears.
 */

import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { execute } from '../../src/cluster/node/ports.ts'
import { commands } from '../../src/core/commands/table.ts'
import { check } from '../../src/tools/bench/linearizability/check.ts'
import { kvModel } from '../../src/tools/bench/linearizability/kv-model.ts'
import type { Value } from '../../src/tools/bench/linearizability/operation.ts'
import { randomCall } from '../core/commands/redis/random-calls.ts'
import { Backups } from './backups.ts'
import { Batches } from './batches.ts'
import { type CallCounters, Client, History, itemsOf, type Outcome, Session } from './client.ts'
import { CompactedStream } from './compacted.ts'
import { Databases } from './databases.ts'
import { Erasures } from './erasures/erasures.ts'
import { ExpiringCollections } from './expiring-collections.ts'
import { GeoObjects } from './geo-objects.ts'
import { ConsumerGroups } from './groups.ts'
import { KafkaConsumers } from './kafka-consumers.ts'
import { KafkaGroup } from './kafka-groups.ts'
import { KeyLists } from './key-lists.ts'
import { LargeWrites } from './large-writes.ts'
import type { Mix } from './mix.ts'
import { OrderedConnections } from './ordered-connections.ts'
import { Pipelines } from './pipelines.ts'
import { Producers } from './producers.ts'
import { StreamKey } from './redis-streams.ts'
import { nextCommand, nextRelease } from './releases.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'
import { SlicedWrites } from './sliced-writes.ts'
import { Streams } from './streams.ts'
import type { CoordinatorFaults } from './transactions/coordinators.ts'
import { Transactions } from './transactions/transactions.ts'
import { Watchers } from './watchers.ts'

/** Stores what could differ between replicas: a command's reply, an address and a random number. */
const recordingScript =
  "redis.call('set', KEYS[1], cmsgpack.pack(redis.pcall(unpack(ARGV)), tostring({}), math.random()))"

export interface LoadOptions {
  /** The number of keys per family. */
  readonly keys: number
  readonly clients: number
  /** The mean pause of a client between two calls. */
  readonly thinkMs: number
  /** Load and silence alternate in phases of this length. Zero means continuous load. */
  readonly loadPhaseMs: number
  /** Whether all clocks are correct and all nodes receive each other's readings. Expiry is exact in that case. */
  readonly isTimely: boolean
  /** Whether the run includes the next release, which has a new command. */
  readonly hasNext: boolean
  /** If not null, most calls are transactions across shards. */
  readonly coordinators: CoordinatorFaults | null
  readonly mix: Mix
}

const isOfRedis = (name: string) => commands.get(name)?.redis !== undefined

/** Timestamps are whole milliseconds. */
const roundingMs = 2

/** The maximum length of a filler value, in characters. */
const longestWord = 4_096

/** The checker's search budget for all keys together. Beyond it, there is no verdict. */
const searchStepsMax = 20_000

/** The weights of all other families add up to about 8. */
const transactionsWeight = 50
/** Every run about transactions also has long scripts. */
const largeWritesWeight = 2
/** The weights of what a seed mixes in, relative to all its other families. */
const erasuresShare = 0.6
const batchesShare = 0.2
const pipelinesShare = 0.3
const collectionsShare = 0.05
const consumersShare = 0.4
const connectionsShare = 1
const listsShare = 1

/** A key that expires, as its owner knows it. */
interface Lease {
  readonly value: string
  readonly startedMs: number
  /** The earliest time at which the key may be gone. */
  readonly untilMs: number
  /** The time by which the key must be gone, if clocks are correct. */
  readonly lastMs: number
  readonly state: 'setting' | 'set' | 'unsure' | 'gone'
}

type Act = (client: Client) => Promise<unknown>

/** The maximum number of stale reads of an expired key, through any node. */
const staleReadsMax = 8

/** The interval between reads through a node that is being probed. */
const readEveryMs = 40

export class Workload {
  readonly counters: CallCounters = { writes: 0, reads: 0, acknowledged: 0, unknown: 0, rejected: 0 }
  /** Responses that no correct cluster would give. */
  readonly violations: string[] = []
  readonly history = new History()
  private readonly cluster: SimCluster
  private readonly random: Prng
  private readonly options: LoadOptions
  private readonly families: (readonly [weight: number, act: Act])[]
  private readonly weights: number
  private readonly streams: Streams
  private readonly producers: Producers
  private readonly compacted: CompactedStream
  private readonly backups: Backups
  private readonly groups: ConsumerGroups
  private readonly kafkaGroup: KafkaGroup
  private readonly consumers: KafkaConsumers
  private readonly largeWrites: LargeWrites
  private readonly objects: GeoObjects
  private readonly watchers: Watchers
  private readonly databases = new Databases(text => this.violated(text))
  private readonly streamKey = new StreamKey(text => this.violated(text))
  private readonly transactions: Transactions | null
  private readonly erasures: Erasures | null
  private readonly batches: Batches
  private readonly lists: KeyLists | null = null
  private isRunning = true
  private active = 0
  private tokens = 0
  private readers = 0
  /** The final reads use no script, which would need a session in a table that may be full. */
  private isFinishing = false

  constructor(cluster: SimCluster, options: LoadOptions) {
    this.cluster = cluster
    this.options = options
    this.random = cluster.world.random.fork()
    this.streams = new Streams(cluster, options.keys, text => this.violated(text))
    this.producers = new Producers(cluster, options.isTimely, text => this.violated(text))
    this.compacted = new CompactedStream(cluster, text => this.violated(text))
    this.backups = new Backups(cluster, text => this.violated(text))
    this.groups = new ConsumerGroups(cluster, options.isTimely, text => this.violated(text))
    this.kafkaGroup = new KafkaGroup(cluster, options.isTimely, text => this.violated(text))
    this.consumers = new KafkaConsumers(cluster, options.isTimely, text => this.violated(text))
    this.largeWrites = new LargeWrites(cluster, text => this.violated(text))
    this.objects = new GeoObjects(cluster, options.isTimely, !options.mix.doubles, text =>
      this.violated(text),
    )
    this.watchers = new Watchers(cluster, text => this.violated(text))
    const pipelines = new Pipelines(cluster, text => this.violated(text))
    const all: readonly Act[] = [
      client => this.register(client),
      client => this.counter(client),
      client => this.text(client),
      client => this.member(client),
      client => this.queue(client),
      client => this.field(client),
      client => this.score(client),
      client => this.expiring(client),
      client => this.pair(client),
      client => this.moving(client),
      client => this.anything(client),
      client => this.streams.act(client),
      client => this.compacted.act(client),
      client => this.groups.act(client),
      client => this.kafkaGroup.act(client),
      client => this.objects.act(client),
      client => this.backups.act(client),
      client => pipelines.act(client),
      client => this.streamKey.act(client),
      client => this.databases.act(client),
      client => this.producers.act(client),
      client => this.largeWrites.act(client),
    ]
    // Each run has its own mix and omits some families. Registers and counters are always included.
    this.families = all.map(
      (act, i) => [i < 2 || this.random.next() < 0.6 ? 0.2 + this.random.next() : 0, act] as const,
    )
    if (options.hasNext) this.families.push([0.5, client => this.young(client)])
    this.transactions =
      options.coordinators !== null
        ? new Transactions(cluster, options.coordinators, text => this.violated(text))
        : null
    if (options.coordinators !== null)
      this.families.push(
        [transactionsWeight, client => this.transactions!.act(client)],
        [largeWritesWeight, client => this.largeWrites.act(client)],
      )
    const { mix } = options
    this.batches = new Batches(cluster, text => this.violated(text))
    this.erasures =
      mix.erasures === null ? null : new Erasures(cluster, mix, this.counters, text => this.violated(text))
    if (mix.erasures === 'all keys') this.families = this.familiesThatSurviveFlushes()
    const weightOf = () => this.families.reduce((sum, [weight]) => sum + weight, 0)
    if (mix.hasBatches) this.families.push([batchesShare * weightOf(), client => this.batches.act(client)])
    if (mix.abortsTransfers && mix.erasures !== 'all keys')
      this.families.push([pipelinesShare * weightOf(), client => pipelines.act(client)])
    if (mix.ordersConnections && mix.erasures !== 'all keys') {
      const connections = new OrderedConnections(cluster, text => this.violated(text))
      this.families.push([connectionsShare * weightOf(), client => connections.act(client)])
    }
    if (mix.slicesWrites) {
      const sliced = new SlicedWrites(cluster, text => this.violated(text))
      this.families.push([collectionsShare * weightOf(), client => sliced.act(client)])
    }
    if (mix.growsCollections && mix.erasures !== 'all keys') {
      const collections = new ExpiringCollections(text => this.violated(text))
      this.families.push([collectionsShare * weightOf(), client => collections.act(client)])
    }
    if (mix.listsKeys && mix.erasures !== 'all keys') {
      this.lists = new KeyLists(cluster, text => this.violated(text))
      this.families.push([listsShare * weightOf(), client => this.lists!.act(client)])
    }
    if (mix.hasConsumers)
      this.families.push([consumersShare * weightOf(), client => this.consumers.act(client)])
    if (mix.erasures !== null)
      this.families.push([erasuresShare * weightOf(), client => this.erasures!.act(client)])
    this.weights = weightOf()
    let restored: Promise<unknown> | null = null
    let session: Session | null = null
    for (let i = 0; i < options.clients; i++) {
      const ackLag = [0, 0, 3, 8][this.random.below(4)]!
      const draw = this.random.next()
      // Some clients share a session, like two callers in one program, so that their writes overlap.
      if (draw < 0.5 || session === null) session = new Session(cluster, ackLag)
      const client: Client = new Client(cluster, `c${i}`, {
        session: draw < 0.8 ? session : null,
        requestsOnce: this.random.next() < 0.25,
        counters: this.counters,
        violations: this.violations,
      })
      client.trustsRejections = options.coordinators !== null
      if (this.erasures !== null && mix.startsWithRestore) {
        restored ??= this.track(this.erasures.restoreFirst(client))
        void restored.then(() => this.next(client))
      } else this.next(client)
    }
  }

  /** A flush of all keys must spare records, groups and geo objects. */
  private familiesThatSurviveFlushes(): (readonly [weight: number, act: Act])[] {
    const { compacted, groups, kafkaGroup, producers, objects } = this
    return [
      [0.5, client => this.anything(client)],
      [4, client => this.erasures!.act(client)],
      ...[compacted, groups, kafkaGroup, producers, objects].map(each => [0.3, each.act.bind(each)] as const),
    ]
  }

  /** Lets the calls in flight finish and starts no more. */
  stop(): void {
    this.isRunning = false
  }

  get isQuiet(): boolean {
    return this.active === 0
  }

  private next(client: Client): void {
    const { world } = this.cluster
    const { thinkMs, loadPhaseMs } = this.options
    // No call starts during a lull, so shards go idle once the calls in flight finish.
    const phaseMs = loadPhaseMs === 0 ? 0 : world.nowMs % (2 * loadPhaseMs)
    const restMs = phaseMs < loadPhaseMs ? 0 : 2 * loadPhaseMs - phaseMs
    world.at(restMs + 0.5 - thinkMs * Math.log(1 - client.random.next()), () => {
      if (!this.isRunning) return
      void this.track(this.act(client), () => this.next(client))
    })
  }

  /** Counts an action as active until it ends. */
  private track(action: Promise<unknown>, onEnd = () => {}): Promise<unknown> {
    this.active++
    return action
      .catch((error: Error) => this.violations.push(`the workload failed: ${error.stack}`))
      .finally(() => {
        this.active--
        onEnd()
      })
  }

  private act(client: Client): Promise<unknown> {
    let draw = client.random.next() * this.weights
    for (const [weight, act] of this.families) {
      draw -= weight
      if (draw < 0) return act(client)
    }
    return this.register(client)
  }

  private violated(text: string): void {
    this.violations.push(`${Math.round(this.cluster.world.nowMs)} ms: ${text}`)
  }

  /** Returns a unique value, so that a read identifies the write that it saw. */
  private token(client: Client): string {
    return `${client.name}-${++this.tokens}`
  }

  private key(client: Client, name: string): string {
    return `${name}${client.random.below(this.options.keys)}`
  }

  // --- Single-key history: registers with compare-and-set, counters, strings -----------------------------------------

  /** The values that were ever sent for each key. No read, stale or not, may return any other. */
  private readonly started = new Map<string, Set<string>>()
  /** The last value that clients saw, which they use for compare-and-set. */
  private readonly seen = new Map<string, string | null>()

  private async register(client: Client): Promise<void> {
    const key = this.key(client, 'r')
    const draw = client.random.next()
    if (draw < 0.08) return this.staleRead(client, key)
    if (draw < 0.35) {
      const value = await this.noted(client, 'get', key, 'GET', [], outcome => outcome.text)
      if (value !== undefined) this.seen.set(key, value)
      return
    }
    if (draw < 0.42) {
      await this.noted(client, 'del', key, 'DEL', [], outcome => outcome.text)
      return
    }
    const value = this.token(client)
    const values = this.started.get(key) ?? new Set()
    this.started.set(key, values.add(value))
    const expected = this.seen.get(key) ?? null
    if (draw < 0.7 || expected === null) {
      const done = await this.noted(client, 'set', key, 'SET', [value], () => undefined)
      if (done !== undefined) this.seen.set(key, value)
      return
    }
    const { coverage } = this.cluster
    const response = await this.noted(
      client,
      'cas',
      key,
      'SET',
      [value, 'IFEQ', expected],
      outcome => outcome.text,
      [expected, value],
    )
    if (response === 'true') {
      this.seen.set(key, value)
      coverage.see('compareMet')
    } else if (response === 'false') coverage.see('compareFailed')
  }

  /** Returns null for a completed call without a value, and undefined for a call that did not complete. */
  private async noted(
    client: Client,
    f: string,
    key: string,
    command: string,
    args: readonly string[],
    resultOf: (outcome: Outcome & { kind: 'done' }) => Value | undefined,
    output: readonly string[] = args,
  ): Promise<Value | undefined> {
    const call = { process: client.process, f, key, args: output, calledAt: this.history.start() }
    const isScripted =
      (f === 'incr' || f === 'get') &&
      client.random.next() < 0.2 &&
      command !== nextCommand &&
      !this.isFinishing
    const outcome = isScripted
      ? await this.run(
          client,
          'EVAL',
          ['return redis.call(unpack(ARGV))', '1', key, command, key, ...args],
          false,
        )
      : await this.run(client, command, [key, ...args], f === 'get')
    const result = outcome.kind === 'done' ? resultOf(outcome) : undefined
    this.history.end(call, outcome, result)
    return outcome.kind === 'done' ? (result ?? null) : undefined
  }

  private async staleRead(client: Client, key: string): Promise<void> {
    const outcome = await client.read('GET', [key], 'stale')
    if (outcome.kind !== 'done') return
    this.cluster.coverage.see('staleServed')
    if (outcome.text !== null && this.started.get(key)?.has(outcome.text) !== true)
      this.violated(`a stale read of ${key} answered ${outcome.text}, which nobody wrote`)
  }

  /** Queries a process that has just started. It must not return older data than it did before. */
  greet(machine: SimMachine): void {
    const { world, settings } = this.cluster
    const { node } = machine
    for (const delayMs of [1, 5, 20, 60, 150, 300])
      world.at(delayMs, () => {
        if (!this.isRunning || node === null || machine.node !== node || machine.clock.isPaused) return
        for (let shard = 0; shard < settings.shardCount; shard++) {
          const call = { command: 'GET', args: [fromUtf8('x')], session: null, read: 'stale' as const }
          // The response is checked where it is produced (invariants.ts).
          execute(node, {
            ...call,
            forward: false,
            hops: 1,
            shard,
            shardEpoch: node.context.sharding().shardEpoch,
            timeoutMs: 1,
          }).catch(() => {})
        }
      })
  }

  /** Reads registers through one node, which may be deposed. No read may miss what another leader acknowledged. */
  readThrough({ nodeId }: SimMachine, forMs: number): void {
    for (let atMs = 0; atMs < forMs; atMs += readEveryMs)
      this.cluster.world.at(atMs, () => {
        if (!this.isRunning) return
        const { counters, violations } = this
        const client = new Client(this.cluster, `r${++this.readers}`, { session: null, counters, violations })
        client.through = nodeId
        this.active++
        void this.noted(client, 'get', this.key(client, 'r'), 'GET', [], outcome => outcome.text).finally(
          () => {
            this.active--
          },
        )
      })
  }

  private async counter(client: Client): Promise<void> {
    const key = this.key(client, 'c')
    const draw = client.random.next()
    const responded = (outcome: Outcome & { kind: 'done' }) => outcome.text
    if (draw < 0.3) await this.noted(client, 'get', key, 'GET', [], responded)
    else if (draw < 0.7) await this.noted(client, 'incr', key, 'INCR', [], responded)
    else if (draw < 0.85) await this.noted(client, 'decr', key, 'DECR', [], responded)
    else await this.noted(client, 'incr', key, 'INCRBY', [String(client.random.below(1_000))], responded)
  }

  /** A counter that only the next release has. No increment may be acknowledged before all members support it. */
  private async young(client: Client, isRequested = false): Promise<boolean> {
    const { coverage } = this.cluster
    const key = 'n'
    if (!isRequested && client.random.next() < 0.3) {
      await this.noted(client, 'get', key, 'GET', [], outcome => outcome.text)
      return true
    }
    const done = await this.noted(client, 'incr', key, nextCommand, [], outcome => outcome.text)
    if (done === undefined) return false
    coverage.see('nextApplied')
    if (this.cluster.level < nextRelease.level)
      this.violated(`${nextCommand} was applied at feature level ${this.cluster.level}`)
    return true
  }

  private async text(client: Client): Promise<void> {
    const key = this.key(client, 't')
    const draw = client.random.next()
    if (draw < 0.35) await this.noted(client, 'get', key, 'GET', [], outcome => outcome.text)
    // Strings stay short, because each search state holds a whole string.
    else if (draw < 0.5) await this.noted(client, 'set', key, 'SET', [''], () => undefined)
    else await this.noted(client, 'append', key, 'APPEND', [`${this.token(client)} `], () => undefined)
  }

  /** A rejection that no family expects is a violation. */
  private async run(
    client: Client,
    command: string,
    args: readonly string[],
    isRead: boolean,
  ): Promise<Outcome> {
    const outcome = isRead ? await client.read(command, args) : await client.write(command, args)
    if (outcome.kind !== 'rejected' || outcome.error === null) return outcome
    const { code, message } = outcome.error
    // This may also happen later, because a leader that has just started may have stale cluster metadata.
    if (code === 'LEVEL_TOO_LOW' && command === nextCommand) this.cluster.coverage.see('levelRejected')
    else if (!isExpected(code)) this.violated(`${command} ${args.join(' ')}: ${message}`)
    return outcome
  }

  // --- A set that only grows ------------------------------------------------------------------------------------------

  private readonly members = { started: new Set<string>(), acknowledged: new Set<string>() }

  private async member(client: Client): Promise<void> {
    const { started, acknowledged } = this.members
    const known = [...acknowledged]
    if (known.length > 0 && client.random.next() < 0.4) {
      const member = known[client.random.below(known.length)]!
      const outcome = await this.run(client, 'SISMEMBER', ['s', member], true)
      if (outcome.kind === 'done' && outcome.text !== '1' && outcome.text !== 'true')
        this.violated(`the set lacks ${member}, which was acknowledged`)
      return
    }
    const member = this.token(client)
    started.add(member)
    const outcome = await this.run(client, 'SADD', ['s', member], false)
    if (outcome.kind === 'done') acknowledged.add(member)
  }

  // --- A queue: each element comes out once --------------------------------------------------------------------------

  private readonly pushed = { started: new Set<string>(), acknowledged: new Set<string>() }
  private readonly popped = new Set<string>()
  private popsUnknown = 0

  private async queue(client: Client): Promise<void> {
    if (client.random.next() < 0.55) {
      const element = this.token(client)
      this.pushed.started.add(element)
      const outcome = await this.run(client, 'RPUSH', ['q', element], false)
      if (outcome.kind === 'done') this.pushed.acknowledged.add(element)
      return
    }
    const outcome = await this.run(client, 'LPOP', ['q'], false)
    if (outcome.kind === 'unknown') this.popsUnknown++
    if (outcome.kind === 'done' && outcome.text !== null) this.taken(outcome.text)
  }

  private taken(element: string): void {
    if (!this.pushed.started.has(element)) this.violated(`the queue gave ${element}, which nobody pushed`)
    if (this.popped.has(element)) this.violated(`the queue gave ${element} twice`)
    this.popped.add(element)
  }

  // --- Sums in a hash and in a sorted set -----------------------------------------------------------------------------

  private readonly sums = new Map<string, { min: number; max: number }>()

  private async field(client: Client): Promise<void> {
    const field = `f${client.random.below(3)}`
    if (client.random.next() < 0.3) return this.readSum(client, `h ${field}`, 'HGET', ['h', field])
    await this.addTo(client, `h ${field}`, 'HINCRBY', by => ['h', field, by])
  }

  private async score(client: Client): Promise<void> {
    const member = `m${client.random.below(3)}`
    if (client.random.next() < 0.3) return this.readSum(client, `z ${member}`, 'ZSCORE', ['z', member])
    await this.addTo(client, `z ${member}`, 'ZINCRBY', by => ['z', by, member])
  }

  private sumOf(name: string): { min: number; max: number } {
    const known = this.sums.get(name) ?? { min: 0, max: 0 }
    this.sums.set(name, known)
    return known
  }

  private async addTo(
    client: Client,
    name: string,
    command: string,
    argsOf: (by: string) => string[],
  ): Promise<void> {
    const by = 1 + client.random.below(9)
    const sum = this.sumOf(name)
    sum.max += by
    const outcome = await this.run(client, command, argsOf(String(by)), false)
    if (outcome.kind === 'done') sum.min += by
    if (outcome.kind === 'rejected') sum.max -= by
  }

  private async readSum(
    client: Client,
    name: string,
    command: string,
    args: readonly string[],
  ): Promise<void> {
    const sum = this.sumOf(name)
    const { min } = sum
    let max = sum.max
    const outcome = await this.run(client, command, args, true)
    if (outcome.kind !== 'done') return
    // The sum may include increments that started meanwhile. Those rejected meanwhile are in neither it nor `max`.
    max = Math.max(max, sum.max)
    const seen = Number(outcome.text ?? '0')
    if (!(seen >= min && seen <= max)) this.violated(`${name}: ${seen}, and it is between ${min} and ${max}`)
  }

  // --- Keys that expire: each has one owner ---------------------------------------------------------------------------

  private readonly leases = new Map<string, Lease>()

  private async expiring(client: Client): Promise<void> {
    const { world } = this.cluster
    // A write with an unknown outcome may take effect later, so its client continues with another key.
    const key = `e-${client.process}`
    const lease = this.leases.get(key)
    if (lease?.state === 'gone' && client.random.next() < 0.5) {
      // An expired key stays gone, under any leader and any clock.
      const outcome = await this.run(client, 'GET', [key], true)
      if (outcome.kind === 'done' && outcome.text !== null && this.leases.get(key) === lease)
        this.violated(`${key} is back with ${outcome.text}, it had expired`)
      return
    }
    if (lease === undefined || lease.state === 'gone' || client.random.next() < 0.2) {
      const isShort = client.random.next() < 0.4
      const ttlMs = isShort ? 20 + client.random.below(300) : 300 + client.random.below(6_000)
      const value = this.token(client)
      const mine = { value, startedMs: world.nowMs, untilMs: 0, lastMs: 0, state: 'setting' as const }
      this.leases.set(key, mine)
      const outcome = await this.run(client, 'SET', [key, value, 'PX', String(ttlMs)], false)
      const isDone = outcome.kind === 'done'
      const untilMs = mine.startedMs + ttlMs
      const lastMs = world.nowMs + ttlMs + roundingMs
      const created = { ...mine, untilMs, lastMs, state: isDone ? 'set' : 'unsure' } as const
      this.leases.set(key, created)
      if (!isShort || !isDone) return
      // Reads right at the expiry. The key is gone by the wall clock, but perhaps not by the log clock, which only
      // writes advance.
      await new Promise<void>(resolve => world.at(ttlMs + client.random.below(60), resolve))
      if (client.random.next() < 0.5) await this.readStaleLease(client, key, created)
      else await this.readLease(client, key, created)
      return
    }
    await this.readLease(client, key, lease)
  }

  private async readLease(client: Client, key: string, lease: Lease): Promise<void> {
    const { world, coverage } = this.cluster
    const { startedMs, untilMs, lastMs, state, value } = lease
    const sentMs = world.nowMs
    const outcome = await this.run(client, 'GET', [key], true)
    if (outcome.kind !== 'done' || this.leases.get(key) !== lease) return
    if (outcome.text === null) {
      // Timestamps may be half a second ahead of the median clock, and clocks drift.
      const followedMs = this.cluster.clockSteps.aheadMsMax(world.nowMs)
      const slackMs = 600 + 0.05 * (world.nowMs - startedMs) + 0.05 * world.nowMs + followedMs
      if (state === 'set' && world.nowMs < untilMs - slackMs)
        this.violated(`${key} is gone ${Math.round(untilMs - world.nowMs)} ms before it may expire`)
      if (state !== 'set') return
      coverage.see('keyExpired')
      this.leases.set(key, { ...lease, state: 'gone' })
      await this.readExpired(client, key, outcome.revision)
      return
    }
    if (state === 'set' && this.options.isTimely && sentMs > lastMs)
      this.violated(`${key} is read ${Math.round(sentMs - lastMs)} ms after its time`)
    if (state === 'set' && outcome.text !== value)
      this.violated(`${key} holds ${outcome.text}, its owner wrote ${value}`)
  }

  /**
   * On an idle shard, no entry shows a follower that time has passed. It must still know the time to within the
   * staleness that it reports.
   */
  private async readStaleLease(client: Client, key: string, lease: Lease): Promise<void> {
    const { world, coverage } = this.cluster
    for (let i = 0; i < staleReadsMax; i++) {
      await new Promise<void>(resolve => world.at(client.random.below(600), resolve))
      const overMs = world.nowMs - lease.lastMs
      const outcome = await client.read('GET', [key], 'stale')
      if (outcome.kind !== 'done' || this.leases.get(key) !== lease) return
      if (outcome.text === null) coverage.see('staleExpired')
      else if (this.options.isTimely && overMs > outcome.lagMs)
        this.violated(
          `${key} is read ${Math.round(overMs)} ms after its time, in a state that is said to be ${outcome.lagMs} ms old`,
        )
    }
  }

  /**
   * An expiry is replicated before it is reported. Rows that are at least as new as the response have no such key,
   * whatever the reader's clock.
   */
  private async readExpired(client: Client, key: string, revision: number): Promise<void> {
    const { machines, coverage, settings } = this.cluster
    const lease = this.leases.get(key)
    const group = shardOfSlot(slotOf(fromUtf8(key)), settings.shardCount)
    const leader = machines.find(({ node }) => node?.host.group(group)?.isLeader === true)
    client.through = leader?.nodeId ?? null
    const again = await client.read('GET', [key], 'stale')
    client.through = null
    if (again.kind !== 'done' || again.revision < revision || this.leases.get(key) !== lease) return
    coverage.see('readAgainExpired')
    if (again.text !== null)
      this.violated(
        `${key} had expired as of ${revision}, and holds ${again.text} in rows as of ${again.revision}`,
      )
  }

  // --- One hash tag: two keys written together, and one that moves ---------------------------------------------------

  private async pair(client: Client): Promise<void> {
    const tag = `{p${client.random.below(this.options.keys)}}`
    const keys = [`${tag}a`, `${tag}b`] as const
    if (client.random.next() < 0.5) {
      const value = this.token(client)
      await this.run(client, 'MSET', [keys[0], value, keys[1], value], false)
      return
    }
    const outcome = await this.run(client, 'MGET', keys, true)
    if (outcome.kind !== 'done') return
    const [a, b] = itemsOf(outcome.reply)
    if (a?.value !== b?.value) this.violated(`${tag}: half of an MSET, ${a?.value} and ${b?.value}`)
  }

  private isTokenCreated = false

  private async moving(client: Client): Promise<void> {
    const keys = ['{m}a', '{m}b'] as const
    if (!this.isTokenCreated) {
      this.isTokenCreated = true
      const created = await this.run(client, 'SET', [keys[0], 'token'], false)
      // With an unknown outcome, the token might still be created later, while the other one moves.
      this.isTokenCreated = created.kind !== 'rejected'
      this.isMoving = created.kind === 'done'
      return
    }
    if (!this.isMoving) return
    if (client.random.next() < 0.5) {
      const outcome = await this.run(client, 'EXISTS', keys, true)
      if (outcome.kind === 'done' && outcome.text !== '1')
        this.violated(`the token that is only renamed is at ${outcome.text} places`)
      return
    }
    const [from, to] = client.random.next() < 0.5 ? keys : [keys[1], keys[0]]
    // A rejection for a missing source is expected here.
    await client.write('RENAME', [from, to])
  }

  private isMoving = false

  // --- All other commands: the replicas only have to agree -----------------------------------------------------------

  /**
   * Streams are left to the workloads that know their contents, and the keys of other families are not deleted. Catalog
   * commands have no session, so a retry finds the fence deleted and reports that.
   */
  private readonly names = [...commands.values()].filter(
    ({ isInternal, keys, name }) =>
      isInternal !== true && keys !== 'catalogue' && !/^(STREAM\.|FLUSH)/.test(name),
  )

  private async anything(client: Client): Promise<void> {
    const { random } = client
    if (random.next() < 0.5) {
      // Uses realistic arguments, so that most calls are applied.
      const [name, ...args] = randomCall(random, isOfRedis) as [string, ...string[]]
      if (random.next() < 0.1) await client.write('EVAL', [recordingScript, '1', '{k}log', name, ...args])
      else if (commands.get(name)!.access === 'read') await client.read(name, args)
      else await client.write(name, args)
      return
    }
    const command = this.names[random.below(this.names.length)]!
    const { min, max } = command.arity
    const count = Math.min(max, min + random.below(4))
    // Occasionally a value spans several sectors, so that a crash can tear it.
    const long = random.next() < 0.1 ? 'y'.repeat(random.below(longestWord)) : null
    const word = () =>
      long ?? [String(random.below(20)), `w${random.below(4)}`, '0', '-1', '1', 'x'][random.below(6)]!
    const args = Array.from({ length: count }, (_, i) => {
      const isKey =
        command.keys !== 'none' && command.keys !== 'every-shard' && (i === 0 || command.keys !== 'first')
      return isKey && (command.keys !== 'alternate' || i % 2 === 0) ? `{x}${random.below(3)}` : word()
    })
    if (command.access === 'read') await client.read(command.name, args)
    else await client.write(command.name, args)
  }

  // --- Final checks --------------------------------------------------------------------------------------------------

  /** After healing, checks through every node that all expected data is present. */
  async finish(): Promise<void> {
    this.isFinishing = true
    const client = new Client(this.cluster, 'end', {
      session: new Session(this.cluster, 0),
      counters: this.counters,
      violations: this.violations,
    })
    await this.watchers.finish()
    await this.transactions?.finish(client)
    await this.lists?.finish(client)
    const { keys } = this.options
    for (const { nodeId, node } of this.cluster.machines) {
      if (node === null) continue
      client.through = nodeId
      for (const name of ['r', 'c', 't'])
        for (let i = 0; i < keys; i++) {
          const seen = await this.noted(client, 'get', `${name}${i}`, 'GET', [], ({ text }) => text)
          if (seen === undefined)
            this.violated(`${name}${i} can't be read through ${nodeId} at the end: ${client.lastFailure}`)
        }
      for (const [name] of this.sums) {
        const [key, field] = name.split(' ') as [string, string]
        await this.readSum(client, name, key === 'h' ? 'HGET' : 'ZSCORE', [key, field])
      }
      const set = await this.run(client, 'SMEMBERS', ['s'], true)
      await this.streams.finish(client)
      await this.producers.finish(client)
      await this.streamKey.finish(client)
      await this.databases.finish(client)
      await this.largeWrites.finish(client)
      await this.erasures?.finish(client)
      await this.batches.finish(client)
      await this.compacted.finish(client)
      await this.objects.finish(client)
      await this.groups.finish(client)
      await this.kafkaGroup.finish(client)
      await this.consumers.finish(client)
      // Every member now runs the next release and knows that all others do.
      const isRejected = this.options.hasNext && !(await this.young(client, true))
      // A shard at its session limit accepts no new session, whatever the command.
      if (isRejected && !client.lastFailure.startsWith('SESSION_FULL'))
        this.violated(`${nextCommand} is refused through ${nodeId} at the end: ${client.lastFailure}`)
      if (set.kind === 'done') this.finishSet(new Set(itemsOf(set.reply).map(({ key }) => key ?? '')))
    }
    const rest = await this.run(client, 'LRANGE', ['q', '0', '-1'], true)
    if (rest.kind === 'done')
      this.finishQueue(itemsOf(rest.reply).map(({ key, value }) => value ?? key ?? ''))
    this.batches.checkReplicas()
    this.checkHistory()
  }

  private finishSet(members: ReadonlySet<string>): void {
    for (const member of this.members.acknowledged)
      if (!members.has(member)) this.violated(`the set lacks ${member} at the end`)
    for (const member of members)
      if (!this.members.started.has(member)) this.violated(`the set has ${member}, which nobody added`)
  }

  private finishQueue(rest: readonly string[]): void {
    for (const element of rest) this.taken(element)
    const missing = [...this.pushed.acknowledged].filter(element => !this.popped.has(element))
    if (missing.length > this.popsUnknown)
      this.violated(
        `the queue lost ${missing.join(' ')}: at most ${this.popsUnknown} may have gone to calls without an answer`,
      )
  }

  private checkHistory(): void {
    // Steps are counted as readings of this clock, so that the verdict does not depend on the machine.
    let steps = 0
    const verdict = check(this.history.operations, kvModel(null), {
      now: () => steps++,
      timeoutMs: searchStepsMax,
      windowMs: searchStepsMax,
    })
    if (verdict.kind === 'linearizable' && verdict.stats.unknown > 0)
      this.cluster.coverage.see('historyChecked')
    if (verdict.kind !== 'not-linearizable') return
    const { key, operations } = verdict.window
    const lines = operations.map(
      ({ process, f, args, result, calledAt, returnedAt }) =>
        `    ${process} ${f} ${args.join(' ')} → ${result} [${calledAt}, ${returnedAt}]`,
    )
    this.violated(`the history of ${key} is not linearizable:\n${lines.join('\n')}`)
  }
}

/** Rejections that any call may get. */
function isExpected(code: string): boolean {
  return code.startsWith('SESSION_') || code === 'UNKNOWN_COMMAND'
}
