/** `restore`: what `backup` wrote, into a cluster of any size. */
import { verifyBackup } from '../../backup/dump/backup.ts'
import { finishedManifest, type Manifest } from '../../backup/format/manifest.ts'
import type { Staging } from '../../backup/restore/key-writer.ts'
import { type RestoreOptions, type RestoreTarget, restore } from '../../backup/restore/restore.ts'
import type { TimedRecord, WrittenCounts } from '../../backup/restore/write-back.ts'
import type { Client } from '../../client/client.ts'
import type { AtomicCommand } from '../../client/commands/atomic.ts'
import { CallError } from '../../client/core/call-error.ts'
import { RemoteError, RoundhouseError } from '../../errors.ts'
import { Record } from '../../gen/log/v1/log.ts'
import { AdminClient } from '../../gen/roundhouse/v1/admin.ts'
import { CreateStreamRequest, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { formatDuration } from '../../lib/units.ts'
import { connectionOptions, Nodes, outputOption, timeoutOption, withNodes } from '../core/connection.ts'
import { countText, printJson } from '../core/print.ts'
import { Progress } from '../core/progress.ts'
import { shellError } from '../core/remote-error.ts'
import { exitCodes, type Input, interrupted, type Shell, UsageError, type Verb } from '../core/shell.ts'
import { streamsOf, withBackup } from './backup.ts'

const stepMs = 60_000

export const restoreVerb: Verb = {
  path: ['restore'],
  summary: 'Write a backup into a new cluster, or chosen keys and streams of it into any',
  isWrite: true,
  positionals: [
    { name: 'directory', kind: 'required', describe: 'What `backup` wrote; -: it comes on standard input' },
  ],
  options: {
    prefix: { kind: 'list', describe: 'Only keys that begin so' },
    stream: { kind: 'list', describe: 'Only this stream', elsewhere: ['streams', 'topic'] },
    as: { kind: 'text', describe: 'What stands here in the place of the prefix, or the stream’s name' },
    overwrite: {
      kind: 'boolean',
      describe: 'Replace keys and streams that are there; others stay',
      elsewhere: ['force', 'replace'],
    },
    'skip-damaged': {
      kind: 'boolean',
      describe: 'Leave out files that are damaged, and restore the others',
      elsewhere: ['ignore-errors'],
    },
    'give-up': {
      kind: 'boolean',
      describe: 'End a restore that will not be finished: clients are served what there is',
      elsewhere: ['cancel', 'abort'],
    },
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('step', stepMs),
  },
  examples: [
    ['restore /mnt/backups/monday', 'the same line goes on where it broke off'],
    ['restore /mnt/backups/monday --prefix user: --as old:user:', 'beside what is there'],
  ],
  notes:
    'The cluster may have another number of nodes and shards. Until the command has ended with 0 clients should stay away. See\n' +
    'docs/operations/backup.md.',
  async run(input, shell) {
    const list = (name: string) => [input.options[name] ?? []].flat().map(String)
    const [prefixes, streams] = [list('prefix'), list('stream')]
    const as = input.options.as === undefined ? null : String(input.options.as)
    if (as !== null && prefixes.length + streams.length !== 1)
      throw new UsageError(['--as: it stands for one --prefix or one --stream'])
    if (input.options['give-up'] === true)
      return await withNodes(input, shell, async nodes => {
        await nodes.ask('write', AdminClient, admin => admin.restore, { ...question, note: '' })
        shell.stdout.write('no restore is under way any more\n')
      })
    return await withBackup(input.positionals[0]!, shell, directory =>
      restoreFrom(directory, { prefixes, streams, as }, input, shell),
    )
  },
}

async function restoreFrom(
  directory: string,
  { prefixes, streams, as }: Pick<RestoreOptions, 'prefixes' | 'streams' | 'as'>,
  input: Input,
  shell: Shell,
): Promise<number> {
  const manifest = await finishedManifest(directory)
  const nodes = Nodes.from(input, shell, stepMs)
  const progress = new Progress(shell.stderr, 'restore', 'files')
  const show = (done: number, detail: string) => {
    if (shell.stderr.isTerminal) progress.show({ done, total: manifest.shards.length, detail })
  }
  try {
    const client = await nodes.connected()
    // Before anything is written: a partly restored backup must not pass for a complete one.
    const damaged = await verifyBackup(directory, manifest, shell.signal, done => show(done, 'checked'))
    if (damaged.size > 0) {
      const why = [...damaged.values()].join('; ')
      if (input.options['skip-damaged'] !== true)
        throw new RoundhouseError('BACKUP', {
          directory,
          why: `${why}; --skip-damaged restores the other ${manifest.shards.length - damaged.size} files`,
        })
      shell.stderr.write(`left out: ${why}\n`)
    }
    const whole = { ...manifest, shards: manifest.shards.filter(({ shard }) => !damaged.has(shard)) }
    const isChosen = prefixes.length + streams.length > 0
    const target = { ...targetOf(nodes, client), ...(isChosen ? { staging: stagingOf(client) } : {}) }
    const counts = await restore(directory, whole, target, {
      ...{ prefixes, streams, as, overwrite: input.options.overwrite === true },
      ...{ signal: shell.signal, onProgress: done => show(done, '') },
    })
    progress.stop()
    if (input.options.output === 'json') printJson(shell.stdout, counts)
    else report(shell, manifest, counts, isChosen ? streams : null, as)
    return exitCodes.done
  } catch (error) {
    throw shell.signal.aborted ? interrupted(shell.signal) : shellError(error, shell.signal)
  } finally {
    progress.stop()
    nodes.close()
  }
}

/** `chosen`: the streams that were restored; null: all. */
function report(
  { stdout }: Shell,
  manifest: Manifest,
  { keys, places, records, expired, kept }: WrittenCounts,
  chosen: readonly string[] | null,
  as: string | null,
): void {
  const over = expired === 0 ? '' : `; ${expired} had expired`
  const stayed = kept === 0 ? '' : `; ${kept} were there and stay`
  stdout.write(
    `restored: ${countText(keys, 'key')}, ${places === 0 ? '' : `${countText(places, 'place')}, `}${countText(records, 'record')}${stayed}${over}\n`,
  )
  const limited = manifest.streams.filter(
    ({ name, retention_ms, retention_bytes }) =>
      (retention_ms !== null || retention_bytes !== null) && (chosen === null || chosen.includes(name)),
  )
  if (limited.length === 0) return
  stdout.write('These streams keep everything until you give them their retention back:\n')
  for (const { name, retention_ms, retention_bytes } of limited) {
    const age = retention_ms === null ? '' : ` --retention ${formatDuration(retention_ms)}`
    const size = retention_bytes === null ? '' : ` --retention-bytes ${retention_bytes}`
    stdout.write(`  npx roundhouse stream change ${as ?? name}${age}${size}\n`)
  }
}

/** How far a restore is. */
const question = { holdsClients: false, replacedStreams: [] }

/** As KEY.LOAD answers them. */
const outcomes = { w: 'keys', k: 'kept', e: 'expired' } as const

export function targetOf(nodes: Nodes, client: Client<Buffer>): RestoreTarget {
  const rangeOf = async (stream: string, partition: number) => {
    const { parts } = await client.streams.describe(stream)
    const { start, end, error } = parts[partition]!
    if (start === null || end === null) throw new RoundhouseError('NOT_READY', { why: error ?? stream })
    return { start, end }
  }
  return {
    run: (command, args) => client.run(command, ...args),
    load: async keys => {
      const letters = (await client.run('KEY.LOAD', ...keys.flat())) as Buffer
      return Array.from(letters.toString('latin1'), letter => outcomes[letter as keyof typeof outcomes])
    },
    streams: async () => new Map((await streamsOf(nodes)).map(({ name, id }) => [name, id])),
    createStream: async ({ name, partitions, compactAfterMs, leastId }) => {
      // There is none of that name, unless the answer to a first try was lost.
      const request = CreateStreamRequest.fromPartial({
        ...{ name, partitions, leastId: BigInt(leastId), ifMissing: true },
        ...(compactAfterMs === null ? {} : { compactAfterMs: BigInt(compactAfterMs) }),
      })
      const { stream } = await nodes.ask('write', StreamsClient, streams => streams.create, request)
      return Number(stream!.id)
    },
    deleteStream: name => client.streams.delete(name),
    keyCount: async () => Number(await client.run('DBSIZE')),
    hasPlaces: async () => ((await client.run('GEO.LIST')) as unknown[]).length > 0,
    hasKeysWith: async prefix => {
      for await (const _ of client.scan({ match: `${prefix.replace(/[*?[\]\\]/g, '\\$&')}*` })) return true
      return false
    },
    readNote: async () => (await nodes.ask('read', AdminClient, admin => admin.restore, question)).note,
    writeNote: async (note, holdsClients, replacedStreams = []) => {
      const request = { note, holdsClients, replacedStreams: [...replacedStreams] }
      await nodes.ask('write', AdminClient, admin => admin.restore, request)
    },
    rangeOf,
    copy: async (name, partition, offset, records, places) => {
      const offsets = (places ?? []).map(BigInt)
      const request = { name, partition, offset: BigInt(offset), records: records.map(recordOf), offsets }
      try {
        await nodes.ask('write', StreamsClient, streams => streams.copy, request)
      } catch (error) {
        // Perhaps it was applied and its answer was lost: the second try found its records there.
        const isThere = error instanceof RemoteError && error.code === 'OFFSET_OUT_OF_RANGE'
        if (
          !isThere ||
          (await rangeOf(name, partition)).end !== (places?.at(-1) ?? offset + records.length - 1) + 1
        )
          throw error
      }
    },
    produce: (stream, partition, { headers, ...record }) => {
      const pairs = headers.map(({ name, value }) => [name, value] as const)
      return client.produce(stream, { ...record, headers: pairs }, partition === null ? {} : { partition })
    },
    truncate: async (stream, partition, before) => {
      await client.streams.truncate(stream, { partition, before })
    },
  }
}

/** For keys that clients may read while they are written. */
export function stagingOf(client: Client<Buffer>): Staging {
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
        // Its time was over before it could be renamed, and nothing was changed.
        await client.run('UNLINK', staged, ...(existing === 'new' ? [] : [key]))
        return 'expired'
      }
    },
    remove: async staged => void (await client.run('UNLINK', staged)),
  }
}

function recordOf({ timestampMs, key, ...record }: TimedRecord): Record {
  const timed = { ...record, timestampMs: BigInt(timestampMs) }
  return Record.fromPartial(key === undefined ? timed : { ...timed, key })
}
