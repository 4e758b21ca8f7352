/**
 * Compares Roundhouse with etcd on the same machine, in alternating runs: three nodes each, durable writes and
 * linearizable reads. Both clusters stay up throughout, so each result also reports the CPU use of the idle one.
 */
import { randomBytes } from 'node:crypto'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import { Prng } from '../../../base/lib/prng.ts'
import { drive } from '../drive.ts'
import { ValueBlock } from '../value-block.ts'
import { keyPrefix } from '../workload.ts'
import { EtcdSide, etcdBinary } from './etcd-side.ts'
import { killLeader } from './failover.ts'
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
import { RawConnection, rawMessageBytesMax } from './raw-connection.ts'
import { RoundhouseSide } from './roundhouse-side.ts'
import type { NodeReading, Side } from './side.ts'

const leadersEveryMs = 1_000
const fillInFlight = 16
/** One call of the fill has at most this many keys and bytes. etcd accepts 128 operations and 1.5 MiB. */
const fillMax = { keys: 100, bytes: 256 * 1024 } as const
const callMsMax = 10_000
/** If the requests for all keys fit into this size, a run encodes each of them only once, which leaves more CPU time to the servers. */
const encodedBytesMax = 16 * 2 ** 20
const rawConnectionsPerNode = 4
/** More than a request adds to its key and value. */
const requestOverheadBytes = 64

interface Comparison {
  readonly plan: AgainstPlan
  readonly sides: Readonly<Record<SideName, Side>>
  readonly keys: readonly string[]
  readonly values: ValueBlock
  readonly random: Prng
  readonly signal: AbortSignal
}

export const runAgainst: RunAgainst = async (wanted, setting) => {
  // Fail before starting any process if etcd is not installed.
  etcdBinary()
  const notes: string[] = []
  const { signal } = setting
  const obstacle = wanted.callers.includes('raw') ? obstacleToRaw(wanted, setting) : null
  const plan = { ...wanted, callers: wanted.callers.filter(each => each === 'own' || obstacle === null) }
  if (obstacle !== null && plan.calls.length > 0) notes.push(`skipped the raw client: ${obstacle}`)
  const steps = new Steps(plan, setting)
  steps.report('starting the clusters')
  let ours: RoundhouseSide | null = null
  let etcd: EtcdSide | null = null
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
    }
    if (plan.calls.length > 0)
      for (const side of [ours, etcd]) {
        steps.report(`${side.name}: writing ${keys.length} keys`)
        await fill(comparison, side)
      }
    // This run is not measured: a new server is still compiling code or growing its heap.
    for (const { caller, call, inFlight } of casesOf({ ...plan, inFlight: [Math.max(...plan.inFlight)] }))
      for (const side of ['roundhouse', 'etcd'] as const) {
        steps.next(`${call}: warming up ${side}`)
        await measure(comparison, side, { caller, call, inFlight })
      }
    const cases: AgainstCase[] = []
    for (const { caller, call, inFlight } of casesOf(plan)) {
      const runs: AgainstRun[] = []
      for (const { side, round } of inTurn(plan.rounds)) {
        signal.throwIfAborted()
        steps.next(`${call}, ${inFlight} in flight, ${caller} client: ${side}`)
        runs.push({ side, round, ...(await measure(comparison, side, { caller, call, inFlight })) })
      }
      cases.push(caseOf(call, caller, inFlight, runs))
    }
    let failover: FailoverResult | null = null
    if (plan.kills > 0 && running !== null)
      notes.push('skipped the failover test: it does not kill nodes of an existing cluster')
    else if (plan.kills > 0) failover = await failovers(comparison, steps)
    if (running !== null) await ours.remove(keys)
    const sides = [ours, etcd].map((side: Side) => ({
      name: side.name,
      version: side.version,
      nodes: side.nodes.length,
    }))
    return { sides, cases, failover, notes }
  } finally {
    await Promise.all([ours?.stop(), etcd?.stop()])
  }
}

function obstacleToRaw({ keyBytes, valueBytes }: AgainstPlan, { running }: AgainstSetting): string | null {
  if (keyBytes + valueBytes + requestOverheadBytes > rawMessageBytesMax)
    return 'the values are too large for it'
  const isOpen =
    running === null || (running.security.authorization === null && !running.security.credentials._isSecure())
  return isOpen ? null : 'it supports neither TLS nor passwords'
}

function casesOf({ callers, calls, inFlight }: AgainstPlan) {
  return callers.flatMap(caller =>
    calls.flatMap(call => inFlight.map(count => ({ caller, call, inFlight: count }))),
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

/** Writes every key. */
async function fill({ plan, keys, values, signal }: Comparison, side: Side): Promise<void> {
  await side.refreshLeaders()
  const count = Math.min(fillMax.keys, Math.ceil(fillMax.bytes / (plan.keyBytes + plan.valueBytes)))
  // A call within one shard needs no transaction.
  const byShard: string[][] = []
  for (const key of keys) {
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

async function measure(
  comparison: Comparison,
  name: SideName,
  { caller, call, inFlight }: Pick<AgainstCase, 'caller' | 'call' | 'inFlight'>,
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
  const raw = Array.from(
    { length: caller === 'raw' ? rawConnectionsPerNode * side.nodes.length : 0 },
    (_, i) => new RawConnection(side.nodes[i % side.nodes.length]!.address, path),
  )
  let first: Promise<Moment> | null = null
  let last: Promise<Moment> | null = null
  try {
    const driven = await drive({
      inFlight,
      rate: null,
      signal,
      warmUpMs: plan.warmUpMs,
      durationMs: plan.durationMs,
      start: (slot, done) => {
        const number = random.below(keyCount)
        const key = keys[number]!
        const message = encoded[number] ?? encode(key)
        const respond = (failure: string | null) => done(failure, 0)
        if (caller === 'own') clientOf(side, key).send(path, message, respond)
        // A few slots would not reach every node.
        else raw[(inFlight < raw.length ? number : slot) % raw.length]!.send(message, respond)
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
    for (const connection of raw) connection.close()
  }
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
    const warmUps = plan.calls.length * plan.callers.length
    this.total = Math.max(1, 2 * (warmUps + casesOf(plan).length * plan.rounds + plan.kills))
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
