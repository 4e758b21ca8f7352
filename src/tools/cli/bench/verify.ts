/** `bench --verify`: builds the plan from flags, connects to the nodes, and reports the verdict as text or JSON. */

import { snakeJson } from '../../../base/api/json/snake.ts'
import { ClusterNodeClient } from '../../../base/gen/clusterpb/cluster.ts'
import type { MapResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { ShardsClient } from '../../../base/gen/roundhouse/v1/shards.ts'
import type { NodeLink } from '../../../client/core/node-link.ts'
import type { RunVerify, VerifyCluster, VerifyPlan, VerifyResult } from '../../bench/ports.ts'
import { type Colors, colorsFor } from '../core/colors.ts'
import { Nodes } from '../core/connection.ts'
import { printJson } from '../core/print.ts'
import { errorOf } from '../core/remote-error.ts'
import { exitCodes, type Input, type OptionSpec, type Shell, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { BenchBar } from './bar.ts'
import { BenchFlags } from './flags.ts'

const defaults = { clients: '16', keys: '24', duration: '10s' } as const
/** Enough for at least one register, one counter and one list. */
const keysMin = 4
const keysMax = 10_000
const clientsMax = 512
/** Flags of the plain benchmark that do not apply here. */
const foreign = ['calls', 'in-flight', 'route', 'warm-up', 'key-bytes', 'value-bytes', 'batch', 'sessions']

export const verifyOptions: Readonly<Record<string, OptionSpec>> = {
  verify: {
    kind: 'boolean',
    describe: 'Check linearizability instead of measuring performance (see below)',
  },
  history: {
    kind: 'text',
    describe: 'With --verify: save the recorded history to this file',
    isFile: true,
  },
}

export const verifyNotes =
  `With --verify, --clients (${defaults.clients}) clients read, write, compare-and-set, increment, append, delete and expire keys, ` +
  `using a rotating set of --keys (${defaults.keys}) shared keys and some private keys. Every call is recorded, and is retried with a ` +
  'session through any node that responds. It injects no faults: kill nodes or cut the network yourself while it runs. ' +
  'Afterward, all keys are read through every node and deleted, and the history is checked for linearizability. The exit ' +
  'status is 0 if it is linearizable and no write was lost, duplicated or resurrected after a delete; 1 if not, with a minimal ' +
  'counterexample; and 75 if the result is unknown (a node could not be read, or the check timed out). Unless the check ' +
  'passes, the history is saved.'

/** Returns the exit status. */
export async function benchVerify(
  input: Input,
  shell: Shell,
  loadVerify: () => Promise<RunVerify>,
): Promise<number> {
  const plan = verifyPlanOf(input, shell.stdout.columns)
  // Ctrl-C stops the load but not the check and the cleanup.
  const nodes = Nodes.from(input, { ...shell, signal: new AbortController().signal })
  const cluster = new Calls(nodes)
  const bar = new BenchBar(shell)
  try {
    const runVerify = await loadVerify()
    const result = await runVerify(plan, cluster, each => bar.show(each), shell.signal)
    bar.stop()
    if (input.options.output === 'json') printJson(shell.stdout, verifyJson(plan, result))
    else shell.stdout.write(verifyText(colorsFor(shell.stdout, shell.env), plan, result))
    return {
      linearizable: exitCodes.done,
      'not-linearizable': exitCodes.failed,
      unknown: exitCodes.tryAgain,
    }[result.verdict]
  } finally {
    bar.stop()
    cluster.close()
    nodes.close()
  }
}

/** Throws UsageError with all errors. */
export function verifyPlanOf({ positionals, options }: Input, columns: number): VerifyPlan {
  const flags = new BenchFlags()
  const textOf = (name: keyof typeof defaults) => String(options[name] ?? defaults[name])
  for (const name of foreign)
    if (options[name] !== undefined)
      flags.problems.push(`--${name} cannot be used with --verify, which has its own workload`)
  if (positionals.length > 0) flags.problems.push(`${positionals.join(' ')}: --verify has its own workload`)
  const plan: VerifyPlan = {
    clients: flags.integer('clients', textOf('clients'), 1, clientsMax),
    keys: flags.integer('keys', textOf('keys'), keysMin, keysMax),
    rate: options.rate === undefined ? null : flags.integer('rate', String(options.rate), 1, 1_000_000),
    durationMs: flags.duration('duration', textOf('duration'), 100),
    historyPath: options.history === undefined ? null : String(options.history),
    keepsKeys: options.keep === true,
    columns,
  }
  if (flags.problems.length > 0) throw new UsageError(flags.problems)
  return plan
}

/** Keeps one connection per node and sends each call only to the given node. The workload decides where to retry. */
class Calls implements VerifyCluster {
  private readonly nodes: Nodes
  private readonly links = new Map<string, NodeLink>()

  constructor(nodes: Nodes) {
    this.nodes = nodes
  }

  map(): Promise<MapResponse> {
    return this.nodes.call('read', ShardsClient, shards => shards.map, {})
  }

  readonly run: VerifyCluster['run'] = async (address, request, timeoutMs) => {
    const link = this.links.get(address) ?? this.nodes.linkTo(address)
    this.links.set(address, link)
    const attempt = await link.call(ClusterNodeClient, node => node.runCommand, request, timeoutMs)
    if (attempt.ok) return attempt.response
    throw errorOf(attempt.failure)
  }

  close(): void {
    for (const link of this.links.values()) link.close()
    this.links.clear()
  }
}

// --- The verdict ----------------------------------------------------------------------------------------------------

export function verifyText(colors: Colors, plan: VerifyPlan, result: VerifyResult): string {
  const { found, nodesRead } = result
  const rows = Object.entries(result.operations).map(([kind, { ok, refused: rejected, unknown }]) => [
    ...[kind, ok, rejected === 0 ? '-' : rejected, unknown === 0 ? '-' : unknown],
  ])
  const failures = Object.entries(result.failedAttempts).map(([code, count]) => `${code} ${count}`)
  const again = `${result.retried} calls were sent more than once`
  const lines = [
    `${plan.clients} clients for ${result.durationS.toFixed(1)} s${endText(result)}, ${plan.keys} keys at a time, ${result.prefix}…`,
    '',
    table(colors, ['OPERATION', 'OK', 'REFUSED', 'UNKNOWN'], rows),
    '',
    failures.length === 0 ? again : `${again} (${failures.join(', ')})`,
    `the longest call took ${seconds(result.longestCallMs)}; the longest gap between acknowledged writes was ${seconds(result.longestGapMs)}`,
    `${result.keysRead} keys read again through ${nodesRead.join(', ')}: lost ${found.lost}, doubled ${found.doubled}, ` +
      `resurrected ${found.resurrected}, unwritten ${found.unwritten}`,
    ...(result.keysLeft === 0 ? [] : [colors.yellow(`${result.keysLeft} keys could not be deleted`)]),
    ...section(colors.red('wrong'), result.violations),
    ...section(colors.yellow('inconclusive'), result.inconclusiveReasons),
    ...(result.window.length === 0 ? [] : ['', ...result.window]),
    '',
    `${verdictText(colors, result)}: ${result.checkedOperations} operations on ${result.checkedKeys} keys`,
    ...(result.historyPath === null ? [] : [`history: ${result.historyPath}`]),
  ]
  return `${lines.join('\n')}\n`
}

const seconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`

function section(title: string, lines: readonly string[]): string[] {
  return lines.length === 0 ? [] : ['', ...lines.map(line => `${title}  ${line}`)]
}

function endText({ endedBy }: VerifyResult): string {
  return endedBy === 'time' ? '' : ` (ended by ${endedBy === 'signal' ? 'Ctrl-C' : endedBy})`
}

function verdictText(colors: Colors, { verdict }: VerifyResult): string {
  if (verdict === 'linearizable') return colors.green('linearizable')
  return verdict === 'unknown' ? colors.yellow('unknown') : colors.red('NOT linearizable')
}

export function verifyJson({ clients, keys, rate }: VerifyPlan, result: VerifyResult): unknown {
  const { found, retried, longestGapMs, historyPath, ...others } = result
  return snakeJson({
    clients,
    keys,
    rate,
    ...others,
    ...found,
    sentMoreThanOnce: retried,
    longestWithoutWriteMs: longestGapMs,
    history: historyPath,
  })
}
