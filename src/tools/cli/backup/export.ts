/** `export`: writes keys and records as JSON lines, for other tools and for `import`. */

import { rm } from 'node:fs/promises'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { backUp } from '../../../backup/dump/backup.ts'
import { type DumpChoice, dump } from '../../../backup/dump/dump.ts'
import { fullSpeed } from '../../../backup/dump/pace.ts'
import { Puller } from '../../../backup/dump/pull.ts'
import type { StreamLine } from '../../../backup/format/lines.ts'
import {
  isPhysical,
  kafkaConfigsField,
  requireKnownLevel,
  type StreamEntry,
} from '../../../backup/format/manifest.ts'
import { directoryStorage } from '../../../backup/objects/storage.ts'
import { BackupReader } from '../../../backup/restore/backup-reader.ts'
import type { StreamsSource } from '../../../backup/restore/streams/ports.ts'
import { createTemporaryDirectory } from '../../../backup/temporary-directory.ts'
import { partitionerField } from '../../../base/api/streams/partitioner.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { fetchStatus } from '../core/calls.ts'
import { connectionOptions, type Nodes, parseDatabase, withNodes } from '../core/connection.ts'
import { exitCodes, type Input, type Output, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import type { OpenCopies } from './backup.ts'
import { sourceOf } from './backup-source.ts'
import { ExportFile } from './export-file.ts'
import { Matches, reportMatches } from './matches.ts'
import { atOf, atOptions, withSource } from './source.ts'
import { keyFileOption } from './storage.ts'

const blockChars = 256 * 1024

export const exportSubcommand = (openState: OpenCopies): Subcommand => ({
  path: ['export'],
  whenOutputCloses: () => 'fail',
  maySucceedAfterSignal: () => true,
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
    from: {
      kind: 'text',
      isFile: true,
      describe:
        'Read this backup instead of a cluster, - for standard input, or with --at these continuous backups',
      elsewhere: ['backup'],
    },
    barrier: {
      kind: 'boolean',
      describe:
        'Read all shards as of one moment, so that no transaction is split; needs space for a backup in TMPDIR',
    },
    ...atOptions,
    ...keyFileOption,
    ...connectionOptions,
  },
  examples: [
    ['export --prefix user: > users.jsonl', 'writes a file that `import` can read'],
    ['export --stream orders | jq -r .value', 'prints the values in a stream'],
    ['export --from /mnt/backups/monday --prefix user:7', 'reads a backup; needs no cluster'],
  ],
  notes:
    'Each shard is copied as of one committed entry, and needs temporary space in TMPDIR. With TLS, the export requires an\n' +
    'admin certificate. docs/reference/backup-format.md describes the lines.',
  async run(input, shell) {
    const { from } = input.options
    const at = atOf(input)
    if (from === undefined && at !== null)
      throw new UsageError(['--at requires --from with the directory of continuous backups'])
    if (from === undefined && input.options['backup-key-file'] !== undefined)
      throw new UsageError(['--backup-key-file requires --from; an export is never encrypted'])
    if (from === undefined && input.options.barrier === true)
      return await withNodes(input, shell, nodes => exportAtBarrier(nodes, input, shell))
    if (from === undefined)
      return await withNodes(input, shell, async nodes =>
        exportFrom(await clusterSource(nodes, openState), input, shell),
      )
    return await withSource(String(from), at, input, shell, source =>
      exportFrom(backupSource(source, shell.signal), input, shell),
    )
  },
})

interface ExportSource {
  /** Identifies the data, so that an export resumes only from the same. */
  readonly id: string
  readonly shardCount: number
  /** `select` receives the streams that the shard can have, and returns the names of those to export, by ID. */
  withLines(
    shard: number,
    select: (streams: readonly StreamEntry[]) => Promise<ReadonlyMap<number, string>>,
    choice: DumpChoice,
    use: (lines: Iterable<string> | AsyncIterable<string>) => Promise<void>,
  ): Promise<void>
  close(): Promise<void>
}

async function clusterSource(nodes: Nodes, openState: OpenCopies): Promise<ExportSource> {
  // This process decodes the shards' rows, and would report a later release's keys as damaged.
  const { featureLevel } = await fetchStatus(nodes)
  requireKnownLevel(nodes.address!, featureLevel)
  const source = await sourceOf(nodes)
  const work = await createTemporaryDirectory('export')
  const puller = new Puller(await openState(work), work)
  return {
    id: source.clusterId,
    shardCount: source.shardCount,
    async withLines(shard, select, choice, use) {
      const copy = await source.copy(shard, null)
      const names = await select(await source.streams())
      await puller.with(shard, copy, source.read, async rows => {
        await source.drop(copy).catch(() => undefined)
        await use(dump(rows, names, { keys: 0, places: 0, records: 0, groups: 0 }, choice))
      })
    },
    close: () => {
      source.close()
      return puller.close()
    },
  }
}

