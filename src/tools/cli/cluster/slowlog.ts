import { slowLogJson } from '../../../base/api/json/slow-calls.ts'
import { mainParts, partsOf, slowCallSorts, slowCallsLimit } from '../../../base/api/slow-calls.ts'
import type { SlowCall } from '../../../base/gen/roundhouse/v1/admin.ts'
import { parseDuration } from '../../../base/lib/units.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { printResult, quoted } from '../core/print.ts'
import { UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { integerOf } from '../streams/streams.ts'
import { timeOf } from './events.ts'

const head = ['TIME', 'NODE', 'PROTOCOL', 'COMMAND', 'KEY', 'RESULT', 'MS', 'PARTS', 'CAUSE']
const keyBytesMax = 32
const defaultLimit = '20'

export const slowlogSubcommand = clusterSubcommand({
  path: ['slowlog'],
  summary: 'List the latest slow calls of all nodes and protocols, and where their time went',
  options: {
    limit: {
      kind: 'text',
      fallback: defaultLimit,
      describe: `The number of calls, at most ${slowCallsLimit.max}`,
    },
    of: { kind: 'text', describe: 'Show only the calls that clients sent to the node with this ID' },
    since: {
      kind: 'text',
      describe: 'Start at an age, such as 10m, or at a time, such as "2026-11-20 02:00" (local)',
      elsewhere: ['from'],
    },
    min: { kind: 'text', describe: 'Show only the calls that took at least this long, such as 500ms' },
    sort: {
      kind: 'text',
      choices: slowCallSorts,
      fallback: 'time',
      describe: 'Show the newest or the slowest calls first',
    },
  },
  examples: [
    ['slowlog', 'newest first, with times in milliseconds'],
    ['slowlog --since 1h --sort duration', 'the slowest calls of the last hour'],
    ["slowlog --limit 1000 -o json | jq -r '.calls[].reason' | sort | uniq -c", 'count the reasons'],
  ],
  async run(nodes, input, shell) {
    const limit = integerOf(input.options.limit ?? defaultLimit, '--limit', 1, slowCallsLimit.max)
    const { of = '', min = '0', sort = 'time' } = input.options
    const minMs = parseDuration(String(min))
    if (minMs === undefined)
      throw new UsageError([`--min: ${JSON.stringify(min)} is not a duration, such as 500ms or 2s`])
    const [sinceMs, minUs] = [timeOf(input.options, 'since') ?? 0n, BigInt(Math.round(minMs * 1_000))]
    const request = { nodeId: String(of), limit, sinceMs, minUs, sort: String(sort) }
    const log = await nodes.admin('slowLog', request)
    const colors = colorsFor(shell.stdout, shell.env)
    const text = log.calls.length === 0 ? 'no slow calls' : table(colors, head, log.calls.map(cellsOf))
    printResult(input, shell, slowLogJson(log), text)
    for (const node of log.missingNodes) shell.stderr.write(missingCallsText(node))
  },
})

export const missingCallsText = (node: string): string =>
  `the calls of ${node} are missing: it did not respond\n`

function cellsOf(call: SlowCall): string[] {
  const { key, keyKind, shard } = call
  const partsUs = partsOf(part => Number(call.partsUs?.[part] ?? 0))
  const parts = mainParts(partsUs).map(part => `${part}=${msText(partsUs[part])}`)
  return [
    new Date(Number(call.timeMs)).toISOString().replace(/\.\d+/, ''),
    call.nodeId,
    call.protocol,
    call.command,
    keyKind === '' ? '-' : quoted(key.subarray(0, keyBytesMax)) + (key.length > keyBytesMax ? '…' : ''),
    call.errorCode || 'ok',
    msText(Number(call.durationUs)),
    parts.join(',') || '-',
    `${call.cause} (${call.causeNode}${shard === undefined ? '' : `, shard ${shard}`})`,
  ]
}

const msText = (us: number) => (us / 1_000).toFixed(us < 10_000 ? 1 : 0)
