/**
 * What a seed draws before a run: the cluster size, its limits, the load, and the rate of each kind of fault. Many
 * rates are zero, because a run without some kind of fault reaches states that a run with all kinds never does (swarm
 * testing, Groce et al. 2012). Limits are shrunk so far that a run of seconds hits what production hits in months.
 */
import type { Prng } from '../../src/base/lib/prng.ts'
import type { HostLimits } from '../../src/cluster/shard/loop/host-options.ts'
import type { SimSettings } from './sim-cluster.ts'

/** Faults that start and end at scheduled times. */
export const eventKinds = [
  'crash',
  'crash-in-recovery',
  'long-crash',
  'restart',
  'new-addresses',
  'pause',
  'isolate',
  'crash-leader',
  'isolate-leader',
  'strand-leader',
  'partition',
  'one-way',
  'clog',
  'hang-leader',
  'wall-step',
  'clock-steps',
  'disk-stall',
  'disk-full',
  'disk-error',
  'disk-dead',
  'corruption',
  'misdirected',
  'row-corruption',
  'read-errors',
  'wipe',
  'join',
  'leave',
  'transfer',
  'hold-moves',
] as const

/** Conditions that last for the whole fault phase. */
export const conditionKinds = [
  'loss',
  'duplication',
  'slow-network',
  'in-order',
  'bounded-queues',
  'loss-of-kind',
  'clock-drift',
  'late-ticks',
  'stalls',
  'slow-disk',
  'joint-faults',
  'slow-apply',
  'copy-faults',
  'older-release',
  'rolling-upgrade',
] as const

/** Drawn after all other kinds, so that it does not change a seed's other faults. */
const logKind = 'log-stuck'
const logStuckMsMax = 8_000

export const faultKinds = [...eventKinds, ...conditionKinds, logKind] as const
export type FaultKind = (typeof faultKinds)[number]

export interface Fault {
  /** Its position in the plan, as used by `--faults 3,8`. */
  readonly id: number
  readonly kind: FaultKind
  /** The time since the start of the fault phase. */
  readonly atMs: number
  readonly forMs: number
  /** Select the victim and the severity. The executor interprets them when it injects the fault. */
  readonly pick: number
  readonly amount: number
}

export interface Swarm {
  readonly nodes: number
  readonly settings: Partial<SimSettings>
  readonly sessionSequencesMax: number
  /** The limit per shard. */
  readonly sessionsMax: number
  /** Whether sessions expire within seconds instead of an hour, if clocks are correct. */
  readonly isSessionShort: boolean
  /** Whether a step of all clocks is accepted within seconds instead of minutes. */
  readonly isClockQuick: boolean
  /** The number of changes that a replica retains for watches. */
  readonly changesMax: number
  readonly clients: number
  readonly keys: number
  /** The mean pause of a client between two calls. */
  readonly thinkMs: number
  /** Load and silence alternate in phases of this length. Zero means continuous load. */
  readonly loadPhaseMs: number
  readonly chaosMs: number
  readonly faults: readonly Fault[]
  /** The command that one node's release lacks, if a fault calls for such a node. */
  readonly newCommand: string
  /** Whether the run ends with two logs that fork (fork.ts). */
  readonly isForked: boolean
  /** Whether the run ends with a leader that is partitioned while its connections stay open (partitioned-leader.ts). */
  readonly partitionsLeader: boolean
  /** Null unless the run is about transactions across shards. Otherwise it names their time limits. */
  readonly transactions: 'usual' | 'early resolver' | 'early deadline' | null
}

