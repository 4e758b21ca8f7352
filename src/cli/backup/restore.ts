/** `restore`: writes a backup into a cluster of any size. */

import { headerInputs } from '../../api/json/record.ts'
import { compressionField } from '../../api/streams/compression.ts'
import { partitionerField } from '../../api/streams/partitioner.ts'
import { verifyBackup } from '../../backup/dump/backup.ts'
import { bytesOf, finishedManifest, type Manifest, sizeOf } from '../../backup/format/manifest.ts'
import type { Staging } from '../../backup/restore/key-writer.ts'
import {
  type RestoreOptions,
  type RestoreTarget,
  regainsRetention,
  restore,
} from '../../backup/restore/restore.ts'
import type { TimedRecord, WrittenCounts } from '../../backup/restore/write-back.ts'
import type { Client } from '../../client/client.ts'
import type { AtomicCommand } from '../../client/commands/atomic.ts'
import { CallError } from '../../client/core/call-error.ts'
import { RemoteError, RoundhouseError } from '../../errors.ts'
import { Record } from '../../gen/log/v1/log.ts'
import { AdminClient } from '../../gen/roundhouse/v1/admin.ts'
import { CreateStreamRequest, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { formatDuration } from '../../lib/units.ts'
import {
  connectionOptions,
  Nodes,
  outputOption,
  parseDatabase,
  timeoutOption,
  withNodes,
} from '../core/connection.ts'
import { countText, printJson } from '../core/print.ts'
import { shellError } from '../core/remote-error.ts'
import { exitCodes, type Input, interrupted, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { streamsOf, withBackup } from './backup.ts'
import { ByteBar } from './byte-bar.ts'
import { installTargetOf } from './install-target.ts'

const stepMs = 60_000

export const restoreSubcommand: Subcommand = {
  path: ['restore'],
  summary: 'Restore a backup into a new cluster, or selected keys and streams into any cluster',
  isWrite: true,
  positionals: [
    { name: 'directory', kind: 'required', describe: 'The backup directory, or - for standard input' },
  ],
  options: {
    prefix: { kind: 'list', describe: 'Only keys with this prefix' },
    database: { kind: 'text', describe: 'Only keys in this database', elsewhere: ['db'] },
    stream: { kind: 'list', describe: 'Only this stream', elsewhere: ['streams', 'topic'] },
    as: { kind: 'text', describe: 'New prefix or stream name for the restored data' },
    overwrite: {
      kind: 'boolean',
      describe: 'Replace existing keys and streams that are also in the backup',
      elsewhere: ['force', 'replace'],
    },
    'skip-damaged': {
      kind: 'boolean',
      describe: 'Skip damaged files and restore the rest',
      elsewhere: ['ignore-errors'],
    },
    'give-up': {
      kind: 'boolean',
      describe: 'Abandon an unfinished restore, and serve the partial data to clients',
      elsewhere: ['cancel', 'abort'],
    },
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('step', stepMs),
  },
  examples: [
    ['restore /mnt/backups/monday', 'run it again to resume after an interruption'],
    ['restore /mnt/backups/monday --prefix user: --as old:user:', 'restores next to the current keys'],
  ],
  notes:
    'The cluster can have any number of nodes and shards. During a full restore, clients receive the error RESTORING. The\n' +
    'cluster keeps serving while selected keys or streams are restored. See docs/operations/backup.md.',
  async run(input, shell) {
    const list = (name: string) => [input.options[name] ?? []].flat().map(String)
    const [prefixes, streams] = [list('prefix'), list('stream')]
    const as = input.options.as === undefined ? null : String(input.options.as)
    const database =
      input.options.database === undefined
        ? undefined
        : parseDatabase(String(input.options.database), '--database')
    if (as !== null && Math.max(prefixes.length, database === undefined ? 0 : 1) + streams.length !== 1)
      throw new UsageError(['--as requires exactly one --prefix or --stream'])
    if (input.options['give-up'] === true)
      return await withNodes(input, shell, async nodes => {
        await nodes.call('write', AdminClient, admin => admin.restore, { ...request, note: '' })
        shell.stdout.write('no restore is in progress now\n')
      })
    return await withBackup(input.positionals[0]!, shell, directory =>
      restoreFrom(directory, { database, prefixes, streams, as }, input, shell),
    )
  },
}

async function restoreFrom(
  directory: string,
  { database, prefixes, streams, as }: Pick<RestoreOptions, 'database' | 'prefixes' | 'streams' | 'as'>,
  input: Input,
  shell: Shell,
): Promise<number> {
  const manifest = await finishedManifest(directory)
  const nodes = Nodes.from(input, shell, stepMs)
  const checking = new ByteBar(shell.stderr, 'verify')
  const progress = new ByteBar(shell.stderr, 'restore', nodes)
  try {
    const client = await nodes.connected()
    // Files are verified before anything is written, so that a partial restore cannot pass for a complete one.
    const damaged = await verifyBackup(
      directory,
      manifest,
      shell.signal,
      checking.toward(bytesOf(manifest.shards)),
    )
    checking.stop()
    if (damaged.size > 0) {
      const reason = [...damaged.values()].join('; ')
      if (input.options['skip-damaged'] !== true)
        throw new RoundhouseError('BACKUP', {
          directory,
          why: `${reason}; --skip-damaged restores the other ${manifest.shards.length - damaged.size} files`,
        })
      shell.stderr.write(`skipped: ${reason}\n`)
    }
    const whole = { ...manifest, shards: manifest.shards.filter(({ shard }) => !damaged.has(shard)) }
    const isChosen = prefixes.length + streams.length > 0 || database !== undefined
    const target = targetOf(nodes, client, isChosen)
    const counts = await restore(directory, whole, target, {
      database,
      prefixes,
      streams,
      as,
      overwrite: input.options.overwrite === true,
      signal: shell.signal,
      onProgress: progress.toward(whole.shards.reduce((sum, shard) => sum + sizeOf(shard), 0)),
    })
    progress.stop()
    if (input.options.output === 'json') printJson(shell.stdout, { ...counts, geo_objects: counts.places })
    else report(shell, manifest, counts, isChosen ? streams : null, as)
    return exitCodes.done
  } catch (error) {
    throw shell.signal.aborted ? interrupted(shell.signal) : shellError(error, shell.signal)
  } finally {
    checking.stop()
    progress.stop()
    nodes.close()
  }
}

/** `chosen` lists the restored streams, or is null if all were restored. */
function report(
  { stdout }: Shell,
  manifest: Manifest,
  { keys, places: geoObjects, records, expired, kept: retained }: WrittenCounts,
  chosen: readonly string[] | null,
  as: string | null,
): void {
  const expiredText = expired === 0 ? '' : `; ${expired} had expired`
  const retainedText = retained === 0 ? '' : `; kept ${retained} that already existed`
  stdout.write(
    `restored: ${countText(keys, 'key')}, ${geoObjects === 0 ? '' : `${countText(geoObjects, 'geo object')}, `}${countText(records, 'record')}${retainedText}${expiredText}\n`,
  )
  const limited = manifest.streams.filter(
    stream =>
      (stream.retention_ms !== null || stream.retention_bytes !== null) &&
      (chosen === null ? !regainsRetention(stream, manifest) : chosen.includes(stream.name)),
  )
  if (limited.length === 0) return
  stdout.write('These streams keep all records until you restore their retention settings:\n')
  for (const { name, retention_ms, retention_bytes } of limited) {
    const age = retention_ms === null ? '' : ` --retention ${formatDuration(retention_ms)}`
    const size = retention_bytes === null ? '' : ` --retention-bytes ${retention_bytes}`
    stdout.write(`  npx roundhouse stream change ${as ?? name}${age}${size}\n`)
  }
}

/** The progress of a restore. */
const request = { holdsClients: false, replacedStreams: [], restoreId: '' }

/** The letters in the reply of KEY.LOAD. */
const outcomes = { w: 'keys', k: 'kept', e: 'expired' } as const

/** With `isStaged`, clients never see a part of a large key. */
export function targetOf(nodes: Nodes, client: Client<Buffer>, isStaged = false): RestoreTarget {
  const clientOf = async (database: number) =>
    database === 0 ? client : (await nodes.inDatabase(database)).connected()
  const rangeOf = async (stream: string, partition: number) => {
    const { parts } = await client.streams.describe(stream)
    const { start, end, error } = parts[partition]!
    if (start === null || end === null) throw new RoundhouseError('NOT_READY', { why: error ?? stream })
    return { start, end }
  }
  return {
    ...(isStaged ? { staging: stagingOf(client) } : {}),
    inDatabase: async database => targetOf(nodes, await clientOf(database), isStaged),
    images: installTargetOf(nodes),
    run: (command, args) => client.run(command, ...args),
    load: async keys => {
      const letters = (await client.run('KEY.LOAD', ...keys.flat())) as Buffer
      return Array.from(letters.toString('latin1'), letter => outcomes[letter as keyof typeof outcomes])
    },
    streams: async () => new Map((await streamsOf(nodes)).map(({ name, id }) => [name, id])),
    createStream: async ({
      name,
      partitions,
      partitioner,
      compression,
      kafkaConfigs = {},
      compactAfterMs,
      leastId,
      slots,
    }) => {
      // No stream has this name, unless the response to an earlier attempt was lost.
      const request = CreateStreamRequest.fromPartial({
        name,
        partitions,
        leastId: BigInt(leastId),
        ifMissing: true,
        kafkaConfigs,
        ...(slots === undefined ? {} : { placement: { slots: [...slots] } }),
        ...(compactAfterMs === null ? {} : { compactAfterMs: BigInt(compactAfterMs) }),
        ...partitionerField(partitioner),
        ...compressionField(compression),
      })
      const { stream } = await nodes.call('write', StreamsClient, streams => streams.create, request)
      return Number(stream!.id)
    },
    restoreRetention: async ({ name, retention_ms: retentionMs, retention_bytes: retentionBytes }) => {
      await client.streams.change(name, { retentionMs, retentionBytes })
    },
    deleteStream: name => client.streams.delete(name),
    keyCount: async () => {
      const others = await client.run('DATABASE.SIZES').catch((error: unknown) => {
        // A cluster with a node of an earlier release has only database 0.
        if (error instanceof CallError && error.code === 'UNKNOWN_COMMAND') return []
        throw error
      })
      const counts = (others as [Buffer, Buffer][]).map(([, keys]) => Number(String(keys)))
      return counts.reduce((sum, keys) => sum + keys, Number(await client.run('DBSIZE')))
    },
    hasGeoObjects: async () => ((await client.run('GEO.LIST')) as unknown[]).length > 0,
    hasKeysWith: async (prefix, database) => {
      for await (const _ of (await clientOf(database)).scan({
        match: `${prefix.replace(/[*?[\]\\]/g, '\\$&')}*`,
      }))
        return true
      return false
    },
    readNote: async () => (await nodes.call('read', AdminClient, admin => admin.restore, request)).note,
    writeNote: async (note, holdsClients, replacedStreams = []) => {
      const request = { note, holdsClients, replacedStreams: [...replacedStreams], restoreId: '' }
      await nodes.call('write', AdminClient, admin => admin.restore, request)
    },
    rangeOf,
    copy: async (name, partition, offset, records, sparseOffsets) => {
      const offsets = (sparseOffsets ?? []).map(BigInt)
      const request = { name, partition, offset: BigInt(offset), records: records.map(recordOf), offsets }
      try {
        await nodes.call('write', StreamsClient, streams => streams.copy, request)
      } catch (error) {
        // If the first attempt was applied and its response was lost, the retry finds the records already there.
        const isOutOfRange = error instanceof RemoteError && error.code === 'OFFSET_OUT_OF_RANGE'
        const lastOffset = sparseOffsets?.at(-1) ?? offset + records.length - 1
        if (!isOutOfRange || (await rangeOf(name, partition)).end !== lastOffset + 1) throw error
      }
    },
    produce: (stream, partition, record) => {
      const pairs = headerInputs(record)
      return client.produce(stream, { ...record, headers: pairs }, partition === null ? {} : { partition })
    },
    truncate: async (stream, partition, before) => {
      await client.streams.truncate(stream, { partition, before })
    },
  }
}

/** Staging is for keys that clients may read while they are being written. */
function stagingOf(client: Client<Buffer>): Staging {
  return {
    has: async key => Number(await client.run('EXISTS', key)) === 1,
    publish: async (staged, key, expiresAtMs, existing) => {
      const expiry = expiresAtMs === null ? ['PERSIST', staged] : ['PEXPIREAT', staged, expiresAtMs]
      const command = existing === 'new' ? 'RENAMENX' : 'RENAME'
      const operations = [expiry, [command, staged, key], ['DEL', staged]] as const
      try {
        const { replies } = await client.atomic(operations as readonly AtomicCommand[])
        return existing === 'new' && Number(replies[1]) === 0 ? 'kept' : 'keys'
      } catch (error) {
        if (!(error instanceof CallError) || error.code !== 'NO_SUCH_KEY') throw error
        // The key expired before it could be renamed, and nothing was changed.
        await client.run('UNLINK', staged, ...(existing === 'new' ? [] : [key]))
        return 'expired'
      }
    },
    remove: async staged => void (await client.run('UNLINK', staged)),
  }
}

function recordOf({ timestampMs, producerTimestampMs, key, ...record }: TimedRecord): Record {
  const timed = {
    ...record,
    timestampMs: BigInt(timestampMs),
    ...(producerTimestampMs === undefined ? {} : { producerTimestampMs: BigInt(producerTimestampMs) }),
  }
  return Record.fromPartial(key === undefined ? timed : { ...timed, key })
}
