/**
 * Injects faults according to a seeded plan. An episode has one to three overlapping faults, each of which heals at its
 * end. Every shard must then acknowledge a write within a bound before the next episode starts. A majority may
 * therefore be unavailable for a while, but never permanently. Clients see the outage, and the history must stay
 * linearizable.
 *
 * The seed alone determines the plan (kinds, durations, draws). The victims follow from the draws and the current
 * membership, and the effect depends on timing. A seed therefore repeats the shape of a run, not every step.
 *
 * One rule keeps the run fair: the guarantees hold only while a majority of a shard's disks is undamaged. Journal bits
 * are therefore flipped only on a node that was stopped cleanly (corruption within 50 ms before a crash is
 * indistinguishable from a torn write, as the README says). Another disk is damaged only after all replicas of the
 * previous one are repaired.
 */
import { Prng, type Random } from '../../src/base/lib/prng.ts'
import { flipBits } from './flip-bits.ts'
import type { Member, Members } from './members.ts'

export const faultKinds = [
  'kill',
  'kill-all',
  'freeze',
  'isolate',
  'split',
  'one-way',
  'reset',
  'slow-net',
  'throttle',
  'duplicate',
  'slow-sync',
  'stalled-sync',
  'failed-sync',
  'full-disk',
  'flipped-bits',
  'lost-disk',
  'join',
  'leave',
  'double',
] as const
export type FaultKind = (typeof faultKinds)[number]

const weights: Readonly<Record<FaultKind, number>> = {
  kill: 3,
  'kill-all': 1,
  freeze: 2,
  isolate: 2,
  split: 2,
  'one-way': 2,
  reset: 1,
  'slow-net': 1,
  throttle: 1,
  duplicate: 2,
  'slow-sync': 1,
  'stalled-sync': 1,
  'failed-sync': 1,
  'full-disk': 2,
  'flipped-bits': 2,
  'lost-disk': 1,
  join: 2,
  leave: 2,
  double: 3,
}

export interface Fault {
  readonly kind: FaultKind
  /** The time since the start of the episode. */
  readonly startMs: number
  readonly lengthMs: number
  /** Numbers from 0 to 1 that select the victim, the variant and the severity. */
  readonly draws: readonly number[]
}

export interface Episode {
  readonly faults: readonly Fault[]
  /** The quiet time after the episode. */
  readonly restMs: number
}

const startMsMax = 2_000
const lengthMs = { min: 1_000, max: 7_000 } as const
const restMs = { min: 500, max: 2_500 } as const
const drawsPerFault = 4

/** Draws fault kinds from a shuffled deck, so that each appears in proportion to its weight even in short runs. */
export class Plan {
  private readonly random: Random
  private readonly kinds: readonly FaultKind[]
  private deck: FaultKind[] = []
  private isFirst = true

  constructor(random: Random, kinds: readonly FaultKind[] = faultKinds) {
    this.random = random
    this.kinds = kinds
  }

  next(): Episode {
    const { random } = this
    const draw = random.next()
    const count = draw < 0.4 ? 1 : draw < 0.8 ? 2 : 3
    const kinds = Array.from({ length: count }, () => this.kind())
    // Even the shortest run has a doubling, which the first faults interrupt.
    if (this.isFirst && this.kinds.includes('double')) kinds.unshift('double')
    const faults = kinds.map((kind, i) => ({
      kind,
      startMs: this.isFirst && i === 0 ? 0 : random.below(startMsMax),
      lengthMs: lengthMs.min + random.below(lengthMs.max - lengthMs.min),
      draws: Array.from({ length: drawsPerFault }, () => random.next()),
    }))
    this.isFirst = false
    return { faults, restMs: restMs.min + random.below(restMs.max - restMs.min) }
  }

  private kind(): FaultKind {
    if (this.deck.length === 0) {
      this.deck = this.kinds.flatMap(kind => Array.from({ length: weights[kind] }, () => kind))
      for (let last = this.deck.length - 1; last > 0; last--) {
        const other = this.random.below(last + 1)
        ;[this.deck[last], this.deck[other]] = [this.deck[other]!, this.deck[last]!]
      }
    }
    return this.deck.pop()!
  }
}

export interface NemesisOptions {
  readonly members: Members
  readonly plan: Plan
  /** The initial number of members. Joins and leaves keep the size near it. */
  readonly nodes: number
  readonly replicationFactor: number
  /** The shards double until there are this many. */
  readonly shardCountMax: number
  readonly report: (description: string, facts?: object) => void
  /** When each shard last acknowledged a write, and the current time on the same clock. */
  readonly acknowledgedMs: () => Readonly<Float64Array>
  readonly now: () => number
  /** Writes to a shard once. */
  readonly probe: (shard: number) => Promise<void>
  /** Runs after each episode, as soon as every shard accepts writes again. */
  readonly onRecovered: () => Promise<void>
}