/** It takes a backup first, because the nodes could not keep a barrier for as long as the output may block. */
async function exportAtBarrier(nodes: Nodes, input: Input, shell: Shell): Promise<number> {
  const { signal } = shell
  const storage = directoryStorage(await createTemporaryDirectory('export'))
  try {
    const source = await sourceOf(nodes)
    const run = {
      storage,
      signal,
      openState: null,
      hasBarrier: true,
      since: null,
      pace: fullSpeed,
      onProgress: () => {},
    }
    const manifest = await backUp(source, run).finally(source.close)
    return await exportFrom(backupSource({ storage, manifest }, signal), input, shell)
  } finally {
    await rm(storage.path, { recursive: true, force: true })
  }
}

function backupSource({ storage, manifest }: StreamsSource, signal: AbortSignal): ExportSource {
  const { format, cluster_id, started, streams, shards } = manifest
  if (!isPhysical(format))
    throw new RoundhouseError('BACKUP', {
      directory: storage.path,
      why: 'it is already in JSON lines; read its files with zcat, or restore it if it is encrypted',
    })
  const reader = new BackupReader(storage, signal)
  return {
    id: `${cluster_id} ${started}`,
    shardCount: shards.length,
    withLines: async (shard, select, choice, use) =>
      reader.withLines(shards[shard]!, await select(streams), choice, use),
    close: () => reader.close(),
  }
}

/** In Latin-1. It is cut to a length that any store can seek to. */
function commonStartOf(prefixes: readonly Buffer[]): string {
  const [first = '', ...others] = prefixes.map(prefix => prefix.toString('latin1', 0, 256))
  let start = first
  for (const other of others) while (!other.startsWith(start)) start = start.slice(0, -1)
  return start
}

async function exportFrom(source: ExportSource, input: Input, shell: Shell): Promise<number> {
  let file: ExportFile | null = null
  let exitCode: number = exitCodes.done
  try {
    const list = (name: string) => [input.options[name] ?? []].flat().map(String)
    const [prefixes, names] = [list('prefix').map(each => Buffer.from(each)), list('stream')]
    const databases = list('database').map(each => parseDatabase(each, '--database'))
    const isAll = prefixes.length + names.length + databases.length === 0
    const hasPrefix = (key: Uint8Array) => prefixes.some(each => each.equals(key.subarray(0, each.length)))
    const matches = new Matches({ prefixes: list('prefix'), streams: names, databases })
    const choice: DumpChoice = {
      hasKey: (key, database) => {
        matches.onKey(key, database)
        return databases.length === 0
          ? isAll || hasPrefix(key)
          : databases.includes(database) && (prefixes.length === 0 || hasPrefix(key))
      },
      keyStart: commonStartOf(prefixes),
      hasOthers: isAll,
      onDamaged: ({ message }) => {
        shell.stderr.write(`skipped: ${message}\n`)
        exitCode = exitCodes.failed
      },
    }
    const subject = JSON.stringify([source.id, list('prefix'), names, ...databases])
    if (input.options.file !== undefined) file = await ExportFile.open(String(input.options.file), subject)
    const output = file ?? shell.stdout
    const reported = new Set(file?.started.streams)
    for (const name of reported) matches.onStream(name)
    if (file?.started.shard) matches.skipKeys()
    const select = async (all: readonly StreamEntry[]) => {
      for (const { name } of all) matches.onStream(name)
      const streams = all.filter(({ name }) => isAll || names.includes(name))
      const fresh = streams.filter(({ name }) => reported.size < reported.add(name).size)
      await write(output, fresh.map(streamLine), shell.signal)
      return new Map(streams.map(({ id, name }) => [id, name]))
    }
    for (let shard = file?.started.shard ?? 0; shard < source.shardCount; shard++) {
      shell.signal.throwIfAborted()
      await source.withLines(shard, select, choice, lines => write(output, lines, shell.signal))
      await file?.reached({ shard: shard + 1, streams: [...reported] })
    }
    await file?.finish()
    return reportMatches(matches, shell.stderr, exitCode)
  } finally {
    await file?.close()
    await source.close()
  }
}

function streamLine({ name, partitions, partitioner, compact_after_ms, kafka_configs }: StreamEntry): string {
  return JSON.stringify({
    stream: name,
    partitions,
    ...(compact_after_ms === null ? {} : { compact_after_ms }),
    ...partitionerField(partitioner),
    ...kafkaConfigsField(kafka_configs),
  } satisfies StreamLine)
}

interface Sink extends Pick<Output, 'drained'> {
  write(text: string): Promise<void> | void
}

async function write(
  output: Sink,
  lines: Iterable<string> | AsyncIterable<string>,
  signal: AbortSignal,
): Promise<void> {
  let block = ''
  const flush = async () => {
    await output.write(block)
    block = ''
    await output.drained?.()
    await nextTurn()
    signal.throwIfAborted()
  }
  for await (const line of lines) {
    block += `${line}\n`
    if (block.length >= blockChars) await flush()
  }
  if (block !== '') await flush()
}
