/** `consume STREAM`: prints the records of one partition, of all, or of those that a consumer group assigns. */

import { recordJson } from '../../../base/api/json/record.ts'
import { parseStartPosition } from '../../../base/api/streams/start-position.ts'
import type { ConsumeOptions } from '../../../client/streams/consumer.ts'
import { connectionOptions, outputOption, withNodes } from '../core/connection.ts'
import { maxOf } from '../core/listen.ts'
import { printJson, printValue } from '../core/print.ts'
import { type Subcommand, UsageError } from '../core/shell.ts'
import { integerOf, streamOf } from './streams.ts'

const fromAccepted =
  'earliest, latest, an offset, a time such as 2026-11-20T10:00 or 2026-11-20T10:00:00Z, or an age such as 15m or 2d'
/** The amount of output between checks for back-pressure. */
const unseenBytesMax = 64 * 1024

export const consumeSubcommand: Subcommand = {
  path: ['consume'],
  maySucceedAfterSignal: ({ options }) => options.follow === true && options.max === undefined,
  summary: 'Print the records of a stream, and optionally follow it',
  group: 'streams',
  positionals: [{ name: 'stream', kind: 'required', describe: 'Stream name' }],
  options: {
    from: {
      kind: 'text',
      describe: `Where to start: ${fromAccepted} (default: earliest, or latest with --follow)`,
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
      describe: 'Join this consumer group, resume at its offsets, and commit the printed records',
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
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['consume orders', 'prints all current records'],
    ['consume orders --follow', 'prints new records as they arrive'],
    [
      'consume orders --partition 3 --from 1000 --max 10 -o json',
      'one JSON object per line, with offset, time and key',
    ],
    ['consume orders --group billing --follow', 'shares the stream with the other members'],
    ['consume orders --from 2026-11-20T10:00 --follow', 'starts at that local time'],
  ],
  notes:
    'Text output is one value per line. Records are ordered only within a partition. An offset applies to every partition;\n' +
    'partitions that have not reached it are awaited with --follow, and otherwise skipped and listed.',
  run: (input, { stdout, stderr, signal, ...shell }) =>
    withNodes(input, { stdout, stderr, signal, ...shell }, async nodes => {
      const { from, follow = false, partition, group, assign, output } = input.options
      if (group !== undefined && partition !== undefined)
        throw new UsageError(['--partition cannot be combined with --group, which assigns the partitions'])
      const isTail = follow === true && group === undefined
      const end = maxOf(input)
      // It is unknown how much a closed pipe received, so this ends the consumer without a commit.
      const { closed } = stdout
      const options = {
        from: startOf(String(from ?? (isTail ? 'latest' : 'earliest')), Date.now()),
        follow,
        assign,
        group,
        signal: closed,
        partition: partition === undefined ? undefined : integerOf(partition, '--partition', 0, 1023),
        onSkip: (text: string) => stderr.write(`${text}\n`),
      } as ConsumeOptions
      const stream = streamOf(input)
      const client = await nodes.listening()
      const consumer = client.consume(stream, options)
      const close = () => void consumer.close()
      signal.addEventListener('abort', close, { once: true })
      if (signal.aborted) close()
      let printed = 0
      let unseenBytes = 0
      try {
        for await (const record of consumer) {
          if (output === 'json') printJson(stdout, recordJson(record))
          else printValue(stdout, record.value)
          if (++printed >= end) close()
          unseenBytes += record.value.length
          if (unseenBytes < unseenBytesMax) continue
          unseenBytes = 0
          await stdout.drained?.()
        }
      } catch (error) {
        if (closed?.aborted !== true) throw error
      } finally {
        signal.removeEventListener('abort', close)
      }
      if (group !== undefined && Object.keys(consumer.positions).length === 0 && !signal.aborted)
        stderr.write(`other members of ${group} read all partitions of ${stream}\n`)
    }),
}

/** Throws UsageError. */
export function startOf(text: string, nowMs: number): 'earliest' | 'latest' | number | Date {
  const position = parseStartPosition(text, nowMs, true)
  if (position === null) throw new UsageError([`--from: ${JSON.stringify(text)} is not ${fromAccepted}`])
  if (position.kind === 'time') return new Date(position.timestampMs)
  return position.kind === 'offset' ? position.offset : position.kind
}
