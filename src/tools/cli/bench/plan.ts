/** Builds the benchmark plan from the flags. */

import { bytesText, parseSize } from '../../../base/lib/units.ts'
import { produceLimits } from '../../../cluster/node/streams/batch.ts'
import type { BenchPlan, CallKind, Route, StreamWorkload, WorkloadName } from '../../bench/ports.ts'
import { type Input, type OptionSpec, UsageError } from '../core/shell.ts'
import { BenchFlags } from './flags.ts'

const streamWorkloads: readonly StreamWorkload[] = ['produce', 'consume', 'end-to-end']
export const workloads: readonly WorkloadName[] = [
  ...(['set', 'get', 'stale-get', 'mixed', 'mset'] as const),
  ...streamWorkloads,
]
const callKinds: readonly CallKind[] = ['unary', 'pipelined']
const routes: readonly Route[] = ['leader', 'any']
/** Leaves space for `bench:` and seven digits. */
const keyBytesMin = 16
/** The nodes' limit, from keyspace/limits.ts. */
const valueBytesMax = 2 ** 20
const partitionsMax = 1024
const msetKeysMax = 1_000
/** Maximum overhead of a record in addition to its value. */
const recordBytes = 32
/** The default rate of end-to-end. */
const recordsPerSecond = 1_000
const msetKeysDefault = '10'
const inFlightDefault = '64'

export function isOfStreams(name: WorkloadName): boolean {
  return (streamWorkloads as readonly WorkloadName[]).includes(name)
}

const defaults = {
  calls: 'unary',
  clients: '1',
  route: 'leader',
  keys: '100000',
  'key-bytes': '16',
  'value-bytes': '128',
  partitions: '1',
  'warm-up': '2s',
  duration: '10s',
} as const

const option = (name: keyof typeof defaults, describe: string, more: Partial<OptionSpec> = {}) => ({
  [name]: { kind: 'text', describe, fallback: defaults[name], ...more } satisfies OptionSpec,
})

export const benchOptions: Readonly<Record<string, OptionSpec>> = {
  ...option(
    'calls',
    'unary (one call per request), pipelined (a few gRPC streams per client and node), or both, comma-separated',
  ),
  'in-flight': {
    kind: 'text',
    alias: 'c',
    describe: `Total requests in flight; a comma-separated list runs each [default: ${inFlightDefault}; for consume, one consumer per partition]`,
  },
  ...option('clients', 'Number of clients, each with a connection to every node'),
  ...option(
    'route',
    'Send requests to the leader of the key or partition, or to any node, which forwards them',
    {
      choices: routes,
    },
  ),
  rate: {
    kind: 'text',
    describe: 'Fixed request rate per second (open loop; see below)',
  },
  ...option('duration', 'Measurement time per case', { alias: 'd' }),
  ...option('warm-up', 'Unmeasured warm-up time before each case'),
  ...option('keys', 'Number of distinct keys, or of records for consume'),
  ...option('key-bytes', `Key size in bytes, at least ${keyBytesMin}`),
  ...option('value-bytes', 'Value or record size in bytes', { elsewhere: ['size', 'value-size'] }),
  batch: {
    kind: 'text',
    describe: `Keys per mset [default: ${msetKeysDefault}], or records per produce request [default: 1]`,
    elsewhere: ['records', 'batch-size'],
  },
  ...option('partitions', 'Number of partitions of the benchmark stream (bench-…)'),
  sessions: { kind: 'boolean', describe: 'Send writes with sessions, so that retries are applied only once' },
  keep: {
    kind: 'boolean',
    describe: 'Do not delete the keys (bench:… or verify:…) and streams (bench-…) afterward',
  },
}

/** Throws UsageError with all errors. */
export function planOf({ positionals, options }: Input): BenchPlan {
  const flags = new BenchFlags()
  const { problems } = flags
  const textOf = (name: keyof typeof defaults) => String(options[name] ?? defaults[name])
  const integer = flags.integer.bind(flags)
  const duration = (name: 'duration' | 'warm-up', min: number) => flags.duration(name, textOf(name), min)
  if (options.history !== undefined) problems.push('--history requires --verify')
  for (const name of ['rounds', 'kills', 'shard-count'])
    if (options[name] !== undefined) problems.push(`--${name} requires --against`)
  if (positionals.includes('list')) problems.push('list requires --against')
  if (positionals.includes('failover'))
    problems.push(
      'failover requires --against, because it kills leaders only in clusters that it starts itself',
    )
  const calls = textOf('calls')
    .split(',')
    .map(each => callKinds.find(kind => kind === each.trim()))
  if (calls.includes(undefined)) problems.push('--calls: expected unary, pipelined or unary,pipelined')
  const keys = integer('keys', textOf('keys'), 1, 100_000_000)
  const min = Math.max(keyBytesMin, 'bench:'.length + String(keys - 1).length)
  const partitions = integer('partitions', textOf('partitions'), 1, partitionsMax)
  const inFlight = [...new Set(String(options['in-flight'] ?? inFlightDefault).split(','))].map(each =>
    integer('in-flight', each.trim(), 1, 10_000),
  )
  const chosen: readonly WorkloadName[] =
    positionals.length === 0 ? ['set', 'get'] : workloads.filter(each => positionals.includes(each))
  const valueBytes = integer('value-bytes', textOf('value-bytes'), 0, valueBytesMax, parseSize)
  const batchMax = chosen.every(isOfStreams) ? produceLimits.recordsMax : msetKeysMax
  const batch = options.batch === undefined ? null : integer('batch', String(options.batch), 1, batchMax)
  const records = batch ?? 1
  const { batchBytesMax } = produceLimits
  if (chosen.some(isOfStreams) && records * (valueBytes + recordBytes) > batchBytesMax)
    problems.push(
      `--batch, --value-bytes: ${records} × ${bytesText(valueBytes)} exceeds the size limit of a request (${bytesText(batchBytesMax)})`,
    )
  const rate = options.rate === undefined ? null : integer('rate', String(options.rate), 1, 1_000_000)
  const plan: BenchPlan = {
    workloads: chosen,
    calls: [...new Set(calls.filter(each => each !== undefined))],
    inFlight,
    followers: options['in-flight'] === undefined ? [partitions] : inFlight,
    clients: integer('clients', textOf('clients'), 1, 1_000),
    route: routes.find(each => each === textOf('route')) ?? 'leader',
    keys,
    keyBytes: integer('key-bytes', textOf('key-bytes'), min, 1_024, parseSize),
    valueBytes,
    batch: batch ?? Number(msetKeysDefault),
    records,
    partitions,
    warmUpMs: duration('warm-up', 0),
    durationMs: duration('duration', 100),
    rate,
    endToEndRate: rate ?? recordsPerSecond / records,
    hasSessions: options.sessions === true,
    keepsKeys: options.keep === true,
  }
  if (problems.length > 0) throw new UsageError(problems)
  return plan
}