const stepMs = 250
/** The maximum rate per second and the maximum duration of each kind of fault, if a run has it. */
const kinds: Readonly<Record<(typeof eventKinds)[number], readonly [perSecond: number, forMsMax: number]>> = {
  crash: [0.8, 4_000],
  'crash-in-recovery': [0.3, 2_000],
  'long-crash': [0.1, 60_000],
  restart: [0.2, 1_000],
  'new-addresses': [0.1, 2_000],
  pause: [0.5, 6_000],
  isolate: [0.6, 4_000],
  'crash-leader': [0.5, 3_000],
  'isolate-leader': [0.6, 4_000],
  'strand-leader': [0.6, 4_000],
  partition: [0.4, 4_000],
  'one-way': [0.6, 4_000],
  clog: [0.6, 3_000],
  'hang-leader': [0.2, 9_000],
  'wall-step': [0.3, 8_000],
  'clock-steps': [0.2, 12_000],
  'disk-stall': [0.3, 4_000],
  'disk-full': [0.2, 4_000],
  'disk-error': [0.2, 1_000],
  'disk-dead': [0.05, 6_000],
  corruption: [0.4, 1_500],
  misdirected: [0.2, 1_500],
  'row-corruption': [0.3, 0],
  'read-errors': [0.2, 2_000],
  wipe: [0.06, 5_000],
  join: [0.2, 0],
  leave: [0.4, 0],
  transfer: [0.5, 0],
  'hold-moves': [0.1, 3_000],
}

export interface SwarmOptions {
  readonly chaosMs: number | null
  /** Restricts the kinds of fault. Null means that they are drawn. */
  readonly only: readonly FaultKind[] | null
}

export function drawSwarm(random: Prng, { chaosMs, only }: SwarmOptions): Swarm {
  const oneOf = <T>(...from: readonly T[]): T => from[random.below(from.length)]!
  const chance = (rate: number) => random.next() < rate
  // Draws always happen in the same order, so that an option changes only what it controls.
  const nodes = oneOf(3, 3, 3, 3, 3, 3, 3, 5, 5, 4, 2, 1, 7)
  const shardCount = oneOf(1, 1, 2, 2, 4)
  const segmentBytes = oneOf(4, 8, 32, 64, 256) * 1024
  const isTight = chance(0.5)
  const few = (rate: number) => isTight && chance(rate)
  const settings: Partial<SimSettings> = {
    shardCount: nodes > 5 ? Math.min(2, shardCount) : shardCount,
    replicationFactor: nodes >= 5 && chance(0.6) ? 5 : 3,
    journalSegmentBytes: segmentBytes,
    journalBudgetBytes: Math.max(256 * 1024, segmentBytes * oneOf(6, 16)),
    nodeDownAfterMs: chance(0.4) ? oneOf(4_000, 8_000) : 0,
    snapshotPartBytes: oneOf(512, 4096, 64 * 1024 * 1024),
    streamSegmentBytes: 4096,
    rebalanceBytesPerSecond: chance(0.3) ? oneOf(4, 64) * 1024 : 64 * 1024 * 1024,
    raftLimits: {
      ...(few(0.5) ? { maxInflightMsgs: oneOf(1, 1, 2, 4) } : {}),
      ...(few(0.5) ? { maxSizePerMsg: oneOf(1, 1, 512) } : {}),
      ...(few(0.4) ? { maxCommittedSizePerReady: oneOf(1, 300) } : {}),
      ...(few(0.3) ? { maxUncommittedEntriesSize: oneOf(300, 1_000) } : {}),
      ...(few(0.3) ? { maxInflightBytes: oneOf(500, 2_000) } : {}),
    },
    hostLimits: {
      ...(few(0.6) ? { entriesBetweenCheckpointsMax: oneOf(3, 3, 20, 100) } : {}),
      ...(few(0.6) ? retaining(oneOf(0, 3, 50)) : {}),
      ...(few(0.3) ? { memtableBytesMax: oneOf(500, 5_000) } : {}),
      ...(few(0.3) ? { checkpointAgeMsMax: oneOf(300, 3_000) } : {}),
      ...(few(0.3) ? { activeSharesMax: 2, nodeSharesMax: 4 } : { activeSharesMax: 1 }),
      ...(few(0.2) ? { inboxMax: oneOf(20, 100) } : {}),
    },
  }
  const sessionSequencesMax = few(0.4) ? 4 : 1_024
  const clients = oneOf(2, 4, 6, 8)
  const keys = oneOf(1, 2, 4)
  const thinkMs = oneOf(15, 30, 80)
  const drawnMs = oneOf(6_000, 10_000, 15_000)
  const lengthMs = chaosMs ?? (nodes > 4 ? Math.min(10_000, drawnMs) : drawnMs)
  const faults = drawFaults(random.fork(), lengthMs, only)
  // Runs that count elections must not make them more frequent.
  const isCramped = chance(0.2) || faults.some(({ kind }) => kind === 'copy-faults')
  const isQuick = chance(0.5) && !faults.every(({ kind }) => kind === 'one-way')
  const swarm: Swarm = {
    nodes,
    settings: {
      ...settings,
      ...(isQuick ? { raftTicks: quickTicks } : {}),
      ...(isCramped ? crampedJournal : {}),
      ...(chance(0.4) ? { journalCacheBytes: oneOf(0, 0, 4_000) } : {}),
      ...(few(0.2) ? { uncommittedBytesMax: oneOf(400, 2_000) } : {}),
    },
    sessionSequencesMax,
    clients,
    keys,
    thinkMs,
    chaosMs: lengthMs,
    faults,
    isForked: chance(0.5),
    newCommand: oneOf('INCR', 'APPEND', 'SADD', 'HINCRBY', 'RPUSH', 'DEL'),
    sessionsMax: few(0.2) ? oneOf(12, 40) : 10_000,
    changesMax: few(0.3) ? oneOf(16, 64) : 16_384,
    partitionsLeader: chance(0.3),
    isClockQuick: chance(0.4),
    isSessionShort: chance(0.4),
    loadPhaseMs: chance(0.4) ? 3_000 : 0,
    transactions: null,
  }
  const cleanupIntervalMs = oneOf(1_000, 10_000)
  // Without rounds, reads take the path of feature levels below 4.
  const hostLimits = { ...settings.hostLimits, ...(chance(0.25) ? { readRoundsMax: oneOf(0, 0, 1) } : {}) }
  const coldStore = only === null ? coldStoreOf(faults[0]?.pick ?? 1) : null
  const all = { ...swarm, settings: { ...swarm.settings, cleanupIntervalMs, hostLimits, coldStore } }
  return { ...all, faults: [...faults, ...drawLogFaults(random, lengthMs, only, faults.length)] }
}

