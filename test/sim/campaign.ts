import { type Logger, silentLogger } from '../../src/base/lib/logger.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { clockLimits } from '../../src/cluster/node/control/cluster-clock.ts'
import { shortRunLimits } from '../../src/core/commands/scripts/supervision.ts'
import { limits } from '../../src/core/keyspace/limits.ts'
import { unscaled } from '../../src/core/keyspace/scale.ts'
import { transactionLimits } from '../../src/core/keyspace/transactions/limits.ts'
import { changeLimits } from '../../src/core/keyspace/watch/changes.ts'
import { packedLimitsOf, setPackedLimits } from '../core/keyspace/packed-limits.ts'
import { drawLimits, type LimitValues, setLimits } from '../support/limits/shrink.ts'
import { AbortedTransfers } from './aborted-transfers.ts'
import { runAccident } from './accidents.ts'
import { SimArchive } from './archive/archive.ts'
import { leaveBehind } from './behind.ts'
import { CanceledLeaves } from './canceled-leaves.ts'
import type { CallCounters } from './client.ts'
import { DoublingOperator, waitsForBackups, waitsForLongCalls } from './doubling/operator.ts'
import { checkMixedBundles } from './effects/mixed-bundles.ts'
import { checkEffects } from './effects/races.ts'
import { missFlush } from './erasures/unswept-flush.ts'
import { wrongEventLog } from './event-log.ts'
import { duplicationOf, FaultInjector } from './fault-injector.ts'
import { forkLogs, stallFollower } from './fork.ts'
import { InstallFaults, wrongOffers } from './installs.ts'
import { largeWriteLimits, shortRunSteps } from './large-writes.ts'
import { LateCopies } from './late-copies.ts'
import { unsettledLeaders } from './leaders.ts'
import { drawMix, type Mix, noMix, withMix } from './mix.ts'
import { partitionLeader } from './partitioned-leader.ts'
import { PlacementOperator } from './placement-changes.ts'
import { probeReads } from './probes.ts'
import { nextRelease, previousRelease } from './releases.ts'
import { checkRetries } from './retries.ts'
import { returnLeader } from './return.ts'
import { rollBack } from './rollback.ts'
import { scenarios, scenariosOf } from './scenarios.ts'
import { SimCluster, type SimMachine, type SimSettings } from './sim-cluster.ts'
import { slicedWriteLimits } from './sliced-writes.ts'
import type { Sometimes } from './sometimes.ts'
import {
  drawSwarm,
  type Fault,
  type FaultKind,
  isGatheringSeed,
  isLoadSeed,
  isPlacementSeed,
  isTransactionSeed,
  type Swarm,
  withGathering,
  withPlacementChanges,
  withSkewedLoad,
  withTransactions,
} from './swarm.ts'
import { CoordinatorFaults } from './transactions/coordinators.ts'
import { checkRaces } from './transactions/races.ts'
import { retryGuarded } from './transactions/retried-guard.ts'
import { timeLimits } from './transactions/transactions.ts'
import { Workload } from './workload.ts'

/** The scenario writes hundreds of keys, so only one in this many seeds has it. */
const seedsPerMissedFlush = 3

/** The result of one seed. */
export interface RunResult {
  readonly seed: number
  readonly hash: string
  readonly events: number
  readonly simulatedMs: number
  readonly swarm: Swarm
  /** The number of faults that were actually injected, by kind. */
  readonly faults: Readonly<Record<string, number>>
  readonly workload: CallCounters
  readonly elections: number
  readonly seen: ReadonlyMap<Sometimes, number>
  /** Empty if all guarantees held. */
  readonly violations: readonly string[]
  /**
   * The time from the start of the faults to the first violation. Null if it was found at the end or there was none.
   */
  readonly violatedAtMs: number | null
}

