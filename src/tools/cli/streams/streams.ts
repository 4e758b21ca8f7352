/** The `stream` subcommands: create, list, describe, change, delete, truncate and abort. */

import { partitionJson, streamJson } from '../../../base/api/json/stream.ts'
import { type Compression, compressions, isCompression } from '../../../base/api/streams/compression.ts'
import {
  defaultPartitioner,
  isPartitioner,
  type Partitioner,
  partitioners,
} from '../../../base/api/streams/partitioner.ts'
import { RemoteError } from '../../../base/errors.ts'
import { amount } from '../../../base/lib/plural.ts'
import { bytesText, formatDuration, formatSize, parseDuration, parseSize } from '../../../base/lib/units.ts'
import type { PartitionInfo, StreamInfo } from '../../../client/streams/streams.ts'
import { type Colors, colorsFor } from '../core/colors.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { columnsOf, fittedTable, wrapped } from '../core/fit.ts'
import { printResult } from '../core/print.ts'
import { type Input, type OptionSpec, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'

const name = { name: 'stream', kind: 'required', describe: 'Stream name' } as const
const retentionOptions: Readonly<Record<string, OptionSpec>> = {
  retention: {
    kind: 'text',
    describe: 'How long to keep records, such as 36h or 7d, or none for no limit',
    elsewhere: ['retention-ms', 'max-age', 'ttl'],
  },
  'retention-bytes': {
    kind: 'text',
    describe: 'How much to keep per partition, such as 1GiB, or none for no limit',
    elsewhere: ['max-bytes', 'retention-size'],
  },
}
const compression = {
  kind: 'text',
  describe: 'How to store records: gzip, snappy, uncompressed, or producer (as Kafka producers send them)',
} as const
const group = 'streams'

const create = clusterSubcommand({
  path: ['stream', 'create'],
  summary: 'Create a stream',
  group,
  isWrite: true,
  positionals: [{ ...name, describe: '1 to 255 bytes, no control characters' }],
  options: {
    partitions: {
      kind: 'text',
      alias: 'p',
      describe: 'Number of partitions',
      fallback: '1',
    },
    partitioner: {
      kind: 'text',
      describe: 'Hash that maps keys to partitions: murmur2 as in Kafka, or xxhash64',
      fallback: defaultPartitioner,
    },
    ...retentionOptions,
    compression,
    compact: {
      kind: 'boolean',
      describe: 'Keep the last record of each key; delete older ones after a minute',
      elsewhere: ['compacted', 'log-compaction'],
    },
    'compact-after': {
      kind: 'text',
      describe: 'Like --compact, but delete older records after this time, such as 10m',
    },
    'if-missing': {
      kind: 'boolean',
      describe: 'Succeed if the stream already exists',
      elsewhere: ['if-not-exists'],
    },
  },
  examples: [
    ['stream create orders --partitions 8', 'keeps records forever'],
    ['stream create audit --retention 7d --retention-bytes 1GiB', 'applies whichever limit is reached first'],
    ['stream create prices --compact', 'keeps the last record of each key'],
  ],
  async run(nodes, input, shell) {
    const { streams } = await nodes.client()
    const { partitions = '1', 'if-missing': ifMissing = false } = input.options
    const options = {
      partitions: integerOf(partitions, '--partitions', 1, 1024),
      partitioner: partitionerOf(input),
      ifMissing: ifMissing === true,
      ...retentionOf(input),
      ...compactionOf(input),
      ...compressionIn(input),
    }
    showChanged(input, shell, await streams.create(streamOf(input), options))
  },
})

const list = clusterSubcommand({
  path: ['stream', 'list'],
  summary: 'List all streams',
  group,
  async run(nodes, input, shell) {
    const { streams } = await nodes.client()
    const all = await streams.list()
    const head = ['NAME', 'ID', 'PARTITIONS', 'KEPT FOR', 'KEPT BYTES', 'MADE']
    const rows = all.map(each => [printable(each.name), each.id, each.partitions, ...retentionCells(each)])
    const text =
      all.length === 0
        ? 'no streams; create one with "roundhouse stream create NAME"'
        : table(colorsFor(shell.stdout, shell.env), head, rows)
    printResult(input, shell, all.map(streamJson), text)
  },
})

const describe = clusterSubcommand({
  path: ['stream', 'describe'],
  summary: 'Show a stream and the location and contents of its partitions',
  group,
  positionals: [name],
  options: {
    all: { kind: 'boolean', describe: 'On a terminal, show every partition and column, as in a pipe' },
  },
  async run(nodes, input, shell) {
    const { streams } = await nodes.client()
    const { parts, ...stream } = await streams.describe(streamOf(input))
    const columns = input.options.all === true ? Number.POSITIVE_INFINITY : columnsOf(shell.stdout)
    const text = descriptionText(colorsFor(shell.stdout, shell.env), stream, parts, columns)
    printResult(input, shell, { ...streamJson(stream), parts: parts.map(partitionJson) }, text)
  },
})

/** A terminal of 24 rows has space for this many partitions, with the heading and the prompt. */
const shownPartitionsMax = 16

/** With a finite number of `columns`, it omits the columns and partitions that do not fit a small terminal. */
export function descriptionText(
  colors: Colors,
  stream: StreamInfo,
  parts: readonly PartitionInfo[],
  columns: number,
): string {
  // A partition that has failed or has hidden records is shown before all others.
  const isPlain = ({ bytes, hidden }: PartitionInfo) => Number(bytes !== null && hidden === undefined)
  const shown = parts
    .toSorted((a, b) => isPlain(a) - isPlain(b))
    .slice(0, Number.isFinite(columns) ? shownPartitionsMax : undefined)
    .sort((a, b) => a.partition - b.partition)
  const rows = shown.map(each => [
    each.partition,
    each.start ?? '?',
    each.end ?? '?',
    each.records ?? '?',
    each.bytes === null ? (each.error ?? '?') : bytesText(each.bytes),
    each.lastMs === null ? '-' : timeText(each.lastMs),
    each.shard,
    each.leader ?? '-',
    each.replicas.join(' '),
  ])
  const head = ['PARTITION', 'START', 'END', 'RECORDS', 'BYTES', 'LAST', 'SHARD', 'LEADER', 'REPLICAS']
  const omitted = parts.length - shown.length
  return [
    wrapped(`${printable(stream.name)}: ${describeText(stream)}`, columns),
    fittedTable(colors, head, rows, { columns, optional: ['REPLICAS', 'LAST'] }),
    ...(omitted > 0 ? [`--all lists ${amount(omitted, 'more partition')}`] : []),
    ...shown.flatMap(hiddenText).map(line => wrapped(line, columns)),
  ].join('\n')
}

function hiddenText({ partition, end, hidden }: PartitionInfo): string[] {
  if (hidden === undefined) return []
  const { stable, logEnd, oldest } = hidden
  if (oldest === null)
    return stable > end! ? [`partition ${partition}: offsets ${end} to ${stable - 1} are aborted`] : []
  return [
    `partition ${partition}: offsets ${stable} to ${logEnd - 1} wait for the Kafka transaction of ${printable(oldest.id)}, ` +
      `which started at ${timeText(oldest.startedMs)} and times out at ${timeText(oldest.deadlineMs)}`,
  ]
}

const change = clusterSubcommand({
  path: ['stream', 'change'],
  summary: 'Change the settings of a stream, or add partitions',
  group,
  isWrite: true,
  positionals: [name],
  options: {
    partitions: { kind: 'text', alias: 'p', describe: 'New number of partitions, which can only grow' },
    force: {
      kind: 'boolean',
      describe: 'Add partitions to a compacted stream, although its keys then keep their old values',
    },
    ...retentionOptions,
    compression,
  },
  examples: [
    ['stream change audit --retention 30d --retention-bytes none', 'an omitted limit stays unchanged'],
    ['stream change orders --partitions 16', 'keys then map to other partitions'],
  ],
  async run(nodes, input, shell) {
    const { streams } = await nodes.client()
    const { partitions } = input.options
    const settings = {
      ...(partitions === undefined ? {} : { partitions: integerOf(partitions, '--partitions', 1, 1024) }),
      ...retentionOf(input),
      ...compressionIn(input),
    }
    if (Object.keys(settings).length === 0)
      throw new UsageError(['--partitions, --retention, --retention-bytes or --compression is required'])
    showChanged(
      input,
      shell,
      await streams.change(streamOf(input), { ...settings, force: input.options.force === true }),
    )
  },
})

const remove = clusterSubcommand({
  path: ['stream', 'delete'],
  summary: 'Delete a stream and all its records',
  group,
  isWrite: true,
  positionals: [name],
  async run(nodes, input, shell) {
    const { streams } = await nodes.client()
    await streams.delete(streamOf(input))
    const name = streamOf(input)
    printResult(input, shell, { outcome: 'applied', name }, `deleted ${name}`)
  },
})

const truncate = clusterSubcommand({
  path: ['stream', 'truncate'],
  summary: 'Delete the records of a partition before an offset',
  group,
  isWrite: true,
  positionals: [name],
  options: {
    before: { kind: 'text', describe: 'The first offset to keep', elsewhere: ['offset', 'to'] },
    partition: { kind: 'text', describe: 'Partition number', fallback: '0' },
  },
  examples: [['stream truncate orders --partition 3 --before 1000', 'deletes offsets 0 to 999']],
  async run(nodes, input, shell) {
    const { streams } = await nodes.client()
    const { before, ...options } = input.options
    if (before === undefined) throw new UsageError(['--before is missing: the first offset to keep'])
    const partition = integerOf(options.partition ?? '0', '--partition', 0, 1023)
    const start = await streams.truncate(streamOf(input), {
      partition,
      before: integerOf(before, '--before', 0, Number.MAX_SAFE_INTEGER),
    })
    const json = { outcome: 'applied', partition, start }
    printResult(input, shell, json, `${streamOf(input)}/${partition} starts at ${start}`)
  },
})

const abort = clusterSubcommand({
  path: ['stream', 'abort'],
  summary: 'Abort the oldest open Kafka transaction of a partition',
  group,
  isWrite: true,
  positionals: [name],
  options: {
    partition: { kind: 'text', describe: 'Partition number', fallback: '0' },
  },
  examples: [
    ['stream abort orders --partition 3', 'aborts it in all its partitions, and invalidates its producer'],
  ],
  async run(nodes, input, shell) {
    const stream = streamOf(input)
    const { parts } = await (await nodes.client()).streams.describe(stream)
    const partition = integerOf(input.options.partition ?? '0', '--partition', 0, parts.length - 1)
    const { hidden, error } = parts[partition]!
    if (error !== null) throw new RemoteError('NOT_READY', `cannot read partition ${partition}: ${error}`)
    const oldest = hidden?.oldest ?? null
    if (oldest === null)
      return printResult(
        input,
        shell,
        { aborted: false, transactional_id: null },
        `${stream}/${partition} has no open transaction`,
      )
    const { aborted } = await nodes.admin('abortTransaction', {
      stream,
      partition,
      firstOffset: BigInt(oldest.first),
    })
    const text = `the transaction of ${printable(oldest.id)} ${aborted ? 'was aborted' : 'has already ended'}`
    printResult(input, shell, { aborted, transactional_id: oldest.id }, text)
  },
})

export const streamSubcommands: readonly Subcommand[] = [
  create,
  list,
  describe,
  change,
  remove,
  truncate,
  abort,
]

function showChanged(input: Input, shell: Shell, stream: StreamInfo): void {
  const json = { outcome: 'applied', ...streamJson(stream) }
  printResult(input, shell, json, `${printable(stream.name)}: ${describeText(stream)}`)
}

// --- Shared with produce and consume --------------------------------------------------------------------------------

/** Returns the stream name. An empty one is rejected, because it is probably an unset variable. Throws UsageError. */
export function streamOf({ positionals: [name = ''] }: Input): string {
  if (name === '') throw new UsageError(['the stream name is empty; expected 1 to 255 bytes'])
  return name
}

/** Throws UsageError. */
export function integerOf(value: unknown, option: string, min: number, max: number): number {
  const text = String(value)
  const number = Number(text)
  if (/^[0-9]+$/.test(text) && number >= min && number <= max) return number
  const accepted =
    max === Number.MAX_SAFE_INTEGER ? `an integer from ${min} up` : `an integer from ${min} to ${max}`
  throw new UsageError([`${option}: ${JSON.stringify(text)} is not ${accepted}`])
}

export function timeText(ms: bigint | number): string {
  return new Date(Number(ms)).toISOString()
}

/** A name may contain any character except control characters. */
function printable(text: string): string {
  return text.replaceAll(/\p{Cc}/gu, '?')
}

/** The limits that were given, with null for no limit. Throws UsageError. */
function retentionOf({ options }: Input): { retentionMs?: number | null; retentionBytes?: number | null } {
  const read = (option: string, parse: (text: string) => number | undefined, accepted: string) => {
    const value = String(options[option])
    const parsed = value === 'none' ? null : parse(value)
    if (parsed === undefined || parsed === 0)
      throw new UsageError([`--${option}: ${JSON.stringify(value)} is not ${accepted}, or none`])
    return parsed
  }
  return {
    ...(options.retention === undefined
      ? {}
      : { retentionMs: read('retention', parseDuration, 'a duration such as 36h or 7d') }),
    ...(options['retention-bytes'] === undefined
      ? {}
      : { retentionBytes: read('retention-bytes', parseSize, 'a size such as 512MiB or 1GiB') }),
  }
}

/** Throws UsageError. */
function compactionOf({ options }: Input): { compactAfterMs?: number } {
  const after = options['compact-after']
  if (after === undefined) return options.compact === true ? { compactAfterMs: 60_000 } : {}
  const compactAfterMs = parseDuration(String(after))
  if (compactAfterMs !== undefined && compactAfterMs > 0) return { compactAfterMs }
  throw new UsageError([`--compact-after: ${JSON.stringify(after)} is not a duration such as 10m`])
}

/** Throws UsageError. */
function partitionerOf({ options: { partitioner = defaultPartitioner } }: Input): Partitioner {
  if (isPartitioner(partitioner)) return partitioner
  throw new UsageError([`--partitioner: ${JSON.stringify(partitioner)} is not ${partitioners.join(' or ')}`])
}

/** Throws UsageError. */
function compressionIn({ options: { compression } }: Input): { readonly compression?: Compression } {
  if (compression === undefined) return {}
  if (isCompression(compression)) return { compression }
  throw new UsageError([
    `--compression: ${JSON.stringify(compression)} is not one of ${compressions.join(', ')}`,
  ])
}

function describeText(stream: StreamInfo): string {
  const { id, partitions, compactAfterMs } = stream
  const [age, bytes] = retentionCells(stream)
  const limits = [age === 'ever' ? '' : `for ${age}`, bytes === 'any' ? '' : `up to ${bytes} per partition`]
  const hashing = stream.partitioner === defaultPartitioner ? '' : ` by ${stream.partitioner}`
  const stored = stream.compression === undefined ? '' : `, compression ${stream.compression}`
  const retained = limits.filter(each => each !== '').join(', ')
  return `id ${id}, ${partitions} ${partitions === 1 ? 'partition' : 'partitions'}${hashing}${stored}, kept ${retained === '' ? 'forever' : retained}${compactAfterMs === null ? '' : `, compacted after ${formatDuration(compactAfterMs)}`}`
}

function retentionCells({ retentionMs, retentionBytes, createdMs }: StreamInfo): [string, string, string] {
  return [
    retentionMs === null ? 'ever' : formatDuration(retentionMs),
    retentionBytes === null ? 'any' : formatSize(retentionBytes),
    timeText(createdMs),
  ]
}
