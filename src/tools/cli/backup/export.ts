/** `export`: writes keys and records as JSON lines, for other tools and for `import`. */

import { rm } from 'node:fs/promises'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { backUp } from '../../../backup/dump/backup.ts'
import type { DumpChoice } from '../../../backup/dump/dump.ts'
import { fullSpeed } from '../../../backup/dump/pace.ts'
import type { StreamLine } from '../../../backup/format/lines.ts'
import {
  isPhysical,
  kafkaConfigsField,
  type Manifest,
  readManifest,
  requireKnownLevel,
  type StreamEntry,
} from '../../../backup/format/manifest.ts'
import { directoryStorage } from '../../../backup/objects/storage.ts'
import { BackupReader } from '../../../backup/restore/backup-reader.ts'
import { fencesIn, slotsToKeep } from '../../../backup/restore/fences.ts'
import type { StreamsSource } from '../../../backup/restore/streams/ports.ts'
import { createTemporaryDirectory } from '../../../backup/temporary-directory.ts'
import { partitionerField } from '../../../base/api/streams/partitioner.ts'
import { hasCode } from '../../../base/errors.ts'
import { fetchStatus } from '../core/calls.ts'
import { connectionOptions, type Nodes, parseDatabase, withNodes } from '../core/connection.ts'
import { exitCodes, type Input, type Output, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { sourceOf } from './backup-source.ts'
import { ExportFile } from './export-file.ts'
import { Matches, reportMatches } from './matches.ts'
import { atOf, atOptions, withSource } from './source.ts'
import { keyFileOption } from './storage.ts'

const blockChars = 256 * 1024

export const exportSubcommand: Subcommand = {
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
      describe: 'Read all shards as of one moment, even if no transaction requires it',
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
    'An export is as consistent as a backup, and needs space for one: beside --file, or else in TMPDIR. With TLS, it requires\n' +
    'an admin certificate. docs/reference/backup-format.md describes the lines.',
  async run(input, shell) {
    const { from } = input.options
    const at = atOf(input)
    if (from === undefined && at !== null)
      throw new UsageError(['--at requires --from with the directory of continuous backups'])
    if (from === undefined && input.options['backup-key-file'] !== undefined)
      throw new UsageError(['--backup-key-file requires --from; an export is never encrypted'])
    if (from === undefined) return await withNodes(input, shell, nodes => exportCluster(nodes, input, shell))
    return await withSource(String(from), at, input, shell, source => exportFrom(source, input, shell))
  },
}

/**
 * Takes a backup and exports it, so that the export splits no transaction. The backup comes first, because printed lines cannot be taken
 * back, and because the nodes could not keep a barrier for as long as the output may block. With --file, the backup is stored beside the
 * file and survives an interruption, so that a resumed export continues with the same state.
 */
async function exportCluster(nodes: Nodes, input: Input, shell: Shell): Promise<number> {
  const { featureLevel, clusterId } = await fetchStatus(nodes)
  // This process decodes the shards' rows, and would report a later release's keys as damaged.
  requireKnownLevel(nodes.address!, featureLevel)
  const hasBarrier = input.options.barrier === true
  const file = input.options.file === undefined ? null : String(input.options.file)
  const storage = directoryStorage(
    file === null ? await createTemporaryDirectory('export') : await ExportFile.backupDirectory(file),
  )
  let manifest = file === null ? null : await readManifest(storage)
  const isResumed =
    manifest?.cluster_id === clusterId &&
    !hasBarrier &&
    (await ExportFile.progressOf(file!, subjectOf(manifest, input))) !== null
  let mayResume = false
  try {
    if (isResumed) shell.stderr.write(`resuming the export of the data as of ${manifest!.started}\n`)
    else {
      await storage.remove(await storage.names())
      const source = await sourceOf(nodes)
      const run = { storage, signal: shell.signal, hasBarrier, pace: fullSpeed, onProgress: () => {} }
      manifest = await backUp(source, { ...run, openState: null, since: null }).finally(source.close)
    }
    return await exportFrom({ storage, manifest: manifest! }, input, shell).catch((error: unknown) => {
      mayResume = file !== null && !hasCode(error, 'CORRUPT')
      throw error
    })
  } finally {
    if (!mayResume) await rm(storage.path, { recursive: true, force: true })
  }
}

const listOf = ({ options }: Input, name: string) => [options[name] ?? []].flat().map(String)

/** Identifies the data and the selection, so that an export resumes only with the same. */
const subjectOf = ({ cluster_id, started }: Manifest, input: Input) =>
  JSON.stringify([cluster_id, started, ...['prefix', 'stream', 'database'].map(name => listOf(input, name))])

/** Returns the common start of the prefixes, in Latin-1. It is truncated to a length that any store can seek to. */
function commonStartOf(prefixes: readonly Buffer[]): string {
  const [first = '', ...others] = prefixes.map(prefix => prefix.toString('latin1', 0, 256))
  let start = first
  for (const other of others) while (!other.startsWith(start)) start = start.slice(0, -1)
  return start
}

async function exportFrom({ storage, manifest }: StreamsSource, input: Input, shell: Shell): Promise<number> {
  if (!isPhysical(manifest.format))
    throw storage.rejection(
      'it is already in JSON lines; read its files with zcat, or restore it if it is encrypted',
    )
  const reader = new BackupReader(storage, shell.signal)
  let file: ExportFile | null = null
  let exitCode: number = exitCodes.done
  try {
    const list = (name: string) => listOf(input, name)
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
    if (input.options.file !== undefined)
      file = await ExportFile.open(String(input.options.file), subjectOf(manifest, input))
    const output = file ?? shell.stdout
    const first = file?.started.shard ?? 0
    for (const { name } of manifest.streams) matches.onStream(name)
    const streams = manifest.streams.filter(({ name }) => isAll || names.includes(name))
    if (first > 0) matches.skipKeys()
    else {
      const fences = isAll ? await fencesIn({ storage, manifest }, shell.signal) : []
      const lines = streams.map(each => streamLine(each, slotsToKeep(each, fences, manifest.shard_count)))
      await write(output, lines, shell.signal)
    }
    const namesById = new Map(streams.map(({ id, name }) => [id, name]))
    for (const shard of manifest.shards.slice(first)) {
      shell.signal.throwIfAborted()
      await reader.withLines(shard, namesById, choice, lines => write(output, lines, shell.signal))
      await file?.reached(shard.shard + 1)
    }
    await file?.finish()
    return reportMatches(matches, shell.stderr, exitCode)
  } finally {
    await file?.close()
    await reader.close()
  }
}

function streamLine(
  { name, partitions, partitioner, compact_after_ms, kafka_configs }: StreamEntry,
  slots: readonly number[] | undefined,
): string {
  return JSON.stringify({
    stream: name,
    partitions,
    ...(compact_after_ms === null ? {} : { compact_after_ms }),
    ...partitionerField(partitioner),
    ...kafkaConfigsField(kafka_configs),
    slots,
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