export interface RunOptions {
  readonly seed: number
  /** The duration of faults and load, after which everything heals. Random by default. */
  readonly chaosMs?: number
  /** Enables exactly these kinds of fault. */
  readonly only?: readonly FaultKind[]
  /** Injects only the plan's faults with these IDs. A failure with fewer faults is easier to read. */
  readonly faults?: readonly number[]
  /** Shrinks these limits instead of those that the seed draws. */
  readonly limits?: LimitValues
  readonly logs?: (cluster: SimCluster) => (node: string) => Logger
}

/** Faults that make clocks wrong, or make the readings of other nodes' clocks stale. */
const timingFaults: ReadonlySet<FaultKind> = new Set([
  'pause',
  'clog',
  'hang-leader',
  'slow-network',
  'clock-drift',
  'wall-step',
  'clock-steps',
])
/** Faults that slow a process down for its whole lifetime. */
const slowness: ReadonlySet<FaultKind> = new Set([
  'clock-drift',
  'late-ticks',
  'stalls',
  'slow-disk',
  'slow-apply',
])
/**
 * Short enough that the cluster follows a step of all clocks within a run. As in production, a silent node's reading
 * expires sooner than that.
 */
const quickClock = { holdMs: 6_000, freshMs: 3_000 }
/** Short enough that sessions expire within a run, and long enough that no active writer is rejected. */
const shortSessions = { sessionIdleMs: 10_000, sessionAheadMs: 2_000 }
const areClocksRight = (faults: readonly Fault[]) => !faults.some(({ kind }) => timingFaults.has(kind))
/** After healing, the cluster must recover within this time. */
const healMs = 60_000
/** A busy run ends sooner, because more seeds find more than longer runs do. */
const faultPhaseEventsMax = 30_000
/** Ends a run that would never finish, such as two nodes calling each other in vain for the whole healing time. */
const eventsOfHealingMax = 1_500_000
const pollMs = 250
/** The cluster accepts a leader's clock that is off by this much. */
const skewMsMax = 150
/** One seed in this many also plays an operator accident (accidents.ts). */
const seedsPerAccident = 4
/**
 * The elections per minute and group under one-way partitions alone. PreVote and CheckQuorum must keep them this low.
 */
const electionsAMinuteMax = 60

/** Runs one seed: its random faults, and then its scenarios. */
export async function runSeed(options: RunOptions): Promise<RunResult> {
  const result = await runFaults(options)
  if (!isPlain(options, result)) return result
  const seen = new Map(result.seen)
  for (const name of scenariosOf(options.seed)) {
    const wrong = await scenarios[name].run(options.seed, seen)
    if (wrong !== null) return { ...result, seen, violations: [wrong] }
  }
  return { ...result, seen }
}

/**
 * Runs a cluster, clients, and faults whose kinds and rates the seed draws. Then everything heals, and all acknowledged data must
 * be present.
 */
