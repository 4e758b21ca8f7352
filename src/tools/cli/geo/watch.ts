/** `geo watch`: prints the events in an area as they happen. */
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { cursorText, parseCursor } from '../../../base/api/watch-cursor.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, outputOption, withClient } from '../core/connection.ts'
import { isJson, printJson } from '../core/print.ts'
import { type Subcommand, UsageError } from '../core/shell.ts'
import { integerOf, timeText } from '../streams/streams.ts'
import { areaOf, areaOptions, idText } from './text.ts'

export const watch: Subcommand = {
  path: ['geo', 'watch'],
  whenOutputCloses: () => 'stop',
  maySucceedAfterSignal: ({ options }) => options.max === undefined,
  summary: 'Print objects as they enter, leave or move within an area',
  group: 'data',
  positionals: [{ name: 'namespace', kind: 'required', describe: 'Namespace of the objects' }],
  options: {
    ...areaOptions,
    from: { kind: 'text', describe: 'Resume at this cursor, as printed by an earlier watch' },
    max: { kind: 'text', describe: 'Exit after this many events', elsewhere: ['limit', 'count'] },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['geo watch fleet', 'prints all events until Ctrl-C'],
    ['geo watch fleet --circle 33.46,-112.26,20km -o json', 'one JSON object per line'],
  ],
  notes:
    'Nodes keep only recent events in memory, so a cursor that is too old fails with COMPACTED. To keep every event, use\n' +
    '`geo fence`, which writes them to a stream.',
  run: (input, shell) => {
    const { from, max, box, circle, polygon } = input.options
    const { stdout, stderr, signal, env } = shell
    const cursor = from === undefined ? undefined : parseCursor(String(from))
    if (cursor === null)
      throw new UsageError([`--from: ${JSON.stringify(from)} is not a cursor such as 0:12,1:9`])
    const end = max === undefined ? Infinity : integerOf(max, '--max', 1, Number.MAX_SAFE_INTEGER)
    const isWhole = [box, circle, polygon].every(each => each === undefined)
    const area = isWhole ? undefined : areaOf(input.options)
    return withClient(input, shell, async client => {
      const watcher = client.geo.watch(input.positionals[0]!, { area, from: cursor })
      const close = () => watcher.close()
      signal.addEventListener('abort', close, { once: true })
      if (signal.aborted) close()
      let printed = 0
      try {
        await watcher.ready()
        const colors = colorsFor(stdout, env)
        for await (const { event, id, latitude, longitude, timestampMs } of watcher) {
          if (isJson(input))
            printJson(stdout, { event, id: jsonOf(id), latitude, longitude, at: timestampMs })
          else {
            const time = colors.dim(timeText(timestampMs))
            stdout.write(`${time}  ${event.padEnd(6)}  ${idText(id)} ${latitude} ${longitude}\n`)
          }
          if (++printed >= end) break
          await stdout.drained?.()
        }
      } finally {
        signal.removeEventListener('abort', close)
        const positions = Object.entries(watcher.cursor)
        const text = cursorText(positions.map(([shard, position]) => [Number(shard), position]))
        if (text !== '' && isJson(input)) printJson(stdout, { cursor: text })
        else if (text !== '') stderr.write(`resume with: --from ${text}\n`)
      }
    })
  },
}
