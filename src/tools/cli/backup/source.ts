/** What `restore`, `export --from` and `backup verify` read: a directory, a bucket, a pipe, or a moment of an archive. */
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { archivedClusters } from '../../../backup/archive/backup-list.ts'
import { type Moment, timeText } from '../../../backup/archive/moment.ts'
import { type RolledRequest, withRolledBackup } from '../../../backup/archive/rolled-backup.ts'
import { isOurs } from '../../../backup/dump/backup.ts'
import { isOutOfSpace } from '../../../backup/format/new-file.ts'
import { unpack } from '../../../backup/format/tar.ts'
import { finishedManifest } from '../../../backup/format/unfinished.ts'
import { directoryStorage, type Storage } from '../../../backup/objects/storage.ts'
import type { StreamsSource } from '../../../backup/restore/streams/ports.ts'
import { createTemporaryDirectory } from '../../../backup/temporary-directory.ts'
import { parseStartPosition } from '../../../base/api/streams/start-position.ts'
import { isError, RoundhouseError } from '../../../base/errors.ts'
import { secondsText } from '../../../base/lib/units.ts'
import { ProgressBar } from '../core/progress.ts'
import { type Input, inputOf, type OptionSpec, type Shell, UsageError } from '../core/shell.ts'
import { keepHeapSmall } from './small-heap.ts'
import { keysOf, outageNotice, storageOf } from './storage.ts'

export const atOptions: Readonly<Record<string, OptionSpec>> = {
  at: {
    kind: 'text',
    describe:
      'Roll continuous backups forward to this moment: 2026-12-29T14:02:59.500Z, a local "2026-12-29 15:02", an age such as 10m, or latest',
    elsewhere: ['time', 'until', 'as-of', 'point-in-time', 'restored-ts'],
  },
  cluster: {
    kind: 'text',
    describe: 'With --at: the ID of the cluster whose archive is read, if there are several',
  },
}

type At = Pick<RolledRequest, 'at' | 'clusterId' | 'destinationId'>

/** Returns null without `--at`. */
export function atOf({ options }: Input, nowMs = Date.now()): At | null {
  const clusterId = options.cluster === undefined ? undefined : String(options.cluster)
  if (options.at === undefined && clusterId !== undefined) throw new UsageError(['--cluster requires --at'])
  if (options.at === undefined) return null
  const text = String(options.at).trim()
  const reject = (why: string) => new UsageError([`--at: ${JSON.stringify(text)} ${why}`])
  if (text.toLowerCase() === 'latest') return { at: 'latest', clusterId }
  const isDate = /^\d{4}-/.test(text)
  // RFC 3339 allows a lowercase t and z.
  const position = parseStartPosition(isDate ? text.toUpperCase() : text, nowMs, true)
  if (position?.kind !== 'time')
    throw reject(
      'is not a time such as 2026-12-29T14:02:59.500Z or "2026-12-29 15:02", an age such as 10m, or latest',
    )
  if (
    /^\d{4}-/.test(text) &&
    !/(z|[+-]\d\d:\d\d)$/i.test(text) &&
    !isUniqueLocally(text, position.timestampMs)
  )
    throw reject(
      'is skipped or repeated by a change of daylight saving time; add Z or an offset such as +01:00',
    )
  return { at: position.timestampMs, clusterId }
}

function isUniqueLocally(text: string, timeMs: number): boolean {
  const offsetMs = (atMs: number) => new Date(atMs).getTimezoneOffset() * 60_000
  const wallMs = (
    parseStartPosition(`${text.toUpperCase()}${text.length === 10 ? 'T00:00' : ''}Z`, 0, false) as {
      timestampMs: number
    }
  ).timestampMs
  const offsets = new Set([-1, 1].map(days => offsetMs(timeMs + days * 86_400_000)))
  return [...offsets].filter(offset => offsetMs(wallMs + offset) === offset).length === 1
}

