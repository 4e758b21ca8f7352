/**
 * `watch KEY` or `watch --prefix P`: changes of keys as they are committed. When it is interrupted it prints the cursor to
 * go on from. Where that skips changes, as after COMPACTED, it prints the error with it.
 */

import { changeJson } from '../../api/json/change.ts'
import { cursorText, parseCursor } from '../../api/watch-cursor.ts'
import { CompactedError, type WatchEvent } from '../../client/watch/watch.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, outputOption, withNodes } from '../core/connection.ts'
import { printJson, quoted } from '../core/print.ts'
import { type Shell, UsageError, type Verb } from '../core/shell.ts'
import { integerOf, timeText } from '../streams/streams.ts'

export const watchVerb: Verb = {
  path: ['watch'],
  summary: 'Print changes of a key, or of all keys with a prefix, as they come',
  group: 'data',
  positionals: [{ name: 'key', kind: 'optional', describe: 'Only this one' }],
  options: {
    prefix: {
      kind: 'text',
      alias: 'p',
      describe: "All keys that begin so; '' for all keys",
      elsewhere: ['match', 'pattern'],
    },
    from: {
      kind: 'text',
      describe: 'Go on after this cursor, as an earlier watch told it; by default what comes from now on',
      elsewhere: ['rev', 'revision', 'cursor', 'since', 'offset'],
    },
    max: { kind: 'text', describe: 'End after so many changes', elsewhere: ['limit', 'count'] },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['watch user:1', 'what happens to a key, until Ctrl-C'],
    ['watch --prefix user: -o json', 'one JSON object a line'],
    ['watch --prefix user: --from 0:12,1:9', 'from where an earlier one ended'],
  ],
  notes:
    'Changes of one shard come in their order; those of different shards have no order among each other. Ctrl-C ends with the\n' +
    'cursor to go on from (-o json: as the last line). Nodes keep the last changes of each shard, in memory: a cursor that is\n' +
    'too old ends the watch as COMPACTED, with the cursor to begin anew from.',
  run: (input, shell) =>
    withNodes(input, shell, async nodes => {
      const [key] = input.positionals
      const { prefix, from, max, output } = input.options
      const { stdout, stderr, signal } = shell
      if ((key === undefined) === (prefix === undefined))
        throw new UsageError(['a key or --prefix is needed, and not both'])
      const cursor = from === undefined ? undefined : parseCursor(String(from))
      if (cursor === null)
        throw new UsageError([`--from: ${JSON.stringify(from)} is no cursor, such as 0:12,1:9`])
      const end = max === undefined ? Infinity : integerOf(max, '--max', 1, Number.MAX_SAFE_INTEGER)
      const client = await nodes.connected()
      const target = key === undefined ? { prefix: String(prefix) } : { key }
      const watcher = client.watch({ ...target, from: cursor })
      const close = () => watcher.close()
      signal.addEventListener('abort', close, { once: true })
      if (signal.aborted) close()
      let printed = 0
      let isTaken = false
      try {
        await watcher.ready()
        isTaken = true
        for await (const change of watcher) {
          print(change, output === 'json', shell)
          if (++printed >= end) break
          await stdout.drained?.()
        }
      } catch (error) {
        // Nothing goes on from a cursor that was refused.
        isTaken ||= error instanceof CompactedError
        throw error
      } finally {
        signal.removeEventListener('abort', close)
        const text = cursorText(
          Object.entries(watcher.cursor).map(([shard, place]) => [Number(shard), place]),
        )
        if (isTaken && text !== '' && output === 'json') printJson(stdout, { cursor: text })
        else if (isTaken && text !== '') stderr.write(`go on from here: --from ${text}\n`)
      }
    }),
}

function print(change: WatchEvent<Buffer>, isJson: boolean, { stdout, env }: Shell): void {
  if (isJson) {
    printJson(stdout, changeJson(change))
    return
  }
  const { kind, key, type, timestampMs, value } = change
  const colors = colorsFor(stdout, env)
  const what = value !== null ? ` ${quoted(value)}` : type === 'string' ? '' : ` (${type})`
  const verb = kind === 'set' ? colors.green('set   ') : colors.red(kind.padEnd(6))
  stdout.write(`${colors.dim(timeText(timestampMs))}  ${verb}  ${quoted(key)}${what}\n`)
}