export async function runFaults(options: RunOptions): Promise<RunResult> {
  const { seed, logs } = options
  const random = new Prng(seed)
  const drawn = drawSwarm(random, { chaosMs: options.chaosMs ?? null, only: options.only ?? null })
  let swarm = drawn
  if (isTransactionSeed(seed)) swarm = withTransactions(drawn, random)
  if (isPlacementSeed(seed)) swarm = withPlacementChanges(drawn, random, options.only ?? null)
  if (isGatheringSeed(seed)) swarm = withGathering(swarm)
  if (isLoadSeed(seed)) swarm = withSkewedLoad(swarm)
  const mix = options.only === undefined ? drawMix(seed) : noMix
  swarm = withMix(swarm, mix, seed)
  const retained = options.faults
  const faults =
    retained === undefined ? swarm.faults : swarm.faults.filter(fault => retained.includes(fault.id))
  const restoreLimits = setLimits(options.limits ?? drawLimits(seed))
  const { sessionSequencesMax: sequences, sessionsMax: sessions } = swarm
  Object.assign(limits, { sessionSequencesMax: sequences, sessionsPerOriginMax: sessions })
  Object.assign(shortRunLimits, { steps: shortRunSteps })
  Object.assign(limits, largeWriteLimits)
  if (mix.slicesWrites) setLimits(slicedWriteLimits)
  Object.assign(limits, { receiptsMax: Math.ceil(sessions / 12) })
  if (swarm.isSessionShort && areClocksRight(faults)) Object.assign(limits, shortSessions)
  Object.assign(changeLimits, { changesMax: swarm.changesMax, scaleMax: 1 })
  setPackedLimits(packedLimitsOf(seed))
  if (swarm.isClockQuick) Object.assign(clockLimits, quickClock)
  // These clocks drift by up to 5%, so that it shows within a run.
  if (faults.some(({ kind }) => kind === 'clock-drift')) clockLimits.slewRate = 0.1
  Object.assign(transactionLimits, timeLimits[swarm.transactions ?? 'usual'])
  // Simulated clusters have few shards.
  transactionLimits.checkedPiecesMin = 2
  // All runs about transactions have the same number of clients.
  const variant = swarm.transactions === null ? swarm.clients % 4 : seed % 3
  // Some runs apply nearly every piece in increments. They have no blind pieces, and no trial commits in parallel.
  if (variant === 0) Object.assign(transactionLimits, { largePieceBytes: 1, incrementItemsMax: 1 })
  // Others prepare and finish one shard after another.
  if (variant === 1) transactionLimits.inFlightArgumentsMax = 1
  const { shardCount: usualUnscaledCount } = unscaled
  unscaled.shardCount = mix.doubles ? 2 * (swarm.settings.shardCount ?? 1) : 1
  try {
    const result = await run(seed, swarm, mix, faults, logs)
    const wrong =
      isPlain(options, result) && seed % seedsPerAccident === 0
        ? await runAccident(seed / seedsPerAccident)
        : null
    return wrong === null ? result : { ...result, violations: [wrong] }
  } finally {
    restoreLimits()
    unscaled.shardCount = usualUnscaledCount
  }
}

/** Whether a seed has passed with its own faults, limits and duration, so that its separate scenarios run too. */
function isPlain({ only, faults, chaosMs, limits }: RunOptions, { violations }: RunResult): boolean {
  return [only, faults, chaosMs, limits].every(given => given === undefined) && violations.length === 0
}

const pulledBytes = ({ machines }: SimCluster) =>
  machines.reduce((sum, { node }) => sum + (node?.host.snapshotReceiver.counters.bytesReceived ?? 0), 0)

/**
 * Whether a follower gets one entry per round trip, or waits for its disk for one entry at a time. Its leader has neither
 * limit, because it loads the rows of many writes at once before it proposes them.
 */
function throttlesFollowers({ raftLimits, coldStore }: SimSettings): boolean {
  const { maxInflightMsgs, maxSizePerMsg, maxCommittedSizePerReady } = raftLimits
  return (
    (maxInflightMsgs === 1 && maxSizePerMsg === 1) || (coldStore !== null && maxCommittedSizePerReady === 1)
  )
}

