/** `geo watch`: prints the events in an area as they happen. */

import { jsonOf } from '../../../base/api/json/bytes.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, outputOption, withClient } from '../core/connection.ts'
import { cursorOf, maxOf, printWatch } from '../core/listen.ts'
import { isJson, printJson } from '../core/print.ts'
import type { Subcommand } from '../core/shell.ts'
import { timeText } from '../streams/streams.ts'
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
    const { box, circle, polygon } = input.options
    const { stdout, env } = shell
    const [cursor, max] = [cursorOf(input), maxOf(input)]
    const isWhole = [box, circle, polygon].every(each => each === undefined)
    const area = isWhole ? undefined : areaOf(input.options)
    return withClient(input, shell, async client => {
      const watcher = client.geo.watch(input.positionals[0]!, { area, from: cursor })
      const colors = colorsFor(stdout, env)
      await printWatch(watcher, max, input, shell, ({ event, id, latitude, longitude, timestampMs }) => {
        if (isJson(input))
          return printJson(stdout, { event, id: jsonOf(id), latitude, longitude, at: timestampMs })
        const time = colors.dim(timeText(timestampMs))
        stdout.write(`${time}  ${event.padEnd(6)}  ${idText(id)} ${latitude} ${longitude}\n`)
      })
    })
  },
}
