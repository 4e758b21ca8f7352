import { doublingText } from '../../../base/api/health/doubling.ts'
import { snakeJson } from '../../../base/api/json/snake.ts'
import { isShardCount, shardCountMax } from '../../../base/api/slot.ts'
import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { amount } from '../../../base/lib/plural.ts'
import { parseInteger } from '../../../base/lib/units.ts'
import { fetchStatus } from '../core/calls.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { exitCodes, UsageError } from '../core/shell.ts'
import { exitCodeAfter, followChange } from './follow-change.ts'

export const shardCountSubcommand = clusterSubcommand({
  path: ['shard-count'],
  summary: 'Show or raise the number of shards',
  positionals: [
    {
      name: 'count',
      kind: 'optional',
      describe: `The new count, a power of two up to ${shardCountMax}, or auto to let the cluster choose`,
    },
  ],
  options: {
    cancel: { kind: 'boolean', describe: 'Stop the doubling in progress, and keep the current count' },
    force: {
      kind: 'boolean',
      describe:
        "Proceed even if an object's later fence events go to another partition; let the consumers catch up first",
    },
  },
  examples: [
    ['shard-count 32', 'doubles the shards until there are 32, and shows the progress'],
    ['shard-count auto', 'lets the cluster double its shards as it grows'],
  ],
  notes:
    'Shards never merge. "rebalance plan --shard-count 32" shows the cost first. Ctrl-C stops the progress display; the change continues.',
  async run(nodes, input, shell) {
    const [text] = input.positionals
    const isCancel = input.options.cancel === true
    if (isCancel && text !== undefined) throw new UsageError(['--cancel takes no count'])
    const given = text === undefined || text === 'auto' ? text : shardCountOf(text, 'count', ', or auto')
    if (given === undefined && !isCancel) {
      const status = await fetchStatus(nodes)
      printResult(input, shell, countJson(status), countText(status))
      return exitCodes.done
    }
    const before = await nodes.admin('status', { current: true })
    if (isCancel && before.rebalance?.doubling === undefined) {
      shell.stderr.write('no doubling is in progress\n')
      return exitCodes.failed
    }
    const previous = before.shards.length
    const wanted = given ?? previous
    await nodes.admin(
      'setShardCount',
      wanted === 'auto'
        ? { auto: true }
        : { shardCount: wanted, auto: false, force: input.options.force === true },
    )
    let last = before
    const unfinished = await followChange(nodes, input, shell, {
      label: `shard count ${wanted}`,
      unit: null,
      progressOf(status) {
        last = status
        return progressOf(status, previous, wanted)
      },
    })
    const result = { ...countJson(last), previous, complete: unfinished === null }
    printResult(input, shell, result, unfinished ?? countText(last))
    return exitCodeAfter(unfinished, shell)
  },
})

export function shardCountOf(text: unknown, name: string, alternative = ''): number {
  const count = parseInteger(String(text), 1, shardCountMax)
  if (count !== undefined && isShardCount(count)) return count
  throw new UsageError([
    `${name}: expected a power of two from 1 to ${shardCountMax}${alternative}, got '${text}'`,
  ])
}

/** Each doubling counts as 100 steps: 99 for copying, and the last for the switch to the new shards. */
function progressOf(
  { shards, rebalance, shardCountAuto }: StatusResponse,
  previous: number,
  wanted: number | 'auto',
) {
  const doubling = rebalance?.doubling
  const count = doubling?.shardCount ?? shards.length
  const planned = doubling?.targetShardCount ?? count
  if (wanted === 'auto' ? !shardCountAuto : planned < wanted || (shardCountAuto && count <= wanted))
    return null
  // A doubling may have been switching to `previous` when the command started.
  const stepsTo = (to: number) => 100 * Math.log2(to / Math.min(previous, count))
  const total = stepsTo(wanted === 'auto' ? planned : wanted)
  return { done: Math.min(total, stepsTo(count) + Math.min(99, doubling?.percent ?? 0)), total }
}

function countJson({ shards, shardCountAuto = false, rebalance }: StatusResponse) {
  return {
    shard_count: shards.length,
    auto: shardCountAuto,
    doubling: snakeJson(rebalance?.doubling ?? null),
  }
}

function countText({ shards, shardCountAuto, rebalance }: StatusResponse): string {
  const mode = shardCountAuto ? 'doubles as the cluster grows' : 'changes only on request'
  const lines = [`${amount(shards.length, 'shard')}; the count ${mode}`]
  if (rebalance?.doubling !== undefined) lines.push(doublingText(rebalance.doubling))
  else if (rebalance?.state === 'running')
    lines.push('"roundhouse rebalance --watch" follows the remaining moves')
  return lines.join('\n')
}
