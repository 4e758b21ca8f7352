/**
 * One chaos run: a cluster of real processes, a recorded workload, and faults from a seeded plan. Afterward all faults
 * are healed and the run is checked: every response with the linearizability checker, all acknowledged data by reading
 * it through every node, the replicas with `roundhouse verify`, and the recovery time against a limit. Transfers between
 * accounts (bank.ts) and pipelines (pipelines.ts) run throughout, and finally lose their node. Kafka clients (kafka.ts) run too.
 */
import { spawn } from 'node:child_process'
import { closeSync, createWriteStream, mkdirSync, openSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Prng } from '../../src/base/lib/prng.ts'
import { Recorder } from '../../src/tools/bench/linearizability/recorder.ts'
import { type FinalReads, readEverything } from '../../src/tools/bench/verify/final-reads.ts'

import type { Kind, Outcome, Verdicts } from '../../src/tools/bench/verify/ledger.ts'
import { type Verification, verifyHistory } from '../../src/tools/bench/verify/verdict.ts'
import { programPath } from '../support/cluster-program.ts'
import { Secured } from '../support/secured.ts'
import { Bank } from './bank.ts'
import { KafkaLoad } from './kafka.ts'
import { Members } from './members.ts'
import { type FaultKind, faultKinds, Nemesis, Plan } from './nemesis.ts'
import { PipelineLoad } from './pipelines.ts'
import { RecordLoad } from './records.ts'
import { ShardWorkload } from './shard-workload.ts'

export interface ChaosOptions {
  readonly seed: number
  readonly minutes: number
  readonly nodes: number
  readonly shardCount: number
  readonly clients: number
  /** Operations per second, across all clients. */
  readonly rate: number
  /** Overrides how long an account may stay locked after a recovery. */
  readonly lockMsMax?: number
  readonly kinds: readonly FaultKind[]
  /** Whether the nodes use TLS, users and rules. */
  readonly isSecured: boolean
  /** The directory for the history, the script and the logs. */
  readonly directory: string
  readonly onProgress: (line: string) => void
}

export interface ChaosResult {
  readonly seed: number
  readonly minutes: number
  readonly nodes: number
  /** The time from the end of the faults until the verdict, in seconds. */
  readonly judgedS: number
  readonly operations: Readonly<Record<Kind, Record<Outcome, number>>>
  readonly retried: number
  readonly troubles: Readonly<Record<string, number>>
  readonly faults: Readonly<Record<string, number>>
  /** The longest time without an acknowledged write. */
  readonly unavailableMs: { readonly anywhere: number; readonly worstShard: number; readonly shard: number }
  /** The time from the end of an episode until every shard accepted a write. */
  readonly recoveryMs: { readonly median: number; readonly max: number }
  /** The time from the last heal until all replicas were in place, or null if they never were. */
  readonly settledMs: number | null
  readonly verdicts: Verdicts
  readonly keysRead: number
  readonly records: RecordLoad['counts']
  readonly kafka: KafkaLoad['counts']
  /** At the end. */
  readonly shardCount: number
  readonly bank: Bank['counts']
  readonly pipelines: PipelineLoad['counts']
  readonly verdict: Verification['verdict']
  readonly checkedOperations: number
  readonly replicasEqual: boolean
  /** All failures. The run has passed if this is empty. */
  readonly mistakes: readonly string[]
}

const fast = ['--heartbeat-interval', '200ms']
/** The journal budget is small, so that a node that was down for long needs a snapshot. */
const flags = [...fast, '--journal-budget', '64MiB', '--cleanup-interval', '2s', '--log-level', 'info']
const tryMsMax = 15_000
const keysAtOnce = 24
/** More calls than an hour produces. */
const callsMax = 1_000_000
const settleMsMax = 180_000
const checkMsMax = 120_000
const replicationFactor = 3
const doublingsMax = 3
/** Exit status of a subcommand that may succeed later. */
const tryAgain = 75
const verifyTriesMax = 3
/** Further errors add no information. */
const recordViolationsMax = 20