async function run(
  seed: number,
  swarm: Swarm,
  mix: Mix,
  faults: readonly Fault[],
  logs: RunOptions['logs'],
): Promise<RunResult> {
  const settings = { ...swarm.settings, isWatched: true }
  const cluster: SimCluster = new SimCluster(seed, settings, node => logs?.(cluster)(node) ?? silentLogger)
  const { world, coverage } = cluster
  const violations: string[] = []
  const injector = new FaultInjector(cluster)
  const { keys, clients, thinkMs, loadPhaseMs } = swarm
  let workload: Workload | null = null
  let startedMs = 0
  const finish = (): RunResult => ({
    seed,
    hash: world.hash.toString(16).padStart(8, '0'),
    events: world.eventCount,
    simulatedMs: Math.round(world.nowMs),
    swarm,
    faults: injector.counts,
    workload: workload?.counters ?? { writes: 0, reads: 0, acknowledged: 0, unknown: 0, rejected: 0 },
    elections: cluster.invariants?.elections ?? 0,
    seen: coverage.counts,
    // The earliest violations come first, because a later lack of progress is only their consequence.
    violations: [
      ...(cluster.invariants?.violations ?? []),
      ...(workload?.violations ?? []),
      ...cluster.violations,
      ...violations,
    ],
    violatedAtMs:
      cluster.invariants?.firstViolationMs == null ? null : cluster.invariants.firstViolationMs - startedMs,
  })
  cluster.clockSteps.isRemembered = faults.some(({ kind }) => kind === 'clock-steps')
  if (faults.some(({ kind }) => kind === 'joint-faults')) injector.disturbJoints(world.random.fork())
  if (faults.some(({ kind }) => kind === 'copy-faults')) injector.crashCopies(world.random.fork())
  // A cluster moves more data while it forms than ever after, so messages are duplicated during boot as well.
  const copies = faults.find(({ kind }) => kind === 'duplication')
  if (copies !== undefined) cluster.network.faults.duplication = duplicationOf(copies)
  const older = faults.find(({ kind }) => kind === 'older-release')
  const olderIndex = older === undefined ? null : older.pick % swarm.nodes
  const isVersion = older !== undefined && older.amount >= 0.5
  cluster.knowsNextVersion = isVersion
  const rolling = faults.find(({ kind }) => kind === 'rolling-upgrade')
  if (rolling !== undefined) injector.newest = nextRelease
  const beforeStart = (machine: SimMachine, i: number) => {
    // The bootstrap node runs the previous release, because it sets the cluster's initial feature level.
    if (rolling !== undefined)
      machine.release = i > rolling.pick % swarm.nodes ? nextRelease : previousRelease
    if (i === olderIndex) injector.age(machine, isVersion ? null : swarm.newCommand)
  }
  const probing = world.random.fork()
  cluster.invariants!.onReorganized = group => probeReads(cluster, group, probing)
  // A cluster that breaks an invariant while it forms may never finish forming.
  world.isOver = () => cluster.invariants!.violations.length > 0
  if (!(await cluster.boot(swarm.nodes, beforeStart))) {
    violations.push(
      `${swarm.nodes} nodes did not form a cluster in time: ${JSON.stringify(cluster.describe())}`,
    )
    return finish()
  }
  // A roll-forward of this release understands neither the envelopes nor the commands of the next.
  const archive = mix.hasArchive && !isVersion ? new SimArchive(cluster, new Prng(seed), mix) : null
  injector.onStart = machine => archive?.attach(machine)
  await archive?.start()
  if (archive !== null && mix.skewsClocks && faults.some(({ kind }) => kind === 'clock-drift'))
    for (const machine of cluster.machines) machine.setWall((2 * world.random.next() - 1) * skewMsMax)
  startedMs = world.nowMs
  const isTimely = areClocksRight(faults)
  const hasNext = rolling !== undefined && archive === null
  const coordinators =
    swarm.transactions === null ? null : new CoordinatorFaults(cluster, injector, world.random.fork())
  workload = new Workload(cluster, {
    keys,
    clients,
    thinkMs,
    loadPhaseMs,
    isTimely,
    hasNext,
    coordinators,
    mix,
  })
  const installs = mix.disturbsInstalls
    ? new InstallFaults(cluster, injector, world.random.fork(), mix)
    : null
  const leaves = mix.cancelsLeaves ? new CanceledLeaves(cluster, new Prng(seed)) : null
  const lateCopies = mix.copiesCalls && archive === null ? new LateCopies(cluster, new Prng(seed)) : null
  const transfers = mix.abortsTransfers ? new AbortedTransfers(cluster, new Prng(seed)) : null
  injector.onLeaving = machine => leaves?.leaving(machine)
  injector.onStart = machine => {
    workload?.greet(machine)
    for (const each of [coordinators, installs, leaves, lateCopies, archive]) each?.attach(machine)
  }
  injector.onStranded = (machine, forMs) => workload?.readThrough(machine, forMs)
  injector.startOperation(faults)
  const operator = isPlacementSeed(seed) ? new PlacementOperator(cluster, world.random.fork(), faults) : null
  if (operator !== null) injector.expected = { replicationFactor: cluster.settings.replicationFactor }
  const doubling = mix.doubles ? new DoublingOperator(cluster, injector, new Prng(~seed)) : null
  // The consequences of a violation are noise and may never end.
  const isBroken = () =>
    cluster.invariants!.violations.length + cluster.violations.length + workload!.violations.length > 0
  world.isOver = isBroken
  const electionsBefore = cluster.invariants!.elections
  const eventsMax = world.eventCount + faultPhaseEventsMax
  for (const endMs = startedMs + swarm.chaosMs; world.nowMs < endMs && world.eventCount < eventsMax; ) {
    await world.run(Math.min(endMs, world.nowMs + pollMs))
    if (isBroken()) return finish()
    cluster.census()
    archive?.poll()
  }
  if (faults.every(({ kind }) => kind === 'one-way' || kind === 'log-stuck')) {
    const shardCount = swarm.settings.shardCount ?? 0
    const counts = cluster.machines.map(({ node }) => node?.context.sharding().shardCount ?? 0)
    // The children of doublings are groups too.
    const groups = 1 + 2 * Math.max(shardCount, ...counts) - shardCount
    const elections = cluster.invariants!.elections - electionsBefore
    const max = groups * (2 + (electionsAMinuteMax * swarm.chaosMs) / 60_000)
    if (elections > max) violations.push(`${elections} elections under one-way cuts: ${max} are bearable`)
  }
  injector.end()
  coordinators?.end()
  installs?.end()
  lateCopies?.end()
  transfers?.end()
  archive?.endFaults()
  operator?.end()
  doubling?.end()
  cluster.longRuns.end()
  const isHealthy = () => {
    const left = cluster.machines.filter(each => each.ended === 'left').length
    if (injector.isMending || cluster.levelEverywhere !== injector.newest.level) return false
    const isInSync = cluster.machines.every(({ node }) => (node?.host.catchUp.lags.length ?? 0) === 0)
    return isInSync && cluster.isSettled(cluster.machines.length - left)
  }
  /** Reports a violation if the cluster does not settle in time. */
  const settle = async (after: string) => {
    const eventsMax = world.eventCount + eventsOfHealingMax
    const isLong = () => world.eventCount > eventsMax
    const pulledBefore = pulledBytes(cluster)
    const wait = (ms: number) => world.runPatiently(world.nowMs + ms, () => isLong() || isHealthy())
    let isEnded = (await wait(healMs)) || (waitsForBackups(cluster) && (await wait(healMs)))
    const pullMs = (1_000 * (pulledBytes(cluster) - pulledBefore)) / cluster.settings.rebalanceBytesPerSecond
    // Throttled moves and followers may be slower than the clients' writes. They must finish once the clients stop.
    const isThrottled = pullMs > healMs / 4 || throttlesFollowers(cluster.settings)
    if (!isEnded && !isBroken() && (isThrottled || waitsForLongCalls(cluster))) {
      workload!.stop()
      isEnded = await wait(4 * healMs)
    }
    if (isBroken() || (isEnded && !isLong())) return
    const description = isLong() ? `${eventsOfHealingMax} events` : `${healMs} ms`
    violations.push(`not settled ${description} after ${after}: ${JSON.stringify(cluster.describe())}`)
  }
  if ((await operator?.awaitAnswers()) === false && !isBroken())
    violations.push('a change of the placement was not answered')
  // Events that were pending when the faults healed may still occur, so the cluster must stay settled.
  await settle('healing')
  if (isBroken()) return finish()
  if (doubling !== null && violations.length === 0) {
    const wrong = await doubling.finish(() => workload!.stop())
    if (isBroken()) return finish()
    if (wrong !== null) violations.push(wrong)
    await settle('a doubling')
    if (isBroken()) return finish()
  }
  if (operator !== null && violations.length === 0) {
    let wrong = await operator.check()
    // A leader keeps its shard while a follower catches up, and throttled followers may do so until the clients stop.
    if (wrong !== null && !isBroken() && throttlesFollowers(cluster.settings)) {
      workload.stop()
      wrong = await operator.check()
    }
    wrong ??= (await operator.undo()) ? null : 'the placement cannot be reset'
    if (isBroken()) return finish()
    if (wrong !== null) violations.push(wrong)
    await settle('resetting the placement')
    if (isBroken()) return finish()
  }
  if (archive !== null && violations.length === 0) {
    const hasClockSteps = faults.some(({ kind }) => kind === 'wall-step' || kind === 'clock-steps')
    const wrong = await archive.check(hasClockSteps, () => workload!.stop())
    if (wrong !== null) violations.push(wrong)
    if (isBroken() || wrong !== null) return finish()
  }
  // A final scenario would hit damage that is still undetected, and so lose one more copy than a group can tolerate.
  const isWhole = !cluster.machines.some(machine => machine.isDamaged)
  if (swarm.isForked && isWhole && violations.length === 0) {
    const random = world.random.fork()
    const plays = [forkLogs, forkLogs, stallFollower, stallFollower, leaveBehind, rollBack]
    const play = plays[random.below(plays.length)]!
    const returns = swarm.settings.replicationFactor === 5 && random.next() < 0.5
    const wrong = await (returns ? returnLeader(cluster, random) : play(cluster, injector, random))
    if (isBroken()) return finish()
    if (wrong !== null) violations.push(wrong)
    await settle('a fork')
    if (isBroken()) return finish()
  }
  if (swarm.partitionsLeader && violations.length === 0 && !faults.some(({ kind }) => slowness.has(kind))) {
    const wrong = await partitionLeader(cluster, world.random.fork())
    if (isBroken()) return finish()
    if (wrong !== null) violations.push(wrong)
    await settle('a cut')
    if (isBroken()) return finish()
  }
  if (isWhole && violations.length === 0 && mix.erasures !== 'all keys') {
    const race = swarm.transactions === null ? null : await checkRaces(cluster)
    const wrong =
      race ??
      (await checkEffects(cluster, new Prng(seed))) ??
      (await checkMixedBundles(cluster, new Prng(seed))) ??
      (await checkRetries(cluster, new Prng(seed))) ??
      (swarm.transactions === null ? null : await retryGuarded(cluster, new Prng(~seed))) ??
      (seed % seedsPerMissedFlush === 0 ? await missFlush(cluster) : null)
    if (isBroken()) return finish()
    if (wrong !== null) violations.push(wrong)
    await settle('retries')
    if (isBroken()) return finish()
  }
  cluster.census()
  workload.stop()
  const { isQuiet } = { isQuiet: () => workload?.isQuiet === true }
  if (!(await world.run(world.nowMs + 15_000, isQuiet))) violations.push('calls did not end')
  let isChecked = false
  void workload.finish().then(
    () => {
      isChecked = true
    },
    (error: Error) => violations.push(`the final reads failed: ${error.stack}`),
  )
  if (!(await world.run(world.nowMs + 120_000, () => isChecked)))
    violations.push('the final reads did not end')
  // Followers learn the last commit index from a heartbeat.
  await world.run(world.nowMs + 1_000)
  cluster.compareReplicas()
  const wrongLeaders = isGatheringSeed(seed) ? await unsettledLeaders(cluster) : null
  const wrongEvents = await wrongEventLog(cluster)
  const wrongCut = archive === null || coordinators === null ? null : await archive.checkCuts(seed)
  for (const wrong of [
    wrongEvents,
    wrongCut,
    await wrongOffers(cluster),
    leaves?.check() ?? null,
    wrongLeaders,
  ])
    if (wrong !== null) violations.push(wrong)
  return finish()
}