/**
 * The limit from the end of an episode until every shard has acknowledged a write. It covers a start, an election and
 * catching up.
 */
const recoverMsMax = 90_000
/** The limit for a leave or a disk rebuild under faults. Only the end of the run waits for them. */
const joinedMsMax = 120_000
const checkMs = 50

export class Nemesis {
  readonly counts = new Map<FaultKind, number>()
  readonly violations: string[] = []
  /** The time from the end of each episode until all shards accepted writes again. */
  readonly recoveriesMs: number[] = []
  private readonly options: NemesisOptions
  private readonly background = new Set<Promise<void>>()
  private busy = new Set<Member>()
  private isStopping = false
  private wakeUp: () => void = () => {}

  constructor(options: NemesisOptions) {
    this.options = options
  }

  /** Runs episodes until `untilMs` on the `now` clock. All faults are healed when it resolves. */
  async run(untilMs: number): Promise<void> {
    while (this.options.now() < untilMs && !this.isStopping && this.violations.length === 0) {
      const { faults, restMs: rest } = this.options.plan.next()
      await Promise.all(faults.map(fault => this.fault(fault, untilMs)))
      await this.heal()
      await this.recovered()
      await this.sleep(rest)
    }
    await this.heal()
  }

  /** Ends the run and heals the faults in progress. */
  stop(): void {
    this.isStopping = true
    this.wakeUp()
  }

  /** Waits, with a timeout, for disk rebuilds and leaving nodes. */
  async finished(withinMs: number): Promise<void> {
    const untilMs = this.options.now() + withinMs
    while (this.background.size > 0 && this.options.now() < untilMs)
      await new Promise(resolve => setTimeout(resolve, checkMs))
    if (this.background.size > 0)
      this.violations.push(
        `after ${withinMs / 1000} s disks are not made anew: ${await this.options.members.unsettledReason()}`,
      )
    this.stop()
  }

  private get report(): NemesisOptions['report'] {
    return this.options.report
  }

  private async fault(fault: Fault, untilMs: number): Promise<void> {
    await this.sleep(fault.startMs)
    if (this.isStopping || this.options.now() >= untilMs) return
    const work = this.start(fault)
    if (work === null) return
    this.counts.set(fault.kind, (this.counts.get(fault.kind) ?? 0) + 1)
    const heal = await work()
    const left = untilMs - this.options.now()
    await this.sleep(Math.max(0, Math.min(fault.lengthMs, left)))
    await heal()
  }