export async function runChaos(options: ChaosOptions): Promise<ChaosResult> {
  const { seed, directory, onProgress } = options
  mkdirSync(directory, { recursive: true })
  const random = new Prng(seed)
  const startMs = performance.now()
  const now = () => performance.now() - startMs
  const historyPath = join(directory, 'history.jsonl')
  const history = openSync(historyPath, 'w')
  const script = createWriteStream(join(directory, 'script.jsonl'))
  const report = (what: string, facts: object = {}) => {
    script.write(`${JSON.stringify({ atMs: Math.round(now()), what, ...facts })}\n`)
    onProgress(`${(now() / 1000).toFixed(1).padStart(6)} s  ${what}  ${summary(facts)}`)
  }
  report('seed', { seed, nodes: options.nodes, minutes: options.minutes, shards: options.shardCount })
  const members = new Members({
    nodes: options.nodes,
    shardCount: options.shardCount,
    flags,
    secured: options.isSecured ? new Secured() : undefined,
    report,
    random: random.fork(),
  })
  const plan = new Plan(random.fork(), options.kinds)
  const shardCountMax = options.shardCount << (options.kinds.includes('double') ? doublingsMax : 0)
  const kafka = new KafkaLoad(() => members.addresses, members.secured)
  const violations: string[] = []
  const attempt = async (description: string, work: () => Promise<void>) => {
    try {
      await work()
    } catch (error) {
      violations.push(`${description}: ${(error as Error).message}`)
    }
  }
  // Logs are written however the run ends, because one that is killed from outside needs investigating.
  const writeLogs = () => {
    for (const { id, process: its } of members.all) writeFileSync(join(directory, `${id}.log`), its.output)
  }
  process.once('exit', writeLogs)
  let workload: ShardWorkload | null = null
  let nemesis: Nemesis | null = null
  let records: RecordLoad | null = null
  let bank: Bank | null = null
  let pipelines: PipelineLoad | null = null
  const stop = () => nemesis?.stop()
  process.once('SIGINT', stop)
  try {
    await members.start()
    report('the cluster is in place')
    const recorder = new Recorder({
      model: 'kv',
      about: `chaos, seed ${seed}`,
      now,
      write: line => writeFileSync(history, line),
    })
    workload = new ShardWorkload({
      store: {
        pick: members.pick,
        addresses: () => members.addresses,
        run: (address, request, timeoutMs) => members.client.send(address, request, timeoutMs),
      },
      recorder,
      random: random.fork(),
      now,
      wall: Date.now,
      // Each of these ranges of slots lies in one shard at all times, so probing them all reaches every shard.
      shardCount: shardCountMax,
      after: ms => new Promise(resolve => setTimeout(resolve, ms)),
      clients: options.clients,
      keys: keysAtOnce,
      rate: options.rate,
      callsMax,
      tryMsMax,
      prefix: 'chaos:',
    })
    workload.start()
    records = new RecordLoad({
      random: random.fork(),
      pick: members.pick,
      credentials: members.client.credentials,
    })
    await records.start()
    await kafka.start()
    bank = await Bank.start(members, random.fork(), options.lockMsMax)
    pipelines = await PipelineLoad.start(members, random.fork())
    const { acknowledgedMs } = workload
    nemesis = new Nemesis({
      members,
      plan,
      nodes: options.nodes,
      replicationFactor,
      shardCountMax,
      report,
      now,
      acknowledgedMs: () => acknowledgedMs,
      probe: shard => workload!.probe(shard),
      onRecovered: () => bank!.awaitUnlocked('every shard had recovered'),
    })
    await nemesis.run(now() + options.minutes * 60_000)
    const healedMs = now()
    report('all is healed')
    await attempt('background', () => nemesis!.finished(settleMsMax))
    await attempt('the workload', () => workload!.stop())
    await attempt('the producers', () => records!.stop())
    await attempt('the pipelines', () => pipelines!.stop())
    let settledMs: number | null = null
    await attempt('after the faults', async () => {
      await members.whole(settleMsMax)
      settledMs = now() - healedMs
    })
    report('settled', { ms: settledMs === null ? null : Math.round(settledMs) })
    await attempt('the Kafka clients', () => kafka.finish())
    // With fewer nodes, a shard has one voter, and so no quorum while it is down.
    if (settledMs !== null && members.members.length >= replicationFactor)
      await attempt('a killed node', async () => {
        await bank!.killCoordinator(members, members.members[random.below(members.members.length)]!)
        await members.settled(settleMsMax)
        await pipelines!.killNode(members, members.members[random.below(members.members.length)]!)
        await members.settled(settleMsMax)
      })
    await attempt('the accounts', () => bank!.finish())
    report('audited', bank.counts)
    report('pipelined', pipelines.counts)
    const addresses = members.members.map(({ id, process }) => ({ id, address: process.address }))
    let finalReads: FinalReads = { keys: 0, unreadable: ['nothing was read at the end'] }
    await attempt('the final reads', async () => {
      finalReads = await readEverything(workload!, addresses)
    })
    await attempt('the records', () => records!.readEverything(addresses))
    report('read', { keys: finalReads.keys, nodes: addresses.length, records: records.counts.read })
    let replicasEqual = false
    let shardCount = 0
    await attempt('verify', async () => {
      shardCount = (await members.client.status(addresses[0]!.address)).shards.length
      await verify(addresses[0]!.address, members.secured)
      replicasEqual = true
    })
    const verification = await verifyHistory(historyPath, workload.ledger, finalReads, {
      timeoutMs: checkMsMax,
      onProgress: () => {},
    })
    report('checked', { operations: verification.operations, verdict: verification.verdict })
    violations.push(
      ...verification.violations,
      ...verification.inconclusiveReasons,
      ...nemesis.violations,
      ...members.deaths,
      ...pipelines.violations,
    )
    violations.push(...records.violations.slice(0, recordViolationsMax), ...bank.violations)
    return resultOf(options, workload, nemesis, {
      settledMs,
      replicasEqual,
      mistakes: violations,
      judgedS: (now() - healedMs) / 1000,
      keysRead: finalReads.keys,
      verdict: verification.verdict,
      checkedOperations: verification.operations,
      records: records.counts,
      kafka: kafka.counts,
      shardCount,
      bank: bank.counts,
      pipelines: pipelines.counts,
    })
  } finally {
    process.removeListener('SIGINT', stop)
    nemesis?.stop()
    records?.close()
    await kafka.close()
    await bank?.close()
    await pipelines?.close()
    // An aborted run has its own error to report, which clients that keep running would hide.
    await workload?.stop().catch(() => {})
    writeLogs()
    process.removeListener('exit', writeLogs)
    await members.close()
    script.end()
    closeSync(history)
  }
}

