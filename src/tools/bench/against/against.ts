/**
 * Compares Roundhouse with etcd on the same machine, in alternating runs: three nodes each, durable writes and
 * linearizable reads. Both clusters stay up throughout, so each result also reports the CPU use of the idle one.
 */
import { randomBytes } from 'node:crypto'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import { Prng } from '../../../base/lib/prng.ts'
import { drive } from '../drive.ts'
import { inPath, removeDirectory, temporaryDirectory } from '../own-process.ts'
import { ValueBlock } from '../value-block.ts'
import { keyPrefix } from '../workload.ts'
import { EtcdSide, etcdBinary } from './etcd-side.ts'
import { killLeader } from './failover.ts'
import { h2load } from './h2load.ts'
import type {
  AgainstCase,
  AgainstPlan,
  AgainstRun,
  AgainstSetting,
  Caller,
  CallName,
  FailoverResult,
  Kill,
  RunAgainst,
  SideCost,
  SideName,
} from './ports.ts'
import { pageKeys } from './ports.ts'
import { inTurn, ratioOf } from './ratio.ts'
import { RoundhouseSide } from './roundhouse-side.ts'
import type { NodeReading, Side } from './side.ts'

const leadersEveryMs = 1_000
const fillInFlight = 16
/** One call of the fill has at most this many keys and bytes. etcd accepts 128 operations and 1.5 MiB. */
const fillMax = { keys: 100, bytes: 256 * 1024 } as const
const callMsMax = 10_000
/** If the requests for all keys fit into this size, a run encodes each of them only once, which leaves more CPU time to the servers. */
const encodedBytesMax = 16 * 2 ** 20
const h2loadKey = `${keyPrefix}h2load`

interface Comparison {
  readonly plan: AgainstPlan
  readonly sides: Readonly<Record<SideName, Side>>
  readonly keys: readonly string[]
  readonly values: ValueBlock
  readonly random: Prng
  /** Null if h2load is disabled or not in PATH. */
  readonly h2load: { readonly binary: string; readonly directory: string } | null
  readonly signal: AbortSignal
}

export const runAgainst: RunAgainst = async (plan, setting) => {
  // Fail before starting any process if etcd is not installed.
  etcdBinary()
  const notes: string[] = []
  const { signal } = setting
  const steps = new Steps(plan, setting)
  const binary = plan.mayUseH2load ? inPath('h2load') : null
  if (binary === null && plan.mayUseH2load && plan.calls.length > 0)
    notes.push('skipped h2load: it is not in PATH (on Debian and Ubuntu, apt install nghttp2-client)')
  steps.report('starting the clusters')
  let ours: RoundhouseSide | null = null
  let etcd: EtcdSide | null = null
  const directory = temporaryDirectory()
  const keys = keyNames(plan)
  try {
    const { program, running } = setting
    const { nodes, shardCount } = plan
    ours =
      running === null
        ? await RoundhouseSide.start({ program, nodes, shardCount, signal })
        : await RoundhouseSide.running(running)
    etcd = await EtcdSide.start(nodes, signal)
    const random = new Prng(randomBytes(4).readUInt32LE())
    const comparison: Comparison = {
      plan,
      keys,
      random,
      signal,
      sides: { roundhouse: ours, etcd },
      values: new ValueBlock(plan.valueBytes, random),
      h2load: binary === null ? null : { binary, directory },
    }
    if (plan.calls.length > 0)
      for (const side of [ours, etcd]) {
        steps.report(`${side.name}: writing ${keys.length} keys`)
        await fill(comparison, side)
      }
    // This run is not measured: a new server is still compiling code or growing its heap.
    for (const call of plan.calls)
      for (const side of ['roundhouse', 'etcd'] as const) {
        steps.next(`${call}: warming up ${side}`)
        await byOwnClient(comparison, side, call, Math.max(...plan.inFlight))
      }
    const cases: AgainstCase[] = []
    for (const { caller, call, inFlight } of casesOf(plan, binary !== null)) {
      const runs: AgainstRun[] = []
      for (const { side, round } of inTurn(plan.rounds)) {
        signal.throwIfAborted()
        steps.next(`${call}, ${inFlight} in flight, ${caller === 'own' ? 'own client' : caller}: ${side}`)
        const result =
          caller === 'own'
            ? await byOwnClient(comparison, side, call, inFlight)
            : await byH2load(comparison, side, call, inFlight)
        runs.push({ side, round, ...result })
      }
      cases.push(caseOf(call, caller, inFlight, runs))
    }
    let failover: FailoverResult | null = null
    if (plan.kills > 0 && running !== null)
      notes.push('skipped the failover test: it does not kill nodes of an existing cluster')
    else if (plan.kills > 0) failover = await failovers(comparison, steps)
    if (running !== null) await ours.remove([...keys, h2loadKey])
    const sides = [ours, etcd].map((side: Side) => ({
      name: side.name,
      version: side.version,
      nodes: side.nodes.length,
    }))
    return { sides, cases, failover, notes }
  } finally {
    await Promise.all([ours?.stop(), etcd?.stop()])
    removeDirectory(directory)
  }
}

