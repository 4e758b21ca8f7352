import { topJson } from '../../../base/api/json/top.ts'
import { shardCountMax } from '../../../base/api/slot.ts'
import { topDurationMs, topRows, topSorts, topViews } from '../../../base/api/top.ts'
import type { TopRates, TopRequest, TopResponse, TopRow } from '../../../base/gen/roundhouse/v1/admin.ts'
import { bytesText, formatDuration, parseDuration } from '../../../base/lib/units.ts'
import { type Colors, colorsFor } from '../core/colors.ts'
import { connectionOptions, outputOption, withNodes } from '../core/connection.ts'
import { clearScreen, isJson, printResult, quoted } from '../core/print.ts'
import { type Input, type Subcommand, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { integerOf } from '../streams/streams.ts'
import { missingCallsText } from './slowlog.ts'

const durations = `from ${formatDuration(topDurationMs.min)} to ${formatDuration(topDurationMs.max)}`
const defaultDuration = formatDuration(topDurationMs.fallback)

export const topSubcommand: Subcommand = {
  path: ['top'],
  summary: 'Show the keys, partitions, clients or commands that make the cluster busy',
  maySucceedAfterSignal: () => true,
  options: {
    by: { kind: 'text', choices: topViews, fallback: topViews[0], describe: 'What a row stands for' },
    sort: {
      kind: 'text',
      choices: topSorts,
      fallback: topSorts[0],
      describe: 'What ranks the rows and determines their shares',
    },
    shard: { kind: 'text', describe: 'Count only the calls that use this shard' },
    duration: {
      kind: 'text',
      alias: 'd',
      fallback: defaultDuration,
      describe: `The length of a sample, ${durations}`,
    },
    limit: {
      kind: 'text',
      fallback: String(topRows.fallback),
      describe: `The number of rows, at most ${topRows.max}`,
    },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['top', 'the busiest keys, geo namespaces and channels'],
    ['top --by client --sort bytes', 'the clients that read or write the most data'],
    ['top --by prefix --shard 7 -d 10s -o json', 'one sample of one shard'],
  ],
  notes:
    'In a terminal, the table refreshes until Ctrl-C. Rates are estimates. A call with several keys counts for each of them, and its bytes are divided evenly. A batch of records is one call. A client is its user with its Redis name, Kafka client ID or host.',
  run: (input, shell) => {
    const request = requestOf(input)
    const { stdout, stderr, signal } = shell
    const isLive = stdout.isTerminal && !isJson(input)
    return withNodes(input, shell, async nodes => {
      if (isLive) stdout.write(`sampling for ${formatDuration(request.durationMs)}…\n`)
      do {
        const top = await nodes.admin('top', request).catch(error => {
          if (!isLive || !signal.aborted) throw error
        })
        if (top === undefined) return
        const text = topText(colorsFor(stdout, shell.env), top, request.shard)
        printResult(input, shell, topJson(top), isLive ? clearScreen + text : text)
        for (const node of top.missingNodes) stderr.write(missingCallsText(node))
      } while (isLive && !signal.aborted)
    })
  },
}

function requestOf({ options }: Input): TopRequest {
  const { by = '', sort = '', duration = defaultDuration, shard, limit = topRows.fallback } = options
  const durationMs = parseDuration(String(duration)) ?? 0
  if (durationMs < topDurationMs.min || durationMs > topDurationMs.max)
    throw new UsageError([
      `--duration: ${JSON.stringify(duration)} is not a duration ${durations}, such as 10s`,
    ])
  return {
    by: String(by),
    sort: String(sort),
    durationMs,
    shard: shard === undefined ? undefined : integerOf(shard, '--shard', 0, shardCountMax - 1),
    limit: integerOf(limit, '--limit', 1, topRows.max),
  }
}

function topText(
  colors: Colors,
  { by, durationMs, total, rows }: TopResponse,
  shard: number | undefined,
): string {
  const [reads, writes, bytes] = ratesText(total!)
  const scope = shard === undefined ? 'all shards' : `shard ${shard}`
  const summary = `${scope} over ${formatDuration(durationMs)}: ${reads} reads/s, ${writes} writes/s, ${bytes}/s`
  if (rows.length === 0) return `${summary}\n\nno calls to list by ${by}`
  // The name comes last, so that a long one needs no truncation.
  const head = [
    'SHARE',
    'READS/S',
    'WRITES/S',
    'BYTES/S',
    'SHARD',
    'LEADER',
    by === 'shard' ? '' : by.toUpperCase(),
  ]
  const cells = rows.map(row => [
    `${(100 * row.share).toFixed(1)}%`,
    ...ratesText(row.rates!),
    row.shard ?? '-',
    row.leader || '-',
    by === 'shard' ? '' : nameText(row),
  ])
  return `${summary}\n\n${table(colors, head, cells)}`
}

function nameText({ kind, name, database, partition, user }: TopRow): string {
  if (kind === 'command') return String(name)
  const text = name === undefined ? '(hidden)' : quoted(name)
  if (kind === 'geo' || kind === 'channel') return `${text} (${kind})`
  if (partition !== undefined) return `${text}/${partition}`
  if (user !== '') return `${text} (user ${quoted(Buffer.from(user))})`
  return database === 0 ? text : `${text} (database ${database})`
}

function ratesText({ readsPerSecond, writesPerSecond, bytesPerSecond }: TopRates): string[] {
  const calls = [readsPerSecond, writesPerSecond].map(rate => rate.toFixed(rate > 0 && rate < 10 ? 1 : 0))
  return [...calls, bytesText(bytesPerSecond)]
}