/** In a quarter of the runs, the data does not fit in memory. The smallest cache cannot hold all that some calls need. */
function coldStoreOf(pick: number): SimSettings['coldStore'] {
  if (pick % 4 !== 0) return null
  const pages = [3, 8, 32][(pick >>> 8) % 3]!
  // Such a call takes `loadRoundsMax` loads. With the slowest disk, a shard would apply fewer writes than its clients send.
  return { loadMs: [0.2, 2, pages === 3 ? 2 : 8][(pick >>> 2) % 3]!, pages }
}

/** One seed in this many is about transactions. The others do not spend their events on them. */
export const seedsPerTransactionRun = 8

/** The seeds 9, 17, 25 and so on. */
export const isTransactionSeed = (seed: number) => seed > 1 && seed % seedsPerTransactionRun === 1

/** Adapts a run to transactions, which need several shards and clients that contend. */
export function withTransactions(swarm: Swarm, random: Prng): Swarm {
  return {
    ...swarm,
    settings: { ...swarm.settings, shardCount: swarm.nodes > 5 || random.next() < 0.3 ? 2 : 4 },
    // LMOVE across shards is built from RPUSH, so no release could have only the former.
    newCommand: swarm.newCommand === 'RPUSH' ? 'APPEND' : swarm.newCommand,
    clients: 8,
    thinkMs: 15,
    loadPhaseMs: 0,
    transactions: random.next() < 0.1 ? 'usual' : random.next() < 0.6 ? 'early resolver' : 'early deadline',
  }
}

/** The seeds 13, 29, 45 and so on have an operator who changes the placement (placement-changes.ts). */
export const isPlacementSeed = (seed: number) => seed % 16 === 13

