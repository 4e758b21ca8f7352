/** `bench --verify`: its plan from flags, its way to the nodes, its verdict for people and for tools. */

import { snakeJson } from '../../api/json/snake.ts'
import type { RunVerify, VerifyCluster, VerifyPlan, VerifyResult } from '../../bench/ports.ts'
import type { NodeLink } from '../../client/core/node-link.ts'
import { ClusterNodeClient } from '../../gen/clusterpb/cluster.ts'
import type { MapResponse } from '../../gen/roundhouse/v1/admin.ts'
import { ShardsClient } from '../../gen/roundhouse/v1/shards.ts'
import { type Colors, colorsFor } from '../core/colors.ts'
import { Nodes } from '../core/connection.ts'
import { printJson } from '../core/print.ts'
import { errorOf } from '../core/remote-error.ts'
import { exitCodes, type Input, type OptionSpec, type Shell, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { BenchBar } from './bar.ts'
import { BenchFlags } from './flags.ts'

const defaults = { clients: '16', keys: '24', duration: '10s' } as const
/** Registers, counters and lists: one of each at least. */
const keysMin = 4
const keysMax = 10_000
const clientsMax = 512
/** Flags of the measuring bench that mean nothing here. */
const foreign = ['calls', 'in-flight', 'route', 'warm-up', 'key-bytes', 'value-bytes', 'batch', 'sessions']

export const verifyOptions: Readonly<Record<string, OptionSpec>> = {
  verify: {
    kind: 'boolean',
    describe: `Judge instead of measure: is what clients see linearizable (see below)`,
  },
  history: {
    kind: 'text',
    describe: 'With --verify: keep what was recorded in this file',
    isFile: true,
  },
}

export const verifyNotes =
  `--verify lets --clients (${defaults.clients}) read, write, compare and set, count, append, delete and let expire, on ` +
  `--keys (${defaults.keys}) that change at a time and on keys of their own, and records every call. It retries with ` +
  'sessions through whatever node answers, and causes no faults itself: kill nodes or pull cables meanwhile. Then all is ' +
  'read again through every node and deleted, and the recorded history is searched for an order. Exit status: 0 ' +
  'linearizable, with nothing lost, applied twice or come back after its deletion; 1 not, with the smallest part that shows it; 75 ' +
  'unknown (a node could not be read, or the search took too long). A history that is not good is kept.'

/** Answers the exit code. */
export async function benchVerify(
  input: Input,
  shell: Shell,
  loadVerify: () => Promise<RunVerify>,
): Promise<number> {
  const plan = verifyPlanOf(input, shell.stdout.columns)
  // Ctrl-C ends the load, not the judging and the cleaning up behind it.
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

/** Throws UsageError with everything that is wrong. */
export function verifyPlanOf({ positionals, options }: Input, columns: number): VerifyPlan {
  const flags = new BenchFlags()
  const textOf = (name: keyof typeof defaults) => String(options[name] ?? defaults[name])
  for (const name of foreign)
    if (options[name] !== undefined)
      flags.mistakes.push(`--${name} is of the measuring bench: --verify has a workload of its own`)
  if (positionals.length > 0)
    flags.mistakes.push(`${positionals.join(' ')}: --verify has a workload of its own`)
  const plan: VerifyPlan = {
    clients: flags.integer('clients', textOf('clients'), 1, clientsMax),
    keys: flags.integer('keys', textOf('keys'), keysMin, keysMax),
    rate: options.rate === undefined ? null : flags.integer('rate', String(options.rate), 1, 1_000_000),
    durationMs: flags.duration('duration', textOf('duration'), 100),
    historyPath: options.history === undefined ? null : String(options.history),
    keepsKeys: options.keep === true,
    columns,
  }
  if (flags.mistakes.length > 0) throw new UsageError(flags.mistakes)
  return plan
}

/** One connection a node, and each call to the node that is named: whom to ask next is the workload's business. */
class Calls implements VerifyCluster {
  private readonly nodes: Nodes
  private readonly links = new Map<string, NodeLink>()

  constructor(nodes: Nodes) {
    this.nodes = nodes
  }

  map(): Promise<MapResponse> {
    return this.nodes.ask('read', ShardsClient, shards => shards.map, {})
  }

  readonly run: VerifyCluster['run'] = async (address, request, timeoutMs) => {
    const link = this.links.get(address) ?? this.nodes.linkTo(address)
    this.links.set(address, link)
    const attempt = await link.call(ClusterNodeClient, node => node.runCommand, request, timeoutMs)
    if (attempt.ok) return attempt.answer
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
  const rows = Object.entries(result.operations).map(([kind, { ok, refused, unknown }]) => [
    ...[kind, ok, refused === 0 ? '-' : refused, unknown === 0 ? '-' : unknown],
  ])
  const troubles = Object.entries(result.troubles).map(([code, count]) => `${code} ${count}`)
  const again = `${result.retried} calls were sent more than once`
  const lines = [
    `${plan.clients} clients for ${result.durationS.toFixed(1)} s${endText(result)}, ${plan.keys} keys at a time, ${result.prefix}…`,
    '',
    table(colors, ['OPERATION', 'OK', 'REFUSED', 'UNKNOWN'], rows),
    '',
    troubles.length === 0 ? again : `${again} (${troubles.join(', ')})`,
    `the longest call took ${seconds(result.longestCallMs)}; no write was acknowledged for ${seconds(result.longestGapMs)} at most`,
    `${result.keysRead} keys read again through ${nodesRead.join(', ')}: lost ${found.lost}, doubled ${found.doubled}, ` +
      `resurrected ${found.resurrected}, strange ${found.strange}`,
    ...(result.keysLeft === 0 ? [] : [colors.yellow(`${result.keysLeft} keys could not be deleted`)]),
    ...section(colors.red('wrong'), result.mistakes),
    ...section(colors.yellow('not known'), result.doubts),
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
    ...{ clients, keys, rate, ...others, ...found },
    ...{ sentMoreThanOnce: retried, longestWithoutWriteMs: longestGapMs, history: historyPath },
  })
}
