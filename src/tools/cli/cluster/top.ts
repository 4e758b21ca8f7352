import { topJson } from '../../../base/api/json/top.ts'
import { shardCountMax } from '../../../base/api/slot.ts'
import { topDurationMs, topRows, topSorts, topViews } from '../../../base/api/top.ts'
import type { TopRequest } from '../../../base/gen/roundhouse/v1/admin.ts'
import { formatDuration, parseDuration } from '../../../base/lib/units.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { columnsOf, linesOf } from '../core/fit.ts'
import { clearScreen, isJson, printResult } from '../core/print.ts'
import { type Input, UsageError } from '../core/shell.ts'
import { integerOf } from '../streams/streams.ts'
import { missingCallsText } from './slowlog.ts'
import { topText } from './top-view.ts'

const durations = `from ${formatDuration(topDurationMs.min)} to ${formatDuration(topDurationMs.max)}`
const defaultDuration = formatDuration(topDurationMs.fallback)

export const topSubcommand = clusterSubcommand({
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
  },
  examples: [
    ['top', 'the busiest keys, geo namespaces and channels'],
    ['top --by client --sort time', 'the clients that cost the most processor time'],
    ['top --by client --sort bytes', 'the clients that read or write the most data'],
    ['top --by prefix --shard 7 -d 10s -o json', 'one sample of one shard'],
  ],
  notes:
    'In a terminal, the table refreshes until Ctrl-C, and omits what does not fit. Rates are estimates. TIME/S is processor time without any wait, so 1000 ms are one core. CALLED is the node that clients called most, with its share if there are others. A call with several keys counts for each of them, and its bytes and time are divided evenly. A batch of records is one call. A client is its user with its Redis name, Kafka client ID or host.',
  async run(nodes, input, shell) {
    const request = requestOf(input)
    const { stdout, stderr, signal } = shell
    const isLive = stdout.isTerminal && !isJson(input)
    if (isLive) stdout.write(`sampling for ${formatDuration(request.durationMs)}…\n`)
    do {
      const top = await nodes.admin('top', request).catch(error => {
        if (!isLive || !signal.aborted) throw error
      })
      if (top === undefined) return
      const screen = { columns: columnsOf(stdout), lines: linesOf(stdout) }
      const text = topText(colorsFor(stdout, shell.env), top, request.shard, screen)
      printResult(input, shell, topJson(top), isLive ? clearScreen + text : text)
      // A terminal has these in the text.
      if (isLive) continue
      for (const node of top.missingNodes) stderr.write(missingCallsText(node))
    } while (isLive && !signal.aborted)
  },
})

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