/** Adapts a run to changes of the placement, which need nodes without a replica, and faults that interrupt them. */
export function withPlacementChanges(swarm: Swarm, random: Prng, only: SwarmOptions['only']): Swarm {
  const added = only === null ? drawFaults(random, swarm.chaosMs, ['crash', 'partition', 'joint-faults']) : []
  const before = swarm.faults.length
  return {
    ...swarm,
    nodes: Math.max(swarm.nodes, random.next() < 0.7 ? 5 : 4),
    faults: [...swarm.faults, ...added.map(fault => ({ ...fault, id: before + fault.id }))],
    settings: { ...swarm.settings, sizedBytesMin: random.next() < 0.5 ? 100 : null },
  }
}

/** The seeds 32, 48, 64 and so on balance by load, and so does every second placement seed from 45 on. */
export const isLoadSeed = (seed: number) => seed > 16 && (seed % 16 === 0 || seed % 32 === 13)

/** The few keys of a run leave most of eight shards idle. A window of a minute shrinks to two seconds. */
export function withSkewedLoad(swarm: Swarm): Swarm {
  return {
    ...swarm,
    nodes: Math.max(swarm.nodes, 4),
    settings: { ...swarm.settings, shardCount: 8, surveySpeedup: 30 },
  }
}

/** The seeds 10, 14, 18 and so on gather their leaders if the cluster is small, as a real one does by default. */
export const isGatheringSeed = (seed: number) => seed >= 10 && seed % 4 === 2

export function withGathering(swarm: Swarm): Swarm {
  return { ...swarm, settings: { ...swarm.settings, surveySpeedup: 1 } }
}

/** In half of the runs, some logs are stuck for a while, which must not affect a node. */
function drawLogFaults(
  random: Prng,
  chaosMs: number,
  only: readonly FaultKind[] | null,
  before: number,
): Fault[] {
  const count = random.next() < 0.5 ? 0 : 1 + random.below(4)
  const faults = Array.from(
    { length: count },
    (_, i): Fault => ({
      id: before + i + 1,
      kind: logKind,
      atMs: random.next() * chaosMs,
      forMs: random.next() * logStuckMsMax,
      pick: random.uint32(),
      amount: random.next(),
    }),
  )
  return only === null || only.includes(logKind) ? faults : []
}

/** Small enough that entries are copied forward before a checkpoint releases them. */
const crampedJournal = { journalSegmentBytes: 8_192, journalBudgetBytes: 56 * 1024 }

/** Elections take a third of a second, so a run has as many as production has in weeks. */
const quickTicks = { electionTicks: 6, heartbeatTicks: 2 }

function drawFaults(random: Prng, chaosMs: number, only: readonly FaultKind[] | null): Fault[] {
  const isWanted = (kind: FaultKind) => only === null || only.includes(kind)
  const faults: Fault[] = []
  const add = (kind: FaultKind, atMs: number, forMsMax: number) => {
    const fault = {
      id: faults.length + 1,
      kind,
      atMs,
      forMs: random.next() * forMsMax,
      pick: random.uint32(),
      amount: random.next(),
    }
    if (isWanted(kind)) faults.push({ ...fault, id: faults.length + 1 })
  }
  for (const kind of conditionKinds) {
    const isDrawn = random.next() < 0.2
    if (isDrawn || only?.includes(kind)) add(kind, 0, chaosMs)
  }
  // Some runs have no faults, to test moves, load and limits by themselves.
  const share = random.next() < 0.1 ? 0 : 0.1 + 0.4 * random.next()
  const rates = eventKinds.map(kind => {
    const isDrawn = random.next() < share
    return isDrawn || only?.includes(kind) ? kinds[kind][0] * (0.2 + 0.8 * random.next()) : 0
  })
  for (let atMs = 0; atMs < chaosMs; atMs += stepMs) {
    for (const [i, kind] of eventKinds.entries())
      if (random.next() < (rates[i]! * stepMs) / 1000) add(kind, atMs, kinds[kind][1])
  }
  return faults
}

/** Most of these runs retain no more for an absent member, or their short logs would rarely need a snapshot. */
function retaining(entriesRetained: number): Partial<HostLimits> {
  return entriesRetained === 50 ? { entriesRetained } : { entriesRetained, neededEntriesMax: entriesRetained }
}
