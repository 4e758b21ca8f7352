/** `import`: JSON lines of `export`, of a backup, or of other tools, or the keys of a Redis, into a cluster. */
import { createReadStream } from 'node:fs'
import { ignoredFieldWarner } from '../../api/json/fields.ts'
import { restoreFences, restoreGroup } from '../../backup/restore/restore.ts'
import type { WriteTarget } from '../../backup/restore/write-back.ts'
import { type Selection, WriteBack } from '../../backup/restore/write-back.ts'
import { RoundhouseError } from '../../errors.ts'
import { textLinesOf } from '../../lib/saved-text.ts'
import { connectionOptions, type Nodes, outputOption, timeoutOption, withNodes } from '../core/connection.ts'
import { countText, printAnswer } from '../core/print.ts'
import { type Input, type Shell, UsageError, type Verb } from '../core/shell.ts'
import { sourceTlsOptionSpecs } from '../core/tls.ts'
import { integerOf } from '../streams/streams.ts'
import { importRedis, isRedisUrl } from './import-redis.ts'
import { stagingOf, targetOf } from './restore.ts'

const stepMs = 60_000
/** Fits the largest value even if JSON needs six characters for each byte. */
const lineBytesMax = 64 * 2 ** 20

export const importVerb: Verb = {
  path: ['import'],
  summary: 'Write keys and records from JSON lines, or the keys of a Redis',
  group: 'data',
  isWrite: true,
  positionals: [
    {
      name: 'source',
      kind: 'optional',
      describe:
        'A file of lines (without: standard input), or redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]',
      offers: 'files',
    },
  ],
  options: {
    overwrite: {
      kind: 'boolean',
      describe: 'Replace keys, places and streams that are there',
      elsewhere: ['force', 'replace'],
    },
    'from-line': {
      kind: 'text',
      describe: 'Go on where an attempt ended that said so: what is before this line is there',
      elsewhere: ['skip-lines', 'resume', 'offset'],
    },
    'from-cursor': { kind: 'text', describe: 'Of a Redis: go on where an attempt ended that said so' },
    ...sourceTlsOptionSpecs,
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('step', stepMs),
  },
  examples: [
    ['import users.jsonl', 'keys that are there stay as they are'],
    ['import redis://10.0.0.5:6379', 'all its keys with types and expiry times; rediss:// speaks TLS'],
    ['import < new.jsonl', '{"key": "a", "value": "1"} or {"stream": "orders", "value": "…"}, a line each'],
  ],
  notes:
    'Records with an offset get that offset, in streams that are made for them; those without are appended. The forms of the\n' +
    'lines are in docs/reference/backup-format.md. The password of a Redis may be in ROUNDHOUSE_FROM_PASSWORD. docs/guides/redis.md shows how to move.',
  run: async (input, shell) => {
    const [source] = input.positionals
    const [here, other] = isRedisUrl(source) ? ['Redis', 'from-line'] : ['file of lines', 'from-cursor']
    if (input.options[other!] !== undefined) throw new UsageError([`--${other}: it is not for a ${here}`])
    const work = (nodes: Nodes) =>
      isRedisUrl(source) ? importRedis(source, nodes, input, shell) : importLines(nodes, input, shell)
    return await withNodes(input, shell, work, stepMs)
  },
}

async function importLines(nodes: Nodes, input: Input, shell: Shell): Promise<void> {
  const overwrite = input.options.overwrite === true
  const fromLine = integerOf(input.options['from-line'] ?? '1', '--from-line', 1, Number.MAX_SAFE_INTEGER)
  const client = await nodes.connected()
  const target = { ...targetOf(nodes, client), staging: stagingOf(client) }
  const there = await target.streams()
  const made = new Map<string, number>()
  const selection: Selection = {
    key: name => name,
    stream: name => {
      if (made.has(name)) return name
      throw new RoundhouseError('INVALID_ARGUMENT', {
        what: `partition of ${name}`,
        accepted: 'one after its stream’s line, {"stream": …, "partitions": …}',
      })
    },
    makeStream: async ({ stream: name, partitions, compact_after_ms = null }) => {
      const id = there.get(name)
      if (id !== undefined && fromLine > 1) {
        made.set(name, id)
        return
      }
      if (there.has(name) && !overwrite) throw new RoundhouseError('STREAM_EXISTS', { stream: name })
      if (there.has(name)) await target.deleteStream(name)
      made.set(
        name,
        await target.createStream({ name, partitions, compactAfterMs: compact_after_ms, leastId: 1 }),
      )
    },
    hasPlaces: true,
    keepsPlaces: !overwrite,
    hasGroups: true,
  }
  const counts = { keys: 0, places: 0, records: 0, expired: 0, kept: 0 }
  const writer = new WriteBack(
    target satisfies WriteTarget,
    selection,
    overwrite ? 'replace' : 'new',
    counts,
    fromLine,
  )
  try {
    const lines = textLinesOf(sourceOf(input.positionals[0], shell), lineBytesMax)
    await writer.write(
      lines,
      ignoredFieldWarner(text => shell.stderr.write(text)),
    )
  } catch (error) {
    if (writer.nextLine > 1)
      shell.stderr.write(
        `All before line ${writer.nextLine} is written: --from-line ${writer.nextLine} goes on there.\n`,
      )
    throw error
  }
  for (const group of writer.groups) await restoreGroup(group, target, made, writer.ends)
  await restoreFences(writer.fences, target, overwrite)
  const { keys, places, records, expired, kept } = counts
  const stayed = kept > 0 ? `; ${kept} were there and stay` : ''
  const over = expired > 0 ? `; ${expired} had expired` : ''
  const text = `imported: ${countText(keys, 'key')}, ${countText(places, 'place')}, ${countText(records, 'record')}${stayed}${over}`
  printAnswer(input, shell, counts, text)
}

function sourceOf(file: string | undefined, { stdin, signal }: Shell): AsyncIterable<Uint8Array | string> {
  if (file !== undefined && file !== '-') return createReadStream(file, { signal, highWaterMark: 256 * 1024 })
  if (stdin.isTerminal || stdin.stream === null)
    throw new UsageError(['source: a file, the URL of a Redis, or lines on standard input'])
  return stdin.stream as unknown as AsyncIterable<Uint8Array | string>
}
