/** Shared by the subcommands that print what arrives until a signal or `--max`. */

import { cursorText, parseCursor } from '../../../base/api/watch-cursor.ts'
import { CompactedError, type Watcher } from '../../../client/watch/watch.ts'
import { integerOf } from '../streams/streams.ts'
import { isJson, printJson } from './print.ts'
import { type Input, type Shell, UsageError } from './shell.ts'

/** Throws UsageError. */
export const maxOf = ({ options: { max } }: Input) =>
  max === undefined ? Infinity : integerOf(max, '--max', 1, Number.MAX_SAFE_INTEGER)

/** Throws UsageError. */
export function cursorOf({ options: { from } }: Input) {
  const cursor = from === undefined ? undefined : parseCursor(String(from))
  if (cursor !== null) return cursor
  throw new UsageError([`--from: ${JSON.stringify(from)} is not a cursor, such as 0:12,1:9`])
}

interface Listener<Item> extends AsyncIterable<Item> {
  ready(): Promise<unknown>
  close(): unknown
}

export async function printEach<Item>(
  listener: Listener<Item>,
  max: number,
  { stdout, signal }: Shell,
  print: (item: Item) => void,
  onReady: () => void,
): Promise<void> {
  const close = () => listener.close()
  signal.addEventListener('abort', close, { once: true })
  if (signal.aborted) close()
  let printed = 0
  try {
    await listener.ready()
    onReady()
    for await (const item of listener) {
      print(item)
      if (++printed >= max) break
      await stdout.drained?.()
    }
  } finally {
    signal.removeEventListener('abort', close)
  }
}

/** Like `printEach`, and ends with the cursor to resume from, unless the node has rejected it. */
export async function printWatch<Item>(
  watcher: Listener<Item> & { readonly cursor: Watcher<Buffer>['cursor'] },
  max: number,
  input: Input,
  shell: Shell,
  print: (item: Item) => void,
): Promise<void> {
  let isTaken = false
  try {
    await printEach(watcher, max, shell, print, () => (isTaken = true))
  } catch (error) {
    isTaken ||= error instanceof CompactedError
    throw error
  } finally {
    const text = isTaken
      ? cursorText(Object.entries(watcher.cursor).map(([shard, position]) => [Number(shard), position]))
      : ''
    if (text !== '' && isJson(input)) printJson(shell.stdout, { cursor: text })
    else if (text !== '') shell.stderr.write(`resume with: --from ${text}\n`)
  }
}