function casesOf({ calls, inFlight }: AgainstPlan, hasH2load: boolean) {
  const callers: readonly Caller[] = hasH2load ? ['own', 'h2load'] : ['own']
  return callers.flatMap(caller =>
    calls
      .filter(call => caller === 'own' || call !== 'list')
      .flatMap(call => inFlight.map(count => ({ caller, call, inFlight: count }))),
  )
}

function caseOf(call: CallName, caller: Caller, inFlight: number, runs: readonly AgainstRun[]): AgainstCase {
  return {
    call,
    caller,
    inFlight,
    runs,
    operationsRatio: ratioOf(runs.map(({ side, operationsPerSecond: value }) => ({ side, value }))),
    latencyRatio: ratioOf(runs.map(({ side, meanMs: value }) => ({ side, value }))),
  }
}

async function failovers({ plan, sides, signal }: Comparison, steps: Steps): Promise<FailoverResult> {
  const kills: Kill[] = []
  for (const { side, round } of inTurn(plan.kills)) {
    signal.throwIfAborted()
    steps.next(`${side}: leader killed, ${round + 1} of ${plan.kills}`)
    kills.push(await killLeader(sides[side], plan.valueBytes, signal))
  }
  return {
    kills,
    one: ratioOf(kills.map(({ side, gapsMs }) => ({ side, value: gapsMs[0]! }))),
    all: ratioOf(kills.map(({ side, gapsMs }) => ({ side, value: Math.max(...gapsMs) }))),
  }
}

function keyNames({ keys, keyBytes }: AgainstPlan): string[] {
  return Array.from(
    { length: keys },
    (_, number) => keyPrefix + String(number).padStart(keyBytes - keyPrefix.length, '0'),
  )
}

/** Writes every key, including the one that h2load uses. */
async function fill({ plan, keys, values, signal }: Comparison, side: Side): Promise<void> {
  await side.refreshLeaders()
  const count = Math.min(fillMax.keys, Math.ceil(fillMax.bytes / (plan.keyBytes + plan.valueBytes)))
  // A call within one shard needs no transaction.
  const byShard: string[][] = []
  for (const key of [...keys, h2loadKey]) {
    const shard = side.shardOf(key)
    byShard[shard] ??= []
    byShard[shard].push(key)
  }
  await inParallel(
    byShard.flatMap(each => [...partsOf(each, count)]),
    fillInFlight,
    part => {
      signal.throwIfAborted()
      const [path, message] = side.fill(part.map(key => [key, values.next()]))
      return clientOf(side, part[0]!).call(path, message, callMsMax)
    },
  )
  if (!plan.calls.includes('list')) return
  const first = keys[0]!
  const page = await clientOf(side, first).call(
    side.path('list'),
    side.message('list', first, values.next()),
    callMsMax,
  )
  if (side.keysIn(page) !== pageKeys)
    throw new Error(`${side.name}: a page has ${side.keysIn(page)} keys instead of ${pageKeys}`)
}

