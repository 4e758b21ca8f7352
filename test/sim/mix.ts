/**
 * The features that a seed mixes into its ordinary load and faults. They are drawn from a generator of their own, so a new one
 * changes only the runs that have it.
 */
import { Prng } from '../../src/base/lib/prng.ts'
import { type Fault, type FaultKind, isTransactionSeed, type Swarm } from './swarm.ts'

export interface Mix {
  /**
   * What erases keys (erasures/): restores into database 0, restores and FLUSHDB in a database of their own, or restores and
   * flushes of all keys. The last excludes the workloads and scenarios that expect their keys to stay.
   */
  readonly erasures: 'restores' | 'own database' | 'all keys' | null
  /** Whether the clients wait for a first restore, which empty shards can load as images. */
  readonly startsWithRestore: boolean
  /** Reads and trims inside compressed batches (batches.ts). */
  readonly hasBatches: boolean
  /** Slow installs of snapshots, during which the leader changes (installs.ts). */
  readonly disturbsInstalls: boolean
  /** Whether the removal of a node is canceled (canceled-leaves.ts). */
  readonly cancelsLeaves: boolean
  /** Continuous backup (archive/). */
  readonly hasArchive: boolean
  /** Whether the nodes' clocks then differ by so much that a cause can get a later timestamp than its effect. */
  readonly skewsClocks: boolean
  /** Whether a transaction has locked the keys of the first restore. */
  readonly locksRestoredKeys: boolean
  /** Whether some flushes of a database of their own are the last command of a script that writes. */
  readonly flushesInScripts: boolean
  /** Whether the archive's storage stores an object some time after it has reported a failure. */
  readonly storesLate: boolean
  /** With `disturbsInstalls`: whether the leader also changes while a downloaded snapshot is synced. */
  readonly disturbsDownloads: boolean
  /** Late copies of administrative calls (late-copies.ts). Not with an archive, because they delete streams. */
  readonly copiesCalls: boolean
  /** Transfers of leadership that are aborted while writes wait (aborted-transfers.ts). */
  readonly abortsTransfers: boolean
  /** Collections that expire and change their form (expiring-collections.ts). */
  readonly growsCollections: boolean
  /** A group of Kafka's consumer protocol (kafka-consumers.ts). */
  readonly hasConsumers: boolean
  /** Writes that are applied in slices (sliced-writes.ts). */
  readonly slicesWrites: boolean
  /** Connections that keep their order across shards (ordered-connections.ts). */
  readonly ordersConnections: boolean
  /** Ordered lists, and a watch that starts with the existing keys (key-lists.ts). */
  readonly listsKeys: boolean
  /** The shards are doubled (doubling/operator.ts). */
  readonly doubles: boolean
}

export const noMix: Mix = {
  erasures: null,
  startsWithRestore: false,
  hasBatches: false,
  disturbsInstalls: false,
  cancelsLeaves: false,
  hasArchive: false,
  skewsClocks: false,
  locksRestoredKeys: false,
  flushesInScripts: false,
  storesLate: false,
  disturbsDownloads: false,
  copiesCalls: false,
  abortsTransfers: false,
  growsCollections: false,
  hasConsumers: false,
  slicesWrites: false,
  ordersConnections: false,
  listsKeys: false,
  doubles: false,
}

/** The seeds up to this one mix in nothing. Most mutations are recorded with them, and stay so when a feature is added. */
const lastPlainSeed = 9

/** Remainders by 40 with which no other mutation is recorded. */
const orderedSeeds = [2, 4, 8, 26, 32, 34]
/** Remainders by 40 with which few mutations are recorded. Two of them double the shards. */
const listSeeds = [0, 3, 23, 27, 37, 39]
export const isListSeed = (seed: number) => listSeeds.includes(seed % 40)

export const seedsPerDoubling = 5
export const isDoublingSeed = (seed: number) => seed > lastPlainSeed && seed % seedsPerDoubling === 3

export function drawMix(seed: number): Mix {
  if (seed <= lastPlainSeed) return noMix
  const random = new Prng(seed ^ 0x6d6978)
  const chance = (rate: number) => random.next() < rate
  const kinds: readonly Mix['erasures'][] = isTransactionSeed(seed)
    ? ['restores', 'restores', 'own database', 'all keys', null]
    : ['restores', 'own database', 'own database', 'all keys', null, null, null, null]
  return {
    erasures: kinds[random.below(kinds.length)]!,
    startsWithRestore: chance(0.4),
    hasBatches: chance(0.3),
    disturbsInstalls: chance(0.2),
    cancelsLeaves: chance(0.4),
    hasArchive: chance(isTransactionSeed(seed) ? 0.75 : 0.4),
    skewsClocks: chance(isTransactionSeed(seed) ? 0.7 : 0.3),
    locksRestoredKeys: chance(0.6),
    flushesInScripts: chance(0.5),
    storesLate: chance(0.5),
    disturbsDownloads: chance(0.5),
    copiesCalls: chance(0.5),
    abortsTransfers: chance(0.3),
    growsCollections: chance(0.1),
    hasConsumers: chance(0.25),
    // These seeds shrink no limit, which could turn such a write into a job.
    slicesWrites: seed % 40 === 31,
    ordersConnections: orderedSeeds.includes(seed % 40),
    listsKeys: isListSeed(seed),
    doubles: isDoublingSeed(seed),
  }
}

/** Adds the limits and faults without which the features would rarely be reached. */
export function withMix(swarm: Swarm, mix: Mix, seed: number): Swarm {
  const random = new Prng(seed ^ 0x706c616e)
  const faults: Fault[] = [...swarm.faults]
  const add = (kind: FaultKind, share: number, forMs: number) =>
    faults.push({
      id: faults.length + 1,
      kind,
      atMs: Math.round(share * swarm.chaosMs),
      forMs,
      pick: random.uint32(),
      amount: random.next(),
    })
  if (mix.disturbsInstalls) for (const share of [0.05, 0.4]) add('crash', share, 500)
  if (mix.cancelsLeaves && swarm.nodes > 3) add('leave', 0.5 * random.next(), 0)
  if (mix.hasArchive && mix.skewsClocks) add('clock-drift', 0, swarm.chaosMs)
  const { neededEntriesMax: _, ...retaining } = swarm.settings.hostLimits ?? {}
  // That limit would excuse every gap of an archive.
  const usual =
    mix.hasArchive && random.next() < 0.85
      ? { ...retaining, ...(random.next() < 0.5 && compactingEarly) }
      : swarm.settings.hostLimits
  const hostLimits = { ...usual, ...(mix.disturbsInstalls && { ...compactingEarly, neededEntriesMax: 0 }) }
  // The end of a pipeline must wait for space while its start is proposed.
  const raftLimits = {
    ...swarm.settings.raftLimits,
    ...(mix.abortsTransfers && { maxUncommittedEntriesSize: 300 }),
  }
  // A doubling waits for quorums and moves, so under all the faults it would rarely get past its preparation before they end.
  const keptShare = mix.doubles ? [0.1, 0.25, 0.5][random.below(3)]! : 1
  return {
    ...swarm,
    faults: faults.filter(() => random.next() < keptShare),
    settings: { ...swarm.settings, hostLimits, raftLimits },
    ...(mix.erasures === 'all keys' && { isForked: false, partitionsLeader: false }),
  }
}

/** The journal has only the entries that a member or an archive needs. */
const compactingEarly = {
  entriesBetweenCheckpointsMax: 5,
  activeSharesMax: 1,
  entriesRetained: 0,
}
