/** `backup` copies a running cluster's data into a directory, and `backup verify` checks such a copy. */

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { slotsOfShard, tagOfSlot } from '../../api/slot.ts'
import { compressionField } from '../../api/streams/compression.ts'
import { partitionerField } from '../../api/streams/partitioner.ts'
import { type BackupSource, backUp, isOurs, verifyBackup } from '../../backup/dump/backup.ts'
import { fullSpeed, sharingMachine } from '../../backup/dump/pace.ts'
import { paced, type ReadCopy } from '../../backup/dump/pull.ts'
import {
  bytesOf,
  finishedManifest,
  kafkaConfigsField,
  type Manifest,
  type StreamEntry,
} from '../../backup/format/manifest.ts'
import { isOutOfSpace } from '../../backup/format/new-file.ts'
import { type ArchiveWriter, openArchive, unpack } from '../../backup/format/tar.ts'
import { isError, isTransient, RoundhouseError } from '../../errors.ts'
import { AdminClient, AdminService, ReadCopyRequest } from '../../gen/roundhouse/v1/admin.ts'
import { StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { pause } from '../../lib/clock.ts'
import { bytesText } from '../../lib/units.ts'
import { encodeMessage, strictReader } from '../../net/grpc/proto-io.ts'
import type { StateStore } from '../../shard/ports.ts'
import { fetchStatus } from '../core/calls.ts'
import { connectionOptions, Nodes, outputOption, timeoutOption } from '../core/connection.ts'
import { countText, printJson } from '../core/print.ts'
import { shellError } from '../core/remote-error.ts'
import {
  exitCodes,
  type Input,
  interrupted,
  type Output,
  type Shell,
  type Subcommand,
  UsageError,
} from '../core/shell.ts'
import { BulkConnections } from './bulk-connection.ts'
import { ByteBar } from './byte-bar.ts'
import { recordBackup } from './record-backup.ts'

/** Opens a temporary state store in the given directory. */
export type OpenCopies = (directory: string) => Promise<StateStore>

const stepMs = 300_000
const retryMs = 200
/** A node that takes longer for a chunk may be frozen. */
const chunkMsMax = 7_000

export const backupSubcommand = (openState: OpenCopies): Subcommand => ({
  path: ['backup'],
  whenOutputCloses: ({ positionals }) => (positionals[0] === '-' ? 'fail' : 'continue'),
  summary: 'Back up the keys, streams and consumer groups of a running cluster',
  positionals: [
    {
      name: 'directory',
      kind: 'required',
      describe:
        'A new directory, the directory of an interrupted backup, - for standard output, or the word verify',
    },
    {
      name: 'verified',
      kind: 'optional',
      describe: 'After verify: the directory to check, or - for standard input',
    },
  ],
  options: {
    since: {
      kind: 'text',
      isFile: true,
      describe: 'An earlier backup whose unchanged files are reused and take no extra space',
      elsewhere: ['incremental', 'base', 'parent'],
    },
    format: {
      kind: 'text',
      describe:
        'physical holds the shards as nodes store them; jsonl is much slower, but other tools can read it',
      choices: ['physical', 'jsonl'],
      fallback: 'physical',
    },
    barrier: {
      kind: 'boolean',
      describe: 'Copy all shards as of one moment; holds writes for up to two seconds',
      elsewhere: ['consistent', 'snapshot'],
    },
    'full-speed': {
      kind: 'boolean',
      describe:
        'Do not pause while this machine or the cluster is busy; finishes sooner but slows down clients',
    },
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('step', stepMs),
  },
  examples: [
    ['backup /mnt/backups/monday', 'run it again to resume after an interruption'],
    ['backup /mnt/backups/tuesday --since /mnt/backups/monday', 'each backup is still self-contained'],
    ['backup - | ssh vault "cat > monday.tar"', 'writes a tar archive to the pipe'],
    ['backup verify /mnt/backups/monday', 'checks every byte; needs no cluster'],
  ],
  notes:
    'A backup contains every write acknowledged before it started. Without --barrier, shards are copied at different\n' +
    'moments, unless a transaction across shards writes meanwhile: the backup then starts over with a barrier.\n' +
    'With TLS, it requires an admin certificate. See docs/operations/backup.md.',
  async run(input, shell) {
    const [directory, verified] = input.positionals as [string, string?]
    if (verified !== undefined && directory !== 'verify')
      throw new UsageError([`expected one directory, but also got ${JSON.stringify(verified)}`])
    if (verified !== undefined) return await withBackup(verified, shell, found => verify(found, input, shell))
    const nodes = Nodes.from(input, shell, stepMs)
    const isJson = input.options.output === 'json'
    const progress = new ByteBar(shell.stderr, 'backup', nodes)
    const isPiped = directory === '-'
    if (isPiped && shell.stdout.isTerminal)
      throw new UsageError(['-: standard output is a terminal; redirect it to a file or a pipe'])
    const path = isPiped ? await mkdtemp(join(tmpdir(), 'roundhouse-backup-')) : directory
    try {
      const isFullSpeed = input.options['full-speed'] === true
      const source = await sourceOf(nodes, isFullSpeed)
      const archive = isPiped ? await archiveOn(shell.stdout) : null
      const hasBarrier = input.options.barrier === true
      const manifest = await backUp(source, {
        directory: path,
        openState: input.options.format === 'jsonl' ? openState : null,
        signal: shell.signal,
        hasBarrier,
        // Nodes buffer new writes in memory until a barrier's shards are copied, so such a backup must not pause.
        pace: hasBarrier || isFullSpeed ? fullSpeed : sharingMachine(),
        since: input.options.since === undefined ? null : String(input.options.since),
        ...(archive === null ? {} : { onFile: name => moveInto(archive, path, name) }),
        onProgress: progress.set,
      }).finally(source.close)
      progress.stop()
      await archive?.finish()
      await recordBackup(input, shell, manifest)
      report(isPiped ? shell.stderr : shell.stdout, isJson, manifest, 'backed up')
      return exitCodes.done
    } catch (error) {
      if (shell.signal.aborted) throw interrupted(shell.signal)
      // A cluster that has never responded is not tried again.
      if (nodes.address !== null) await recordBackup(input, shell, error as Error)
      throw shellError(error, shell.signal)
    } finally {
      progress.stop()
      nodes.close()
      if (isPiped) await rm(path, { recursive: true, force: true })
    }
  },
})

function archiveOn(output: Output): Promise<ArchiveWriter> {
  return openArchive(async bytes => {
    output.write(bytes)
    await output.drained?.()
  })
}

async function moveInto(archive: ArchiveWriter, directory: string, name: string): Promise<void> {
  await archive.add(directory, name)
  await rm(join(directory, name))
}

/** For `-`, unpacks standard input into a temporary directory for the duration of `use`. */
export async function withBackup<Result>(
  directory: string,
  { stdin }: Shell,
  use: (directory: string) => Promise<Result>,
): Promise<Result> {
  if (directory !== '-') return await use(directory)
  if (stdin.isTerminal || stdin.stream === null)
    throw new UsageError(['-: a backup is expected on standard input'])
  const path = await mkdtemp(join(tmpdir(), 'roundhouse-backup-'))
  try {
    await unpack(stdin.stream as unknown as AsyncIterable<Uint8Array>, path, isOurs).catch((error: Error) => {
      if (!isOutOfSpace(error)) throw error
      const why = `there is no space to unpack the archive (${error.message}); set TMPDIR to a larger disk`
      throw new RoundhouseError('BACKUP', { directory: tmpdir(), why })
    })
    return await use(path)
  } catch (error) {
    throw named(error, path, '-')
  } finally {
    await rm(path, { recursive: true, force: true })
  }
}

/** Replaces the temporary directory in an error with the name that the user gave. */
function named(error: unknown, directory: string, name: string): unknown {
  if (!isError(error)) return error
  const facts = Object.entries(error.facts).map(([key, fact]) => [
    key,
    typeof fact === 'string' ? fact.replaceAll(directory, name) : fact,
  ])
  return new RoundhouseError(error.code, Object.fromEntries(facts))
}

/** Lists damaged files and exits with status 1 if there are any. */
async function verify(directory: string, input: Input, shell: Shell): Promise<number> {
  const manifest = await finishedManifest(directory)
  const progress = new ByteBar(shell.stderr, 'verify')
  const total = manifest.shards.length
  try {
    const damaged = await verifyBackup(
      directory,
      manifest,
      shell.signal,
      progress.toward(bytesOf(manifest.shards)),
    )
    progress.stop()
    if (damaged.size === 0) {
      report(shell.stdout, input.options.output === 'json', manifest, 'verified')
      return exitCodes.done
    }
    const problems = [...damaged.values()].map(text => text.replaceAll(directory, input.positionals[1]!))
    if (input.options.output === 'json') printJson(shell.stdout, { damaged: problems })
    else shell.stdout.write(`${problems.join('\n')}\n${damaged.size} of ${total} files are damaged\n`)
    return exitCodes.failed
  } finally {
    progress.stop()
  }
}

function report(output: Output, isJson: boolean, manifest: Manifest, description: string): void {
  const { shards, streams, started, finished, cluster_id, held_ms } = manifest
  const sum = (name: 'keys' | 'places' | 'records' | 'groups') =>
    shards.reduce((all, each) => all + each[name], 0)
  const counts = { keys: sum('keys'), places: sum('places'), records: sum('records'), groups: sum('groups') }
  if (isJson) {
    const facts = { cluster_id, started, finished, shards: shards.length, streams: streams.length }
    printJson(output, { ...facts, ...counts, geo_objects: counts.places, bytes: bytesOf(shards), held_ms })
    return
  }
  const contents = [
    countText(counts.keys, 'key'),
    ...(counts.places === 0 ? [] : [countText(counts.places, 'geo object')]),
    `${countText(counts.records, 'record')} of ${countText(streams.length, 'stream')}`,
    countText(counts.groups, 'group'),
  ]
  const size = `${countText(shards.length, 'shard')}, ${bytesText(bytesOf(shards))}`
  const held = held_ms === null ? '' : `; writes were held for ${held_ms} ms`
  output.write(`${description}: ${contents.join(', ')}; ${size}, started ${started}${held}\n`)
}

/** The caller must close the source. */
export async function sourceOf(nodes: Nodes, isFullSpeed = false): Promise<BackupSource & { close(): void }> {
  const { clusterId, shards } = await fetchStatus(nodes)
  const connections = new BulkConnections(nodes.security)
  const close = () => {
    nodes.signal.removeEventListener('abort', close)
    connections.close()
  }
  nodes.signal.addEventListener('abort', close)
  const read = readerOf(nodes, connections)
  return {
    close,
    clusterId,
    shardCount: shards.length,
    streams: () => streamsOf(nodes),
    takeBarrier: async () => {
      const { shards: barriers, heldMs } = await nodes.call(
        'read',
        AdminClient,
        admin => admin.cut,
        {},
        nodes.timeoutMs,
      )
      return {
        heldMs,
        shards: barriers.map(({ nodeId: node, index }) => ({ node, index: Number(index) })),
      }
    },
    copy: (shard, barrier) =>
      withRetries(nodes, async () => {
        const at = barrier === null ? {} : { cut: { nodeId: barrier.node, index: BigInt(barrier.index) } }
        const found = await nodes.call(
          'read',
          AdminClient,
          admin => admin.copyShard,
          { shardId: shard, ...at },
          // A concurrent second attempt would only slow the node down.
          nodes.timeoutMs,
        )
        return {
          node: found.nodeId,
          id: found.copyId,
          index: Number(found.index),
          term: Number(found.term),
          parts: found.parts.map(({ name, bytes, crc32 }) => ({ name, bytes: Number(bytes), crc: crc32 })),
        }
      }),
    read: isFullSpeed ? read : paced(read),
    featureLevel: async () => (await fetchStatus(nodes)).featureLevel,
    revisionOf: async shard => {
      // Any key of the shard works, because the response carries the shard's revision.
      const key = `{${tagOfSlot(slotsOfShard(shard, shards.length).from)}}`
      return Number((await nodes.run('GET', [key])).revision)
    },
    drop: async ({ node: nodeId, id: copyId }) => {
      await nodes.call('read', AdminClient, admin => admin.dropCopy, { nodeId, copyId })
    },
  }
}

/** The protobuf tag of `ReadCopyResponse.bytes`. */
const chunkTag = (1 << 3) | 2

/** Reads over a bulk connection. After any failure, the ordinary call finds another node or reports the reason. */
function readerOf(nodes: Nodes, connections: BulkConnections): ReadCopy {
  return async ({ node: nodeId, id: copyId }, part, position, length) => {
    const request = { nodeId, copyId, part, position: BigInt(position), length }
    if (nodes.address !== null && !nodes.signal.aborted) {
      const parts = [encodeMessage(ReadCopyRequest, request)]
      const attempt = await connections.to(nodes.address).call(AdminService.readCopy.path, parts, chunkMsMax)
      // The generated decoder would copy the chunk.
      const reader = attempt.ok && attempt.response.length > length ? strictReader(attempt.response) : null
      if (reader?.uint32() === chunkTag) return reader.bytes()
    }
    const call = () => nodes.call('read', AdminClient, admin => admin.readCopy, request)
    return (await withRetries(nodes, call)).bytes
  }
}

export async function streamsOf(nodes: Nodes): Promise<StreamEntry[]> {
  const { streams } = await nodes.call('read', StreamsClient, each => each.list, {})
  return streams.map(
    ({
      name,
      id,
      partitions,
      retentionMs,
      retentionBytes,
      compactAfterMs,
      partitioner,
      compression,
      kafkaConfigs,
      slots,
    }) => ({
      name,
      id: Number(id),
      partitions,
      retention_ms: retentionMs === undefined ? null : Number(retentionMs),
      retention_bytes: retentionBytes === undefined ? null : Number(retentionBytes),
      compact_after_ms: compactAfterMs === undefined ? null : Number(compactAfterMs),
      ...partitionerField(partitioner),
      ...compressionField(compression),
      ...kafkaConfigsField(kafkaConfigs),
      ...(slots.length === 0 ? {} : { slots }),
    }),
  )
}

/** Retries during elections and leadership transfers. */
async function withRetries<Response>(nodes: Nodes, work: () => Promise<Response>): Promise<Response> {
  const untilMs = Date.now() + nodes.timeoutMs
  for (;;) {
    try {
      return await work()
    } catch (error) {
      if (!isTransient(error) || Date.now() > untilMs || nodes.signal.aborted) throw error
      await pause(retryMs, nodes.signal)
    }
  }
}
