/** `consume STREAM`: prints or passes on the records of one partition, of all, or of those that a consumer group assigns. */

import type { ConsumeOptions, Position } from '../../../client/streams/consume-options.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { type Input, type Shell, UsageError } from '../core/shell.ts'
import { CommandFailed, outputOf } from './consume-output.ts'
import { positionAccepted, positionOf } from './position.ts'
import { integerOf, streamOf } from './streams.ts'

export const consumeSubcommand = clusterSubcommand({
  path: ['consume'],
  maySucceedAfterSignal: ({ options }) => options.follow === true && options.max === undefined,
  summary: 'Print the records of a stream, and optionally follow it',
  group: 'streams',
  positionals: [{ name: 'stream', kind: 'required', describe: 'Stream name' }],
  options: {
    from: {
      kind: 'text',
      describe: `Where to start: ${positionAccepted} (default: earliest, or latest with --follow)`,
      elsewhere: ['offset', 'since', 'start', 'from-beginning'],
    },
    follow: {
      kind: 'boolean',
      alias: 'f',
      describe: 'Keep printing new records until Ctrl-C',
      elsewhere: ['tail', 'watch'],
    },
    partition: { kind: 'text', alias: 'p', describe: 'Read only this partition (default: all, interleaved)' },
    group: {
      kind: 'text',
      alias: 'g',
      describe:
        'Join this consumer group, resume at its offsets, and commit the records once they are passed on',
      elsewhere: ['group-id', 'consumer-group'],
    },
    assign: {
      kind: 'text',
      describe:
        'How the group assigns partitions: sticky moves the fewest, range keeps adjacent ones together',
      choices: ['sticky', 'range'],
      fallback: 'sticky',
    },
    max: {
      kind: 'text',
      describe: 'Exit after this many records',
      elsewhere: ['limit', 'count', 'max-records'],
    },
    produce: {
      kind: 'text',
      describe: 'Append the records to this stream instead of printing them',
      elsewhere: ['to'],
    },
    exec: {
      kind: 'text',
      describe: 'Run this shell command for each batch, with the records as its input; stop if it fails',
    },
    'skip-deleted': {
      kind: 'boolean',
      describe: 'List records that were deleted before they were read and continue, instead of failing',
    },
  },
  examples: [
    ['consume orders', 'prints all current records'],
    ['consume orders --follow', 'prints new records as they arrive'],
    [
      'consume orders --partition 3 --from 1000 --max 10 -o json',
      'one JSON object per line, with offset, time and key',
    ],
    ['consume orders --group billing --follow', 'shares the stream with the other members'],
    ['consume orders.dead --group replay --produce orders', 'commits each batch once orders has it'],
    ['consume orders --from 2026-11-20T10:00 --follow', 'starts at that local time'],
  ],
  notes:
    'Text output is one value per line. Records are ordered only within a partition. An offset applies to every partition;\n' +
    'partitions that have not reached it are awaited with --follow, and otherwise skipped and listed. A group cannot\n' +
    'see whether the reader of a pipe has succeeded, so use --exec or --produce if no record may be lost.',
  async run(nodes, input, shell) {
    const { stdout, stderr, signal } = shell
    const { group, max } = input.options
    const options = optionsOf(input, shell)
    const send = outputOf(input, shell)
    let left = max === undefined ? Infinity : integerOf(max, '--max', 1, Number.MAX_SAFE_INTEGER)
    const stream = streamOf(input)
    const client = await nodes.listening()
    const consumer = client.consume(stream, options)
    const close = () => void consumer.close()
    signal.addEventListener('abort', close, { once: true })
    if (signal.aborted) close()
    try {
      for await (const batch of consumer.batches()) {
        const taken = batch.slice(0, left)
        await send(taken, client)
        left -= taken.length
        if (left > 0) continue
        if (group !== undefined) await consumer.commit(taken)
        break
      }
    } catch (error) {
      if (stdout.closed?.aborted === true) return
      if (!(error instanceof CommandFailed)) throw error
      stderr.write(`${error.message}\n`)
      return 1
    } finally {
      signal.removeEventListener('abort', close)
    }
    if (group !== undefined && Object.keys(consumer.positions).length === 0 && !signal.aborted)
      stderr.write(`other members of ${group} read all partitions of ${stream}\n`)
  },
})

/** Throws UsageError. */
function optionsOf({ options }: Input, { stdout, stderr }: Shell): ConsumeOptions {
  const { from, follow = false, partition, group, assign } = options
  if (group !== undefined && partition !== undefined)
    throw new UsageError(['--partition cannot be combined with --group, which assigns the partitions'])
  const isTail = follow === true && group === undefined
  const onSkip: ConsumeOptions['onSkip'] = (text, { error }) => {
    if (error !== null && options['skip-deleted'] !== true) throw error
    stderr.write(`${text}\n`)
  }
  // A reader such as a pager may stop for long. A command that always takes too long must not be repeated forever.
  const mayRejoin = group !== undefined && options.exec === undefined
  const onLost = () =>
    stderr.write(`this member has lost its partitions, so ${group} repeats its last records\n`)
  return {
    from: startOf(String(from ?? (isTail ? 'latest' : 'earliest')), Date.now()),
    follow,
    assign,
    group,
    // It is unknown how much a closed pipe received, so this ends the consumer without a commit.
    signal: stdout.closed,
    partition: partition === undefined ? undefined : integerOf(partition, '--partition', 0, 1023),
    onSkip,
    onLost: mayRejoin ? onLost : undefined,
  } as ConsumeOptions
}

/** Throws UsageError. */
export function startOf(text: string, nowMs: number): Position {
  const position = positionOf(text, nowMs)
  if (position === null) throw new UsageError([`--from: ${JSON.stringify(text)} is not ${positionAccepted}`])
  return position
}