  /** Returns null if the fault is not possible now. Otherwise the result injects it and returns how to heal it. */
  private start({
    kind,
    draws,
    lengthMs: length,
  }: Fault): (() => Promise<() => Promise<void> | void>) | null {
    const { members } = this.options
    const { network } = members
    const [caller, how, much] = draws as [number, number, number]
    const free = members.members.filter(each => each.desiredState === 'up' && !this.busy.has(each))
    const victim = free[Math.floor(caller * free.length)]
    if (victim === undefined) return null
    const others = members.members.filter(each => each !== victim)
    const pairs = (from: readonly Member[], to: readonly Member[]) =>
      from.flatMap(one => to.map((other): readonly [string, string] => [one.id, other.id]))
    const note = (facts: object = {}) => this.report(kind, { node: victim.id, ms: length, ...facts })
    /** Changes paths and heals them at the end. */
    const onPaths = (
      its: readonly (readonly [string, string])[],
      change: Parameters<typeof network.change>[1],
    ) => {
      network.change(its, change)
      return () => {
        network.heal(its)
        // Either the buffered data arrives late, or the connections are reset.
        if (change.isSilent && (draws[3] ?? 0) < 0.5) for (const [from, to] of its) network.reset(from, to)
      }
    }
    const silentOrRejecting = how < 0.7 ? { isSilent: true } : { isRejecting: true }

    switch (kind) {
      case 'kill':
        return async () => {
          note()
          this.busy.add(victim)
          await members.down(victim, 'kill')
          return () => {
            members.up(victim)
            this.busy.delete(victim)
          }
        }
      case 'kill-all':
        return async () => {
          const all = free
          this.report(kind, { nodes: all.map(each => each.id).join(' ') })
          for (const each of all) this.busy.add(each)
          await Promise.all(all.map(each => members.down(each, 'kill')))
          return () => {
            for (const each of all) {
              members.up(each)
              this.busy.delete(each)
            }
          }
        }
      case 'freeze':
        return async () => {
          note()
          this.busy.add(victim)
          members.freeze(victim)
          return () => {
            members.thaw(victim)
            this.busy.delete(victim)
          }
        }
      case 'isolate':
        return async () => {
          note(silentOrRejecting)
          return onPaths([...pairs([victim], others), ...pairs(others, [victim])], silentOrRejecting)
        }
      case 'split':
        return async () => {
          const shuffled = [...members.members].sort(
            (a, b) => ((a.number * 7919 * how) % 1) - ((b.number * 7919 * how) % 1),
          )
          const half = shuffled.slice(0, Math.floor(shuffled.length / 2))
          const rest = shuffled.slice(half.length)
          this.report(kind, { from: half.map(each => each.id).join(' '), ms: length, ...silentOrRejecting })
          return onPaths([...pairs(half, rest), ...pairs(rest, half)], silentOrRejecting)
        }
      case 'one-way':
        return async () => {
          const isDeaf = how < 0.5
          note({ isDeaf })
          return onPaths(isDeaf ? pairs(others, [victim]) : pairs([victim], others), { isSilent: true })
        }
      case 'reset':
        return async () => {
          let count = 0
          for (const each of others) count += network.reset(victim.id, each.id)
          note({ connections: count })
          return () => {}
        }
      case 'slow-net':
        return async () => {
          const delayMs = Math.round(10 + how * 150)
          const jitterMs = Math.round(much * 2 * delayMs)
          note({ delayMs, jitterMs })
          return onPaths([...pairs([victim], others), ...pairs(others, [victim])], { delayMs, jitterMs })
        }
      case 'throttle':
        return async () => {
          const bytesPerSecond = Math.round(8_192 * 2 ** (how * 6))
          note({ bytesPerSecond })
          return onPaths([...pairs([victim], others), ...pairs(others, [victim])], { bytesPerSecond })
        }
      case 'duplicate':
        return async () => {
          let count = 0
          for (const each of others)
            count += network.replay(victim.id, each.id) + network.replay(each.id, victim.id)
          note({ connections: count })
          return () => {}
        }
      case 'slow-sync':
        return async () => this.onDisk(victim, 'slowMs', Math.round(5 + how * 200), note)
      case 'stalled-sync':
        return async () => this.onDisk(victim, 'stall', 1, note)
      case 'full-disk':
        return async () => this.onDisk(victim, 'full', 1, note)
      case 'failed-sync':
        return async () => this.onDisk(victim, 'failSync', 1, note)
      case 'flipped-bits':
        if (members.members.some(each => each.hurt !== null)) return null
        return async () => {
          const folder = how < 0.4 ? 'journal' : how < 0.65 ? 'state' : 'streams'
          return await this.flip(victim, folder, new Prng(much * 2 ** 32))
        }
      case 'lost-disk':
        if (members.members.some(each => each.hurt !== null || each.isLeaving) || free.length < 3) return null
        return async () => await this.loseDisk(victim)
      case 'join':
        if (members.members.length > this.options.nodes) return null
        return async () => {
          const member = await members.add()
          this.report(kind, { node: member.id })
          return () => {}
        }
      case 'leave':
        if (members.members.some(each => each.isLeaving || each.hurt !== null)) return null
        if (members.members.length <= this.options.replicationFactor) return null
        return async () => {
          this.report(kind, { node: victim.id })
          this.inBackground(members.leave(victim, Date.now() + joinedMsMax))
          return () => {}
        }
      case 'double':
        return async () => {
          for (const member of [victim, ...others]) if (await this.setShardCount(member, 2)) break
          if (how < 0.25) {
            // The next doubling must not use what a canceled one has left.
            await this.sleep(much * 1_000)
            await this.setShardCount(victim, 1)
            await this.setShardCount(victim, 2)
          }
          return () => {}
        }
    }
  }

  /** The node may be unable to respond, or may not know the current count yet. Returns whether it has responded. */
  private async setShardCount({ id, process }: Member, factor: number): Promise<boolean> {
    const { members, shardCountMax } = this.options
    try {
      const { shards } = await members.client.status(process.address)
      const count = Math.min(shardCountMax, factor * shards.length)
      await members.client.setShardCount(process.address, count)
      this.report('double', { node: id, from: shards.length, to: count })
      return true
    } catch (error) {
      this.report('double has failed', { node: id, why: (error as Error).message })
      return false
    }
  }

  private onDisk(
    victim: Member,
    wheel: 'slowMs' | 'stall' | 'full' | 'failSync',
    value: number,
    note: (facts?: object) => void,
  ): () => void {
    note(wheel === 'slowMs' ? { syncMs: value } : {})
    const { members } = this.options
    members.turn(victim, wheel, value)
    return () => members.turn(victim, wheel, 0)
  }

