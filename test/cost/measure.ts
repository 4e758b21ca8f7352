/** The program that runs one workload in a process of its own. It receives a `Job` as JSON and writes a `Measurement`. */
import { writeFileSync } from 'node:fs'
import { Session } from 'node:inspector/promises'
import { join } from 'node:path'
import { GCProfiler, getHeapCodeStatistics, getHeapStatistics, setFlagsFromString } from 'node:v8'
import vm from 'node:vm'
import koffi from 'koffi'
import { latencyMs } from '../support/simulation/network.ts'
import { elapse, hold, nowMs, postponeTimers, reseed } from '../support/simulation/world.ts'
import type { Client, Request } from './clients.ts'
import { startCluster } from './cluster.ts'
import { allocationsByFunction, type Profile } from './profiles.ts'
import { workloads } from './workloads.ts'

export interface Job {
  readonly checkout: string
  readonly workload: string
  /** An empty directory for the nodes' data and the result. */
  readonly directory: string
  /** The compiled callgrind.c, if the process runs under Callgrind. */
  readonly callgrindLibrary: string | null
  /** `survivors` are the allocations that no collection of the young generation has freed. */
  readonly sampled: 'allocations' | 'survivors' | null
}

/** The totals of the measured part. */
export interface Measurement {
  readonly operations: number
  readonly counters: Readonly<Record<'bytes' | 'messages' | 'socketWrites' | 'syncs', number>> & {
    readonly roundTrips?: number
  }
  readonly allocations: Profile | null
}

const warmUpRounds = 3
/** The messages that the last periodic timers have sent get their responses within this time. */
const drainMs = 20
const sampleBytes = 2_048
/** A round trip that is so long that syncs hardly count. */
const longTripMs = 40

const job = JSON.parse(process.argv[2]!) as Job
const workload = workloads[job.workload]!
const library = job.callgrindLibrary === null ? null : koffi.load(job.callgrindLibrary)
const startCounting = library?.func('void start_counting()')
const stopCounting = library?.func('void stop_counting()')
const collectGarbage = globalThis.gc as unknown as (options?: { readonly type: 'minor' }) => void

// The simulation replaces these.
const [realMeasureMemory, realInterval, realClearInterval] = [vm.measureMemory, setInterval, clearInterval]

const cluster = await startCluster(job.checkout, job.directory, workload.nodes ?? 3)
const clients = await workload.setUp(cluster)

let resumeTimers = () => {}

/**
 * Batching is chaotic: one more heartbeat changes who shares a batch with whom for the rest of a round, and its counts by up to
 * 15%. The phases of the periodic timers depend on all that a node has done since its start. A round under load therefore
 * runs without those timers, from a silent cluster and fresh seeds.
 */
async function prepare(round: number): Promise<Request[][]> {
  resumeTimers()
  await elapse(1_000 - (nowMs() % 1_000))
  if (workload.hasPeriodicWork !== true) resumeTimers = postponeTimers()
  await elapse(drainMs)
  reseed(round)
  return clients.map(({ next }) => Array.from({ length: workload.requests / clients.length }, next))
}

function sendAll({ connection }: Client, requests: readonly Request[]): Promise<void> {
  return new Promise(resolve => {
    let sent = 0
    const sendNext = () => (sent === requests.length ? resolve() : connection(requests[sent++]!, sendNext))
    sendNext()
  })
}

/**
 * V8 starts a full collection after every 64 MiB of new buffers. This one restarts that count, so that none falls into the
 * measured round. Only an incremental collection keeps the optimized code.
 */
async function collectIncrementally(): Promise<void> {
  setFlagsFromString('--incremental-marking')
  process.emitWarning = () => {}
  // No turn of the event loop may end the process while time stands still.
  const keepAlive = realInterval(() => {}, 1)
  await realMeasureMemory({ execution: 'eager' }).finally(hold())
  realClearInterval(keepAlive)
  setFlagsFromString('--no-incremental-marking')
}

async function run(round: readonly Request[][]): Promise<void> {
  const usual = { ...latencyMs }
  if (workload.countsRoundTrips === true) Object.assign(latencyMs, { min: longTripMs / 2, spread: 0 })
  await Promise.all(clients.map((each, i) => sendAll(each, round[i]!)))
  Object.assign(latencyMs, usual)
}

for (let round = 0; round < warmUpRounds; round++) {
  if (round === warmUpRounds - 1) await collectIncrementally()
  await run(await prepare(round))
}
const measured = await prepare(warmUpRounds)
// This walks the heap, so V8 first finishes sweeping after the full collection. It could otherwise do so at any time.
getHeapCodeStatistics()
// Two collections empty the young generation. The one at the end charges the run for the objects that it leaves there.
collectGarbage({ type: 'minor' })
collectGarbage({ type: 'minor' })

const sampler = job.sampled === null ? null : new Session()
sampler?.connect()
await sampler?.post('HeapProfiler.startSampling', {
  samplingInterval: sampleBytes,
  includeObjectsCollectedByMajorGC: true,
  includeObjectsCollectedByMinorGC: job.sampled === 'allocations',
} as object)
const collections = new GCProfiler()
collections.start()
const before = { ...cluster.counters(), heapBytes: getHeapStatistics().used_heap_size }
const startedMs = nowMs()
startCounting?.()
await run(measured)
// Each request also travels between its client and the node.
const roundTrips = (nowMs() - startedMs) / longTripMs - workload.requests
collectGarbage({ type: 'minor' })
stopCounting?.()
const after = { ...cluster.counters(), heapBytes: getHeapStatistics().used_heap_size }

let bytes = after.heapBytes - before.heapBytes
for (const { beforeGC, afterGC } of collections.stop().statistics)
  bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
const sampled = await sampler?.post('HeapProfiler.stopSampling')
const measurement: Measurement = {
  operations: workload.requests * workload.operationsPerRequest,
  counters: {
    bytes,
    messages: after.messages - before.messages,
    socketWrites: after.socketWrites - before.socketWrites,
    syncs: after.syncs - before.syncs,
    ...(workload.countsRoundTrips === true && { roundTrips }),
  },
  allocations: sampled === undefined ? null : allocationsByFunction(sampled.profile.head),
}
writeFileSync(join(job.directory, 'measurement.json'), JSON.stringify(measurement))
// The nodes are not stopped: their data is discarded.
process.kill(process.pid, 'SIGKILL')