/** Throws unless all replicas of all shards are equal. It retries on "try again", which a busy machine causes. */
async function verify(address: string, secured: Secured | undefined): Promise<void> {
  const args = [programPath(), 'verify', '-o', 'json', '--node', address]
  for (let tries = 1; ; tries++) {
    const env = { PATH: process.env.PATH ?? '', ...secured?.env }
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'], env })
    let text = ''
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (chunk: Buffer) => {
        text += chunk.toString()
      })
    const code = await new Promise<number | null>(resolve => child.once('close', resolve))
    if (code === 0) return
    if (code !== tryAgain || tries === verifyTriesMax)
      throw new Error(`roundhouse verify ended with ${code}: ${text.slice(0, 2_000)}`)
  }
}

type Rest = Pick<
  ChaosResult,
  | 'settledMs'
  | 'keysRead'
  | 'records'
  | 'kafka'
  | 'shardCount'
  | 'bank'
  | 'pipelines'
  | 'replicasEqual'
  | 'mistakes'
  | 'judgedS'
  | 'verdict'
  | 'checkedOperations'
>

function resultOf(options: ChaosOptions, workload: ShardWorkload, nemesis: Nemesis, rest: Rest): ChaosResult {
  const { ledger, longestGapMs, worstGap } = workload
  const recoveries = [...nemesis.recoveriesMs].sort((a, b) => a - b)
  return {
    seed: options.seed,
    minutes: options.minutes,
    nodes: options.nodes,
    operations: Object.fromEntries(ledger.counts) as Record<Kind, Record<Outcome, number>>,
    retried: ledger.retried,
    troubles: Object.fromEntries([...ledger.failures].sort(([, a], [, b]) => b - a)),
    faults: Object.fromEntries(
      faultKinds.flatMap(kind => (nemesis.counts.has(kind) ? [[kind, nemesis.counts.get(kind)!]] : [])),
    ),
    unavailableMs: {
      anywhere: Math.round(longestGapMs),
      worstShard: Math.round(worstGap.ms),
      shard: worstGap.shard,
    },
    recoveryMs: {
      median: Math.round(recoveries[recoveries.length >> 1] ?? 0),
      max: Math.round(recoveries.at(-1) ?? 0),
    },
    verdicts: ledger.verdicts,
    ...rest,
  }
}

const summary = (facts: object): string =>
  Object.entries(facts)
    .map(([name, value]) => `${name} ${typeof value === 'object' ? JSON.stringify(value) : value}`)
    .join('  ')
