/** `consume STREAM`: records as they come, of one partition, of all, or of those that a group gives this reader. */

import { recordJson } from '../../api/json/record.ts'
import { parseStartPosition } from '../../api/streams/start-position.ts'
import type { ConsumeOptions } from '../../client/streams/consumer.ts'
import { connectionOptions, outputOption, withNodes } from '../core/connection.ts'
import { printJson, printValue } from '../core/print.ts'
import { UsageError, type Verb } from '../core/shell.ts'
import { integerOf, streamOf } from './streams.ts'

const fromAccepted =
  'earliest, latest, an offset, a time such as 2026-11-20T10:00 or 2026-11-20T10:00:00Z, or an age such as 15m or 2d'
/** Written without a look at whether the reader keeps up. */
const unseenBytesMax = 64 * 1024

export const consumeVerb: Verb = {
  path: ['consume'],
  summary: 'Print the records of a stream, and those to come',
  group: 'streams',
  positionals: [{ name: 'stream', kind: 'required', describe: 'Its name' }],
  options: {
    from: {
      kind: 'text',
      describe: `Where to begin: ${fromAccepted}; earliest by default, with --follow latest`,
      elsewhere: ['offset', 'since', 'start', 'from-beginning'],
    },
    follow: {
      kind: 'boolean',
      alias: 'f',
      describe: 'Go on with what is produced, until Ctrl-C',
      elsewhere: ['tail', 'watch'],
    },
    partition: { kind: 'text', alias: 'p', describe: 'Only this one; else all, merged as they come' },
    group: {
      kind: 'text',
      alias: 'g',
      describe:
        'Share the partitions with others of this group, go on where it stood, commit what is printed',
      elsewhere: ['group-id', 'consumer-group'],
    },
    assign: {
      kind: 'text',
      describe: 'How a group shares: sticky moves the least, range keeps neighbours together',
      choices: ['sticky', 'range'],
      fallback: 'sticky',
    },
    max: {
      kind: 'text',
      describe: 'End after so many records',
      elsewhere: ['limit', 'count', 'max-records'],
    },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['consume orders', 'all there is'],
    ['consume orders --follow', 'what comes from now on'],
    [
      'consume orders --partition 3 --from 1000 --max 10 -o json',
      'one JSON object a line, with offset, time, key',
    ],
    ['consume orders --group billing --follow', 'as one of several that share the stream'],
    ['consume orders --from 2026-11-20T10:00 --follow', 'since then (in local time), and on'],
  ],
  notes:
    'In text a record is its value and a line break. Records of different partitions have no order among each other. An offset\n' +
    'is one of every partition: those that have not come so far are waited for with --follow, else left out, and named.',
  run: (input, { stdout, stderr, signal, ...shell }) =>
    withNodes(input, { stdout, stderr, signal, ...shell }, async nodes => {
      const { from, follow = false, partition, group, assign, max, output } = input.options
      if (group !== undefined && partition !== undefined)
        throw new UsageError(['--partition and --group are given: the group says who reads which partition'])
      const isTail = follow === true && group === undefined
      const end = max === undefined ? Infinity : integerOf(max, '--max', 1, Number.MAX_SAFE_INTEGER)
      const gone = new AbortController()
      const options = {
        from: startOf(String(from ?? (isTail ? 'latest' : 'earliest')), Date.now()),
        ...{ follow, assign, group, signal: gone.signal },
        partition: partition === undefined ? undefined : integerOf(partition, '--partition', 0, 1023),
        onSkip: (text: string) => stderr.write(`${text}\n`),
      } as ConsumeOptions
      const stream = streamOf(input)
      const client = await nodes.connected()
      const consumer = client.consume(stream, options)
      const close = () => void consumer.close()
      signal.addEventListener('abort', close, { once: true })
      if (signal.aborted) close()
      // It is unknown how much a closed reader had received: what was not committed yet comes again.
      if (group !== undefined) stdout.onClosed?.(() => gone.abort())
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
        if (!gone.signal.aborted) throw error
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
