/** `bench --against etcd`: builds the plan from flags and reports both systems side by side, as text or JSON. */

import { snakeJson } from '../../../base/api/json/snake.ts'
import { bytesText, parseSize } from '../../../base/lib/units.ts'
import type {
  AgainstCase,
  AgainstPlan,
  AgainstResult,
  AgainstRun,
  FailoverResult,
  Ratio,
} from '../../bench/against/ports.ts'
import type { RunBench } from '../../bench/ports.ts'
import type { BenchCluster } from '../../bench/shared/ports.ts'
import { type Colors, colorsFor } from '../core/colors.ts'
import { printJson } from '../core/print.ts'
import { exitCodes, type Input, type OptionSpec, type Shell, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { BenchBar } from './bar.ts'
import { BenchFlags } from './flags.ts'
import { formatNumber, optional, whole } from './report.ts'

const defaults = {
  inFlight: '1,64,256',
  rounds: '2',
  kills: '10',
  shards: '8',
  keys: '10000',
  keyBytes: '16',
  valueBytes: '128',
  warmUp: '2s',
  duration: '5s',
} as const
const nodes = 3
const keyBytesMin = 16
/** One page of the list workload. */
const listKeysMin = 100
/** Flags of the plain benchmark and of --verify that do not apply here. */
const foreign = ['calls', 'clients', 'route', 'rate', 'batch', 'partitions', 'sessions', 'keep', 'history']

export const againstOptions: Readonly<Record<string, OptionSpec>> = {
  against: {
    kind: 'text',
    describe: 'Compare with another store on this machine, in alternating runs (see below)',
    choices: ['etcd'],
  },
  rounds: {
    kind: 'text',
    describe: `With --against: number of runs per system [default: ${defaults.rounds}]`,
  },
  kills: {
    kind: 'text',
    describe: `With failover: number of leaders to kill per system [default: ${defaults.kills}]`,
  },
  'shard-count': {
    kind: 'text',
    describe: `With --against: number of shards in the temporary cluster [default: ${defaults.shards}]`,
  },
}

export const againstNotes =
  '--against etcd starts a three-node etcd cluster (from PATH) and, unless --node is given, a three-node Roundhouse cluster. ' +
  'Both use default settings, free ports and temporary directories, and are removed afterward. Durable writes (set) and ' +
  'linearizable reads (get) are measured in alternating runs, as unary calls. The own client sends each call to the leader. The raw ' +
  'client needs less CPU time, and sends the calls to all nodes. The defaults are 1, 64 and 256 requests in flight, 10,000 ' +
  'keys and 5 s per run. The list workload reads pages of 100 keys. The failover workload kills leaders on each side in turn and measures how long writes are unavailable.'

/** Returns the exit status. */
export async function benchAgainst(
  input: Input,
  shell: Shell,
  loadBench: () => Promise<RunBench>,
  clusterOf: () => BenchCluster & { close(): void },
): Promise<number> {
  const plan = againstPlanOf(input)
  const isNamed = input.options.node !== undefined || (shell.env.ROUNDHOUSE_NODE ?? '') !== ''
  const running = isNamed ? clusterOf() : null
  const bar = new BenchBar(shell)
  try {
    const runBench = await loadBench()
    const result = await runBench.against(plan, {
      program: shell.program,
      running,
      onProgress: ({ text, done }) =>
        bar.show({ phase: 'measure', label: text, done, operationsPerSecond: null }),
      signal: shell.signal,
    })
    bar.stop()
    if (input.options.output === 'json') printJson(shell.stdout, againstJson(plan, result))
    else shell.stdout.write(againstText(colorsFor(shell.stdout, shell.env), plan, result))
    const isWhole = result.cases.every(({ runs }) => runs.every(each => each.operationsPerSecond > 0))
    return isWhole ? exitCodes.done : exitCodes.failed
  } finally {
    bar.stop()
    running?.close()
  }
}

/** Throws UsageError with all errors. */
export function againstPlanOf({ positionals, options }: Input): AgainstPlan {
  const flags = new BenchFlags()
  const { problems } = flags
  const textOf = (name: string, fallback: string) => String(options[name] ?? fallback)
  for (const name of foreign)
    if (options[name] !== undefined)
      problems.push(`--${name} cannot be used with --against, which sends unary calls`)
  if (options.verify === true) problems.push('--verify and --against cannot be used together')
  const unknown = positionals.filter(each => !['set', 'get', 'list', 'failover'].includes(each))
  if (unknown.length > 0)
    problems.push(`${unknown.join(', ')}: --against supports only set, get, list and failover`)
  const calls = (['set', 'get', 'list'] as const).filter(
    each => (positionals.length === 0 && each !== 'list') || positionals.includes(each),
  )
  const integer = (name: string, fallback: string, min: number, max: number, parse?: typeof parseSize) =>
    flags.integer(name, textOf(name, fallback), min, max, parse)
  const keys = integer('keys', defaults.keys, calls.includes('list') ? listKeysMin : 1, 1_000_000)
  const min = Math.max(keyBytesMin, 'bench:'.length + String(keys - 1).length)
  const shardCount = integer('shard-count', defaults.shards, 1, 4_096)
  if (!Number.isInteger(Math.log2(shardCount))) problems.push('--shard-count: expected a power of two')
  const hasKills = positionals.length === 0 ? options.kills !== undefined : positionals.includes('failover')
  const plan: AgainstPlan = {
    calls,
    keys,
    nodes,
    shardCount,
    callers: ['own', 'raw'],
    inFlight: [...new Set(textOf('in-flight', defaults.inFlight).split(','))].map(each =>
      flags.integer('in-flight', each.trim(), 1, 10_000),
    ),
    rounds: integer('rounds', defaults.rounds, 1, 100),
    keyBytes: integer('key-bytes', defaults.keyBytes, min, 1_024, parseSize),
    valueBytes: integer('value-bytes', defaults.valueBytes, 1, 2 ** 20, parseSize),
    warmUpMs: flags.duration('warm-up', textOf('warm-up', defaults.warmUp), 0),
    durationMs: flags.duration('duration', textOf('duration', defaults.duration), 100),
    kills: hasKills ? integer('kills', defaults.kills, 1, 1_000) : 0,
  }
  if (problems.length > 0) throw new UsageError(problems)
  return plan
}

// --- Text output ----------------------------------------------------------------------------------------------------

export function againstText(colors: Colors, plan: AgainstPlan, result: AgainstResult): string {
  const parts = [
    `${sidesText(result)}; ${plan.keys} keys of ${bytesText(plan.keyBytes)}, values of ${bytesText(plan.valueBytes)}; ` +
      `unary calls; ${plan.durationMs / 1_000} s per run, ${plan.rounds} per system, alternating`,
    ...(result.cases.length > 0
      ? [ratioTable(colors, result.cases), runTable(colors, result.cases), costTable(colors, result.cases)]
      : []),
    ...(result.failover === null ? [] : [failoverText(colors, result.failover)]),
    ...failuresOf(colors, result.cases),
    ...result.notes,
  ]
  return `${parts.join('\n\n')}\n`
}

function sidesText({ sides }: AgainstResult): string {
  return sides.map(({ name, version, nodes: all }) => `${name} (${version}, ${all} nodes)`).join(' and ')
}

function nameOf({ call, caller }: AgainstCase): string[] {
  return [call, `${caller} client`]
}

function ratioText(ratio: Ratio | null): string {
  if (ratio === null) return '-'
  return `${ratio.ratio.toFixed(2)} (${ratio.min.toFixed(2)}–${ratio.max.toFixed(2)})`
}

/** Tabulates the medians. */
function ratioTable(colors: Colors, cases: readonly AgainstCase[]): string {
  const head = [
    ...['CALL', 'BY', 'IN FLIGHT', 'OURS/S', 'ETCD/S', 'RATIO (OF PAIRS)'],
    ...['OUR MEAN MS', 'ETCD', 'RATIO (OF PAIRS)'],
  ]
  const rows = cases.map(each => [
    ...nameOf(each),
    each.inFlight,
    each.operationsRatio === null ? '-' : whole(each.operationsRatio.ours),
    each.operationsRatio === null ? '-' : whole(each.operationsRatio.theirs),
    ratioText(each.operationsRatio),
    optional(each.latencyRatio?.ours ?? null),
    optional(each.latencyRatio?.theirs ?? null),
    ratioText(each.latencyRatio),
  ])
  return table(colors, head, rows)
}

function runsOf(cases: readonly AgainstCase[]): { case: AgainstCase; run: AgainstRun }[] {
  return cases.flatMap(each => each.runs.map(run => ({ case: each, run })))
}

function runTable(colors: Colors, cases: readonly AgainstCase[]): string {
  const head = ['RUN', 'BY', 'IN FLIGHT', 'SIDE', 'OPS/S', 'MEAN MS', 'P50', 'P99', 'P99.9', 'MAX', 'FAILED']
  const rows = runsOf(cases).map(({ case: of, run }) => {
    const failed = run.failures.reduce((sum, each) => sum + each.count, 0)
    const { latencyMs: ms } = run
    return [
      ...nameOf(of),
      of.inFlight,
      `${run.side} ${run.round + 1}`,
      whole(run.operationsPerSecond),
      formatNumber(run.meanMs),
      ...[ms.p50, ms.p99, ms.p99_9, ms.max].map(optional),
      failed === 0 ? '-' : colors.red(String(failed)),
    ]
  })
  return table(colors, head, rows)
}

/** The cost on each node. The last column is the CPU that the other system used while it was idle. */
function costTable(colors: Colors, cases: readonly AgainstCase[]): string {
  const head = [
    ...['PER OPERATION', 'BY', 'IN FLIGHT', 'SIDE', 'CPU µs OF EACH NODE', 'ALL', 'CLIENT µs', 'FSYNCS'],
    'OTHER SIDE IDLE, % OF A CORE',
  ]
  const rows = runsOf(cases).map(({ case: of, run }) => [
    ...nameOf(of),
    of.inFlight,
    `${run.side} ${run.round + 1}`,
    run.nodes.map(({ cpuUsPerOperation }) => formatNumber(cpuUsPerOperation)).join(' + ') || '-',
    formatNumber(run.nodes.reduce((sum, each) => sum + each.cpuUsPerOperation, 0)),
    optional(run.clientCpuUsPerOperation),
    run.nodes.map(({ fsyncsPerOperation }) => optional(fsyncsPerOperation)).join(' + ') || '-',
    optional(run.otherSideIdleCpuPercent),
  ])
  return table(colors, head, rows)
}

function failoverText(colors: Colors, { kills, one, all }: FailoverResult): string {
  const head = ['LEADER KILLED', 'OUR MS', 'ETCD MS', 'RATIO (OF PAIRS)']
  const row = (description: string, ratio: Ratio | null) => [
    description,
    optional(ratio?.ours ?? null),
    optional(ratio?.theirs ?? null),
    ratioText(ratio),
  ]
  const each = kills.map(({ side, nodeId, gapsMs }) => `${side} ${nodeId} ${gapsMs.map(whole).join('/')}`)
  return (
    `${table(colors, head, [
      row('p50 without writes, one key', one),
      row('p50 without writes, until all probed keys recover', all),
    ])}\n` + `ms per key for each kill: ${each.join(', ')}`
  )
}

function failuresOf(colors: Colors, cases: readonly AgainstCase[]): string[] {
  return runsOf(cases).flatMap(({ case: of, run }) =>
    run.failures.map(
      ({ what, count }) =>
        `${colors.red('failed')} ${count} × ${what} (${run.side}, ${nameOf(of).join(', ')}, ${of.inFlight} in flight)`,
    ),
  )
}

// --- JSON output ----------------------------------------------------------------------------------------------------

const ratioJson = (ratio: Ratio | null) =>
  ratio === null
    ? null
    : { roundhouse: ratio.ours, etcd: ratio.theirs, ratio: ratio.ratio, min: ratio.min, max: ratio.max }

export function againstJson(plan: AgainstPlan, result: AgainstResult): Record<string, unknown> {
  return {
    plan: {
      keys: plan.keys,
      key_bytes: plan.keyBytes,
      value_bytes: plan.valueBytes,
      rounds: plan.rounds,
      warm_up_s: plan.warmUpMs / 1_000,
      duration_s: plan.durationMs / 1_000,
      kills: plan.kills,
    },
    sides: result.sides,
    cases: result.cases.map(each => ({
      call: each.call,
      by: each.caller,
      in_flight: each.inFlight,
      operations_per_second: ratioJson(each.operationsRatio),
      mean_ms: ratioJson(each.latencyRatio),
      runs: snakeJson(each.runs.map(run => ({ ...run, round: run.round + 1 }))),
    })),
    failover: result.failover && {
      one_key_p50_ms: ratioJson(result.failover.one),
      all_keys_p50_ms: ratioJson(result.failover.all),
      kills: result.failover.kills.map(({ side, nodeId, gapsMs }) => ({
        side,
        node_id: nodeId,
        without_writes_ms: gapsMs,
      })),
    },
    notes: result.notes,
  }
}