  /**
   * Stops the node, flips bits in its files and restarts it, after which the damaged replicas are rebuilt. For rows and
   * records the node is killed with -9, because that makes the next start read all of them.
   */
  private async flip(
    victim: Member,
    folder: 'journal' | 'state' | 'streams',
    random: Random,
  ): Promise<() => void> {
    const { members } = this.options
    this.busy.add(victim)
    victim.hurt = folder
    const exit = await members.down(victim, folder === 'journal' ? 'stop' : 'kill')
    if (folder !== 'journal' || exit.code === 0) {
      const flips = flipBits(victim.process.dataDir, folder, random)
      if (flips.length === 0) victim.hurt = null
      this.report('flipped-bits', { node: victim.id, flips })
    } else {
      victim.hurt = null
      this.report('flipped-bits: left out, for the stop was not clean', { node: victim.id, ...exit })
    }
    return () => {
      members.up(victim)
      this.busy.delete(victim)
      if (victim.hurt !== null) this.inBackground(this.wholeAgain())
    }
  }

  /** The node loses all data. It is replaced, returns empty under its name, and gets everything from the others. */
  private async loseDisk(victim: Member): Promise<() => void> {
    const { members } = this.options
    this.busy.add(victim)
    victim.hurt = 'all'
    this.report('lost-disk', { node: victim.id })
    await members.down(victim, 'kill')
    members.removeData(victim)
    return () => {
      this.inBackground(
        (async () => {
          const untilMs = Date.now() + joinedMsMax
          let reported = ''
          for (;;) {
            try {
              await members.client.replace(members.pick(), victim.id, victim.id)
              break
            } catch (error) {
              // The node must first be declared dead, and there must be a leader.
              const why = (error as Error).message
              if (why !== reported) this.report('replace is refused', { node: victim.id, why })
              reported = why
              if (Date.now() > untilMs) {
                this.violations.push(`${victim.id} can't be replaced: ${(error as Error).message}`)
                return
              }
              await new Promise(resolve => setTimeout(resolve, 500))
            }
          }
          this.report('replaced', { node: victim.id })
          members.up(victim)
          this.busy.delete(victim)
          await this.wholeAgain()
        })(),
      )
    }
  }

  /** Polls for the repair, which ongoing faults may delay until the end of the run. */
  private async wholeAgain(): Promise<void> {
    const { members } = this.options
    let reported = ''
    while (!this.isStopping && members.members.some(each => each.hurt !== null)) {
      await members.whole(2_000).catch((error: Error) => {
        if (error.message !== reported) this.report('not whole yet', { why: error.message })
        reported = error.message
      })
      await this.sleep(500)
    }
  }

  private inBackground(work: Promise<void>): void {
    const tracked = work
      .catch((error: Error) => {
        this.violations.push(error.message)
      })
      .finally(() => this.background.delete(tracked))
    this.background.add(tracked)
  }

  /** Heals anything that an episode may have left behind. */
  private async heal(): Promise<void> {
    const { members } = this.options
    const ids = members.all.map(each => each.id)
    members.network.heal(ids.flatMap(from => ids.map((to): readonly [string, string] => [from, to])))
    for (const member of members.members) {
      for (const wheel of ['stall', 'full', 'slowMs', 'failSync'] as const) members.turn(member, wheel, 0)
      members.thaw(member)
    }
  }

  private async recovered(): Promise<void> {
    const { acknowledgedMs, now } = this.options
    const fromMs = now()
    for (;;) {
      const waiting = [...acknowledgedMs()].flatMap((ms, shard) => (ms > fromMs ? [] : [shard]))
      if (waiting.length === 0 || this.isStopping) break
      if (now() - fromMs > recoverMsMax) {
        this.violations.push(
          `all faults were healed, and after ${recoverMsMax / 1000} s the shards ${waiting.join(' ')} took no write`,
        )
        return
      }
      // Each shard has several ranges. Probing all of them throughout an outage would slow the proxies, which run in this process.
      const [first, ...others] = waiting as [number, ...number[]]
      await this.options.probe(first)
      if (acknowledgedMs()[first]! > fromMs) await Promise.all(others.map(shard => this.options.probe(shard)))
      await new Promise(resolve => setTimeout(resolve, checkMs))
    }
    this.recoveriesMs.push(now() - fromMs)
    if (!this.isStopping) await this.options.onRecovered()
  }

  private sleep(ms: number): Promise<void> {
    if (this.isStopping || ms <= 0) return Promise.resolve()
    return new Promise(resolve => {
      const timer = setTimeout(resolve, ms)
      const before = this.wakeUp
      this.wakeUp = () => {
        before()
        clearTimeout(timer)
        resolve()
      }
    })
  }
}