function clientOf(side: Side, key: string) {
  return side.client(side.leaderOf(key) ?? side.nodes[0]!.id)
}

// --- One run --------------------------------------------------------------------------------------------------------

type RunResult = Omit<AgainstRun, 'side' | 'round'>

interface Moment {
  readonly atMs: number
  readonly clientCpuUs: number
  readonly nodes: readonly (NodeReading | null)[]
  readonly others: readonly (NodeReading | null)[]
}

async function momentOf({ sides }: Comparison, name: SideName): Promise<Moment> {
  const cpu = process.cpuUsage()
  const other = sides[name === 'etcd' ? 'roundhouse' : 'etcd']
  const atMs = performance.now()
  const [nodes, others] = await Promise.all([sides[name].read(), other.read()])
  return { atMs, clientCpuUs: cpu.user + cpu.system, nodes, others }
}

async function byOwnClient(
  comparison: Comparison,
  name: SideName,
  call: CallName,
  inFlight: number,
): Promise<RunResult> {
  const { plan, keys, values, random, signal } = comparison
  const side = comparison.sides[name]
  await side.refreshLeaders()
  // Ignore errors: if the cluster is holding an election, the next refresh tries again.
  const timer = setInterval(() => void side.refreshLeaders().catch(() => {}), leadersEveryMs)
  const path = side.path(call)
  const keyCount = keys.length - (call === 'list' ? pageKeys - 1 : 0)
  const encode = (key: string) => side.message(call, key, values.next())
  const fits = keyCount * (plan.keyBytes + plan.valueBytes) <= encodedBytesMax
  const encoded = fits ? keys.slice(0, keyCount).map(key => Buffer.from(encode(key))) : []
  let first: Promise<Moment> | null = null
  let last: Promise<Moment> | null = null
  try {
    const driven = await drive({
      inFlight,
      rate: null,
      signal,
      warmUpMs: plan.warmUpMs,
      durationMs: plan.durationMs,
      start: (_slot, done) => {
        const number = random.below(keyCount)
        const key = keys[number]!
        clientOf(side, key).send(path, encoded[number] ?? encode(key), failure => done(failure, 0))
      },
      onOpen: () => {
        first = momentOf(comparison, name)
      },
      onClose: () => {
        last = momentOf(comparison, name)
      },
      onTick: () => {},
    })
    signal.throwIfAborted()
    const [from, to] = [await first!, await last!]
    const { operations, durationMs, latency, failures } = driven
    return {
      operationsPerSecond: (operations * 1_000) / durationMs,
      meanMs: latency.mean,
      latencyMs: latency,
      failures,
      nodes: costsOf(from.nodes, to.nodes, operations),
      clientCpuUsPerOperation: operations === 0 ? null : (to.clientCpuUs - from.clientCpuUs) / operations,
      otherSideIdleCpuPercent: idlePercent(from, to),
    }
  } finally {
    clearInterval(timer)
  }
}

/**
 * Sends requests for one key to its leader. h2load ignores gRPC statuses, so the run is validated by reading the key
 * before and after it and by checking the server's counters.
 */