export async function withSource<Result>(
  path: string,
  at: At | null,
  input: Input,
  shell: Shell,
  use: (source: StreamsSource) => Promise<Result>,
): Promise<Result> {
  if (at === null)
    return await withBackup(path, input, shell, async storage => use(await sourceIn(storage, shell)))
  if (path === '-') throw new UsageError(['--at needs a directory, not standard input'])
  const storage = await storageOf(path, input, shell)
  const bar = new ProgressBar(shell.stderr, 'roll forward', null)
  keepHeapSmall()
  const limiting = setInterval(keepHeapSmall, 100)
  const request: RolledRequest = {
    ...at,
    storage,
    onOutage: outageNotice(shell),
    onWait: msMax =>
      shell.stderr.write(`waiting up to ${secondsText(msMax / 1_000)} for the archive to reach that time\n`),
    signal: shell.signal,
    onMoment: moment => shell.stderr.write(momentText(moment)),
    onProgress: share =>
      shell.stderr.isTerminal && bar.show({ done: Math.floor(100 * share), total: 100, detail: '' }),
  }
  return await withRolledBackup(request, source => {
    bar.stop()
    return use(source)
  }).finally(() => {
    bar.stop()
    clearInterval(limiting)
  })
}

async function sourceIn(storage: Storage, shell: Shell): Promise<StreamsSource> {
  if (await hasArchive(storage))
    throw storage.rejection(
      'it has continuous backups; add --at with a time or latest, or name one of its backups',
    )
  return { manifest: await finishedManifest(storage), storage: storage.patient(outageNotice(shell)) }
}

export const hasArchive = async (storage: Storage) => (await archivedClusters(storage)).length > 0

function momentText({ atMs, archive, range }: Moment): string {
  const age = secondsText(Math.max(0, Date.now() - atMs) / 1_000)
  const forks = archive.forksMs
    .filter(forkMs => forkMs < atMs)
    .map(
      forkMs =>
        `after ${timeText(forkMs)}, the archive has another history of the cluster: a node went back to an old volume, or a clone wrote to it; pass that time for the end of the earlier history`,
    )
  const problems = [...archive.problems, ...forks].map(each => `warning: ${each}\n`).join('')
  return `${problems}as of ${timeText(atMs)} (${age} ago): cluster ${archive.clusterId}, rolled forward from ${range.base.path}\n`
}

/** For `-`, unpacks standard input into a temporary directory for the duration of `use`. */
export async function withBackup<Result>(
  location: string,
  input: Input,
  shell: Shell,
  use: (storage: Storage) => Promise<Result>,
): Promise<Result> {
  if (location !== '-') return await use(await storageOf(location, input, shell))
  const [{ stdin }, keys] = [shell, keysOf(input, shell)]
  if (stdin.isTerminal || stdin.stream === null)
    throw new UsageError(['-: a backup is expected on standard input'])
  const path = await createTemporaryDirectory('backup')
  try {
    await unpack(inputOf(shell)!, path, isOurs).catch((error: Error) => {
      shell.signal.throwIfAborted()
      if (!isOutOfSpace(error)) throw error
      const why = `there is no space to unpack the archive (${error.message}); set TMPDIR to a larger disk`
      throw new RoundhouseError('BACKUP', { directory: tmpdir(), why })
    })
    return await use(directoryStorage(path, keys))
  } catch (error) {
    throw named(error, path, '-')
  } finally {
    await rm(path, { recursive: true, force: true })
  }
}

/** Replaces a temporary directory in an error with the name that the user gave. */
function named(error: unknown, directory: string, name: string): unknown {
  if (!isError(error) || !error.message.includes(directory)) return error
  const facts = Object.entries(error.facts).map(([key, fact]) => [
    key,
    typeof fact === 'string' ? fact.replaceAll(directory, () => name) : fact,
  ])
  return new RoundhouseError(error.code, Object.fromEntries(facts))
}
