import { slowLogJson } from '../../api/json/slow-calls.ts'
import { mainParts, partsOf, slowCallsLimit } from '../../api/slow-calls.ts'
import { AdminClient, type SlowCall } from '../../gen/roundhouse/v1/admin.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, outputOption, withNodes } from '../core/connection.ts'
import { printResult, quoted } from '../core/print.ts'
import type { Subcommand } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { integerOf } from '../streams/streams.ts'

const head = ['TIME', 'NODE', 'PROTOCOL', 'COMMAND', 'KEY', 'RESULT', 'MS', 'PARTS', 'CAUSE']
const keyBytesMax = 32
const defaultLimit = '20'

export const slowlogSubcommand: Subcommand = {
  path: ['slowlog'],
  summary: 'List the latest slow calls of all nodes and protocols, and where their time went',
  options: {
    limit: {
      kind: 'text',
      fallback: defaultLimit,
      describe: `The number of calls, at most ${slowCallsLimit.max}`,
    },
    of: { kind: 'text', describe: 'Show only the calls that clients sent to the node with this ID' },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['slowlog', 'newest first, with times in milliseconds'],
    ["slowlog --limit 1000 -o json | jq -r '.calls[].reason' | sort | uniq -c", 'count the reasons'],
  ],
  run: (input, shell) => {
    const limit = integerOf(input.options.limit ?? defaultLimit, '--limit', 1, slowCallsLimit.max)
    return withNodes(input, shell, async nodes => {
      const request = { nodeId: String(input.options.of ?? ''), limit }
      const log = await nodes.call('read', AdminClient, admin => admin.slowLog, request)
      const colors = colorsFor(shell.stdout, shell.env)
      const text = log.calls.length === 0 ? 'no slow calls' : table(colors, head, log.calls.map(cellsOf))
      printResult(input, shell, slowLogJson(log), text)
      for (const node of log.missingNodes)
        shell.stderr.write(
          `the calls of ${node} are missing: it did not respond, or runs an earlier release\n`,
        )
    })
  },
}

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
