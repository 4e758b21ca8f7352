/**
 * The `bench` subcommand: builds a plan from flags, shows progress, and prints the results as tables or JSON. The load
 * generator is in src/tools/bench, and `main.ts` supplies it.
 */

import { ShardsClient } from '../../../base/gen/roundhouse/v1/shards.ts'
import { StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import type { RunBench, RunVerify } from '../../bench/ports.ts'
import type { BenchCluster } from '../../bench/shared/ports.ts'
import { fetchStats } from '../core/calls.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, Nodes, outputOption } from '../core/connection.ts'
import { printJson } from '../core/print.ts'
import { exitCodeOf, exitCodes, type Input, interrupted, type Shell, type Subcommand } from '../core/shell.ts'
import { againstNotes, againstOptions, benchAgainst } from './against.ts'
import { BenchBar } from './bar.ts'
import { benchOptions, planOf, workloads } from './plan.ts'
import { reportJson, reportText } from './report.ts'
import { benchVerify, verifyNotes, verifyOptions } from './verify.ts'

const statsTimeout = '3s'

export function benchSubcommand(
  loadBench: () => Promise<RunBench>,
  loadVerify: () => Promise<RunVerify>,
): Subcommand {
  return {
    path: ['bench'],
    group: 'tools',
    summary: 'Measure throughput, latency and cost, or check linearizability with --verify',
    positionals: [
      {
        name: 'workload',
        kind: 'many',
        describe:
          'For keys: set, get, stale-get, mixed (90% get), mset. For streams: produce, consume (from the start), end-to-end ' +
          '(from producer to consumer). With --against: set, get, list, failover. Default: set and get',
        choices: [...workloads, 'list', 'failover'],
      },
    ],
    options: {
      ...benchOptions,
      ...verifyOptions,
      ...againstOptions,
      ...outputOption,
      ...connectionOptions,
    },
    examples: [
      ['bench', 'measures SET and GET with 64 requests in flight'],
      ['bench set get --calls unary,pipelined --in-flight 1,64,256', 'measures all twelve combinations'],
      ['bench produce --calls pipelined --batch 100 --partitions 8', 'produces 100 records per request'],
      ['bench mixed --rate 2000 --in-flight 256 -d 30s', 'measures latency at 2,000 requests per second'],
      ['bench -o json > run.json', 'saves the results; progress goes to standard error'],
      ['bench --against etcd', 'compares SET and GET with a three-node etcd cluster'],
      [
        'bench failover --against etcd',
        'kills ten leaders in each system and measures how long writes are unavailable',
      ],
      [
        'bench --verify -d 1m',
        'records reads and writes for a minute, then checks that they were linearizable',
      ],
    ],
    notes:
      'Without --rate, each operation starts when an earlier one finishes (closed loop). This finds the peak throughput, but a ' +
      'stall also pauses the load, so the percentiles hide it. With --rate, latency is measured from the time an operation was ' +
      'scheduled, so stalls show up as they would for real clients. Keys and streams are written before reads are measured ' +
      'and deleted at the end. For consume, an operation is one response, which holds many records. end-to-end sends 1,000 ' +
      'records per second unless --rate is given. If the client and the nodes run on one machine, the CPU columns show how ' +
      `they share it.\n\n${againstNotes}\n\n${verifyNotes}`,
    async run(input, shell) {
      if (input.options.against !== undefined)
        return await benchAgainst(input, shell, loadBench, () => clusterOf(input, shell))
      if (input.options.verify === true) return await benchVerify(input, shell, loadVerify)
      const plan = planOf(input)
      const bar = new BenchBar(shell)
      const cluster = clusterOf(input, shell)
      try {
        const runBench = await loadBench()
        const left: { readonly description: string; readonly reason: Error }[] = []
        const onLeft = (description: string, reason: Error) => void left.push({ description, reason })
        const results = await runBench(plan, cluster, each => bar.show(each), shell.signal, onLeft)
        bar.stop()
        if (input.options.output === 'json') printJson(shell.stdout, reportJson(plan, results))
        else shell.stdout.write(reportText(colorsFor(shell.stdout, shell.env), plan, results))
        for (const { description, reason } of left)
          shell.stderr.write(`${description} not deleted: ${reason.message}\n`)
        const [first] = left
        if (first !== undefined)
          return exitCodeOf(shell.signal.aborted ? interrupted(shell.signal) : first.reason)
        return results.every(each => each.operations > 0) ? exitCodes.done : exitCodes.failed
      } finally {
        bar.stop()
        cluster.close()
      }
    },
  }
}

function clusterOf(input: Input, shell: Shell): BenchCluster & { close(): void } {
  // Ctrl-C stops the load but not the cleanup, so these calls must not be aborted.
  const nodes = Nodes.from(input, { ...shell, signal: new AbortController().signal })
  // Connections stay open, because connecting first would delay a sample.
  const open = new Map<string, Nodes>()
  const nodeAt = (address: string) => {
    const known = open.get(address)
    if (known !== undefined) return known
    const options = { ...input.options, node: address, timeout: statsTimeout }
    const node = Nodes.from({ ...input, options }, { ...shell, signal: new AbortController().signal })
    open.set(address, node)
    return node
  }
  return {
    security: nodes.security,
    map: () => nodes.call('read', ShardsClient, shards => shards.map, {}),
    stats: address => fetchStats(nodeAt(address)).catch(() => null),
    createStream: async (name, partitions) => {
      const request = { name, partitions, ifMissing: false, kafkaConfigs: {} }
      const { stream } = await nodes.call('write', StreamsClient, streams => streams.create, request)
      return stream?.slots ?? []
    },
    deleteStream: async name => {
      await nodes.call('write', StreamsClient, streams => streams.delete, { name })
    },
    close: () => {
      for (const node of [nodes, ...open.values()]) node.close()
    },
  }
}