async function byH2load(
  comparison: Comparison,
  name: SideName,
  call: CallName,
  inFlight: number,
): Promise<RunResult> {
  const { plan, values, signal } = comparison
  const { binary, directory } = comparison.h2load!
  const side = comparison.sides[name]
  await side.refreshLeaders()
  const leader = side.leaderOf(h2loadKey)
  if (leader === null) throw new Error(`${name} has no leader`)
  const value = values.next()
  await clientOf(side, h2loadKey).call(side.path('set'), side.message('set', h2loadKey, value), callMsMax)
  await assertReads(side, value)
  const from = await momentOf(comparison, name)
  const result = await h2load(
    {
      binary,
      directory,
      inFlight,
      path: side.path(call),
      address: side.nodes.find(({ id }) => id === leader)!.address,
      message: side.message(call, h2loadKey, value),
      warmUpMs: plan.warmUpMs,
      durationMs: plan.durationMs,
    },
    signal,
  )
  const to = await momentOf(comparison, name)
  await assertReads(side, value)
  await side.refreshLeaders()
  const servedAt = (moment: Moment) =>
    moment.nodes.find(each => each?.nodeId === leader)?.served?.[call] ?? null
  const [before, after] = [servedAt(from), servedAt(to)]
  const served = before === null || after === null ? null : after - before
  const failures = []
  if (result.failed > 0) failures.push({ what: 'failed at the HTTP level', count: result.failed })
  // The server's count includes the warm-up, so it must be at least h2load's.
  if (served !== null && served < result.succeeded)
    failures.push({ what: 'succeeded at the HTTP level but not served', count: result.succeeded - served })
  if (side.leaderOf(h2loadKey) !== leader)
    failures.push({ what: 'the leader changed during the run', count: 1 })
  // This count includes the warm-up, as the CPU time does.
  const operations = served ?? (result.requestsPerSecond * (to.atMs - from.atMs)) / 1_000
  return {
    operationsPerSecond: result.requestsPerSecond,
    meanMs: result.meanMs,
    latencyMs: null,
    failures,
    nodes: costsOf(from.nodes, to.nodes, operations),
    clientCpuUsPerOperation:
      result.cpuS === null || operations === 0 ? null : (result.cpuS * 1e6) / operations,
    otherSideIdleCpuPercent: idlePercent(from, to),
  }
}

async function assertReads(side: Side, value: Uint8Array): Promise<void> {
  const path = side.path('get')
  const response = await clientOf(side, h2loadKey).call(
    path,
    side.message('get', h2loadKey, value),
    callMsMax,
  )
  const found = side.valueIn(response)
  if (found === null || Buffer.compare(found, value) !== 0)
    throw new Error(`${side.name}: the h2load key does not hold the value that was written`)
}

export function costsOf(
  from: readonly (NodeReading | null)[],
  to: readonly (NodeReading | null)[],
  operations: number,
): SideCost[] {
  return from.flatMap(before => {
    const after = to.find(each => each?.nodeId === before?.nodeId)
    if (before === null || after === null || after === undefined || operations === 0) return []
    if (before.cpuS === null || after.cpuS === null || after.cpuS < before.cpuS) return []
    const hasSyncs = before.syncs !== null && after.syncs !== null
    return {
      nodeId: after.nodeId,
      cpuUsPerOperation: ((after.cpuS - before.cpuS) * 1e6) / operations,
      fsyncsPerOperation: hasSyncs ? (after.syncs! - before.syncs!) / operations : null,
    }
  })
}

/** CPU use of the idle side, as a percentage of one core. */
function idlePercent(from: Moment, to: Moment): number | null {
  const seconds = (to.atMs - from.atMs) / 1_000
  const taken = from.others.map((before, index) => {
    const after = to.others[index]
    const isKnown = before?.cpuS !== null && before?.cpuS !== undefined
    return isKnown && after?.cpuS !== null && after?.cpuS !== undefined ? after.cpuS - before.cpuS! : null
  })
  if (seconds <= 0 || taken.some(each => each === null)) return null
  return (taken.reduce<number>((sum, each) => sum + each!, 0) * 100) / seconds
}

class Steps {
  private readonly onProgress: AgainstSetting['onProgress']
  private readonly total: number
  private count = 0

  constructor(plan: AgainstPlan, { onProgress }: AgainstSetting) {
    this.onProgress = onProgress
    const cases = casesOf(plan, plan.mayUseH2load && inPath('h2load') !== null).length
    this.total = Math.max(1, 2 * (plan.calls.length + cases * plan.rounds + plan.kills))
  }

  report(text: string): void {
    this.onProgress({ text, done: this.count / this.total })
  }

  /** Starts the next step. */
  next(text: string): void {
    this.report(text)
    this.count += 1
  }
}
