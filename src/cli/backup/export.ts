/** `export`: writes keys and records as JSON lines, for other tools and for `import`. */

import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { partitionerField } from '../../api/streams/partitioner.ts'
import { type DumpChoice, dump } from '../../backup/dump/dump.ts'
import { Puller } from '../../backup/dump/pull.ts'
import { ExportFile } from '../../backup/format/export-file.ts'
import type { StreamLine } from '../../backup/format/lines.ts'
import { kafkaConfigsField } from '../../backup/format/manifest.ts'
import { connectionOptions, parseDatabase, withNodes } from '../core/connection.ts'
import type { Output, Subcommand } from '../core/shell.ts'
import { type OpenCopies, sourceOf } from './backup.ts'

const blockChars = 256 * 1024

export const exportSubcommand = (openState: OpenCopies): Subcommand => ({
  path: ['export'],
  whenOutputCloses: () => 'fail',
  summary: 'Print all or selected keys and records as JSON lines',
  group: 'data',
  options: {
    prefix: { kind: 'list', describe: 'Only keys with this prefix' },
    database: { kind: 'text', describe: 'Only keys in this database', elsewhere: ['db'] },
    stream: { kind: 'list', describe: 'Only this stream', elsewhere: ['streams', 'topic'] },
    file: {
      kind: 'text',
      isFile: true,
      describe: 'Write to this new file; run the command again to resume after an interruption',
    },
    ...connectionOptions,
  },
  examples: [
    ['export --prefix user: > users.jsonl', 'writes a file that `import` can read'],
    ['export --stream orders | jq -r .value', 'prints the values in a stream'],
  ],
  notes:
    'Each shard is copied as of one committed entry, and needs temporary space in TMPDIR. With TLS, the export requires an\n' +
    'admin certificate. docs/reference/backup-format.md describes the lines.',
  run: (input, shell) =>
    withNodes(input, shell, async nodes => {
      const list = (name: string) => [input.options[name] ?? []].flat().map(String)
      const [prefixes, names] = [list('prefix').map(each => Buffer.from(each)), list('stream')]
      const databases = list('database').map(each => parseDatabase(each, '--database'))
      const isAll = prefixes.length + names.length + databases.length === 0
      const hasPrefix = (key: Uint8Array) => prefixes.some(each => each.equals(key.subarray(0, each.length)))
      const choice: DumpChoice = {
        hasKey: (key, database) =>
          databases.length === 0
            ? isAll || hasPrefix(key)
            : databases.includes(database) && (prefixes.length === 0 || hasPrefix(key)),
        hasOthers: isAll,
      }
      const source = await sourceOf(nodes)
      const subject = JSON.stringify([source.clusterId, list('prefix'), names, ...databases])
      const file =
        input.options.file === undefined ? null : await ExportFile.open(String(input.options.file), subject)
      const output = file ?? shell.stdout
      const reported = new Set(file?.started.streams)
      const work = await mkdtemp(join(tmpdir(), 'roundhouse-export-'))
      const puller = new Puller(await openState(work), work)
      try {
        for (let shard = file?.started.shard ?? 0; shard < source.shardCount; shard++) {
          shell.signal.throwIfAborted()
          const copy = await source.copy(shard, null)
          const streams = (await source.streams()).filter(({ name }) => isAll || names.includes(name))
          const fresh = streams.filter(({ name }) => reported.size < reported.add(name).size)
          const heads = fresh.map(({ name, partitions, partitioner, compact_after_ms, kafka_configs }) =>
            JSON.stringify({
              stream: name,
              partitions,
              ...(compact_after_ms === null ? {} : { compact_after_ms }),
              ...partitionerField(partitioner),
              ...kafkaConfigsField(kafka_configs),
            } satisfies StreamLine),
          )
          await write(output, heads, shell.signal)
          const ids = new Map(streams.map(({ id, name }) => [id, name]))
          const counts = { keys: 0, places: 0, records: 0, groups: 0 }
          await puller.with(shard, copy, source.read, async rows => {
            await source.drop(copy).catch(() => undefined)
            await write(output, dump(rows, ids, counts, choice), shell.signal)
          })
          await file?.reached({ shard: shard + 1, streams: [...reported] })
        }
        await file?.finish()
      } finally {
        await file?.close()
        await puller.close()
      }
    }),
})

interface Sink extends Pick<Output, 'drained'> {
  write(text: string): Promise<void> | void
}

async function write(output: Sink, lines: Iterable<string>, signal: AbortSignal): Promise<void> {
  let block = ''
  const flush = async () => {
    await output.write(block)
    block = ''
    await output.drained?.()
    await nextTurn()
    signal.throwIfAborted()
  }
  for (const line of lines) {
    block += `${line}\n`
    if (block.length >= blockChars) await flush()
  }
  if (block !== '') await flush()
}
