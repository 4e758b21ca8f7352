/** `backup DIR --follow` does from any machine what `backup_continuous` does on the nodes. `backup unfollow` ends that for good. */
import { randomBytes, randomUUID } from 'node:crypto'
import type { BackupPlan } from '../../../backup/archive/ages.ts'
import { archiveIn, listBackups } from '../../../backup/archive/backup-list.ts'
import { BackupService } from '../../../backup/archive/backup-service.ts'
import { basesAmong } from '../../../backup/archive/bases.ts'
import type { ArchiveSource } from '../../../backup/archive/ports.ts'
import { archiveIdIn } from '../../../backup/archive/tail.ts'
import type { BackupSource } from '../../../backup/dump/backup.ts'
import { readManifest } from '../../../backup/format/manifest.ts'
import type { Storage } from '../../../backup/objects/storage.ts'
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { systemClock } from '../../../base/lib/clock.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import type { LogFields, Logger } from '../../../base/lib/logger.ts'
import { parseDuration } from '../../../base/lib/units.ts'
import { fetchStatus } from '../core/calls.ts'
import { type Nodes, withNodes } from '../core/connection.ts'
import { exitCodes, type Input, type OptionSpec, type Output, type Shell, UsageError } from '../core/shell.ts'
import { sourceOf } from './backup-source.ts'
import { reportJob } from './byte-bar.ts'
import { locationText, storageOf } from './storage.ts'

export const followOptions: Readonly<Record<string, OptionSpec>> = {
  follow: {
    kind: 'boolean',
    describe: 'Run until Ctrl-C: take backups on a schedule, and archive every write between them',
    elsewhere: ['continuous'],
  },
  interval: { kind: 'text', describe: 'With --follow: the time between backups (default: 24h)' },
  keep: {
    kind: 'text',
    describe: 'With --follow: the number of intervals for which a backup is retained (default: 7)',
  },
  'backup-take-over': {
    kind: 'boolean',
    describe: 'With --follow: continue an archive that has another history, as after "recover --unsafe"',
  },
}

/** How long the last entries may take after a signal. */
const drainMs = 10_000

interface Schedule extends BackupPlan {
  readonly mayTakeOver: boolean
}

function scheduleOf(directory: string, { options }: Input): Schedule {
  const [intervalMs, keep] = [
    parseDuration(String(options.interval ?? '24h')) ?? 0,
    Number(options.keep ?? 7),
  ]
  const others = ['since', 'barrier', 'full-speed'].filter(name => options[name])
  const problems = [
    options.follow !== true && '--interval, --keep and --backup-take-over require --follow',
    directory === '-' && '--follow needs a directory, not standard output',
    options.format === 'jsonl' && '--follow takes physical backups only',
    ...others.map(name => `--follow and --${name} exclude each other`),
    intervalMs < 60_000 && `--interval: ${JSON.stringify(options.interval)} is not a duration of at least 1m`,
    !(Number.isInteger(keep) && keep >= 1) &&
      `--keep: ${JSON.stringify(options.keep)} is not a positive integer`,
  ].filter(problem => problem !== false)
  if (problems.length > 0) throw new UsageError(problems)
  return { intervalMs, keep, mayTakeOver: options['backup-take-over'] === true }
}

export async function follow(directory: string, input: Input, shell: Shell, stepMs: number): Promise<number> {
  const schedule = scheduleOf(directory, input)
  // The calls outlast the signal, so that the last entries can be archived.
  const calls = new AbortController()
  const ended = deferred<Error | null>()
  let isFollowing = false
  const onSignal = () => (isFollowing ? ended.resolve(null) : calls.abort(shell.signal.reason))
  shell.signal.addEventListener('abort', onSignal, { once: true })
  if (shell.signal.aborted) onSignal()
  // The clock's timers do not keep the process alive.
  const alive = setInterval(() => {}, 60_000)
  const work = async (nodes: Nodes) => {
    const storage = await storageOf(directory, input, shell, calls.signal)
    const source = await sourceOf(nodes)
    const { service, id, hasBackup } = await serviceOf(
      storage,
      schedule,
      nodes,
      source,
      shell.stderr,
      ended.resolve,
    )
    isFollowing = true
    service.start()
    shell.stderr.write(`following cluster ${source.clusterId} as the archive ${id} in ${directory}\n`)
    const failure = await ended.promise
    const isDrained = await service.close(failure === null ? drainMs : 0)
    if (failure !== null) throw failure
    shell.stderr.write(
      `${isDrained ? 'stopped' : 'stopped before the last writes were archived'}; the cluster retains new entries until this command runs again, or until "roundhouse backup unfollow ${id}"\n`,
    )
    if (!hasBackup())
      shell.stderr.write('nothing can be restored yet, because the first backup is not complete\n')
    return isDrained && hasBackup() ? exitCodes.done : exitCodes.tryAgain
  }
  return await withNodes(input, { ...shell, signal: calls.signal }, work, stepMs).finally(() => {
    calls.abort()
    clearInterval(alive)
    shell.signal.removeEventListener('abort', onSignal)
  })
}

async function serviceOf(
  storage: Storage,
  { mayTakeOver, ...schedule }: Schedule,
  nodes: Nodes,
  source: BackupSource,
  output: Output,
  onTaken: (error: Error) => void,
): Promise<{ service: BackupService; id: string; hasBackup(): boolean }> {
  const { clusterId } = source
  const directory = storage.path
  const reject = (why: string) => new RoundhouseError('BACKUP', { directory, why })
  // The cluster learns of the archive only after these checks. It would retain entries for one that never starts.
  if ((await readManifest(storage)) !== null)
    throw reject('it contains a single backup; --follow needs a directory for many')
  const archive = archiveIn(storage, clusterId)
  await archive.probe()
  const id = (await archiveIdIn(archive, clusterId)) ?? randomBytes(4).toString('hex')
  const latest = basesAmong((await listBackups(storage, clusterId)).backups).slice(-1)
  let backups = latest.map(({ manifest }) => ({ startedMs: Date.parse(manifest.started), error: '' }))
  let hasBackup = latest.length > 0
  const service: BackupService = new BackupService({
    plan: () => schedule,
    storage,
    clusterId,
    reserveBytes: 0,
    clock: systemClock,
    log: loggerOn(output),
    isResponsible: () => service.isArchiving,
    hasArchives: () => true,
    isOwn: ({ archive }) => archive !== undefined,
    backups: () => backups,
    // The archive has whatever a restore writes, and whatever follows an empty backup.
    restoresEnded: () => 0,
    isEmpty: async () => false,
    source: () => source,
    report: async job => void (await reportJob(nodes, job)),
    async note({ directory: path, keys, records, bytes, startedMs, error }) {
      backups = [{ startedMs, error }]
      hasBackup ||= error === ''
      const counts = { keys: BigInt(keys), records: BigInt(records), bytes: BigInt(bytes) }
      await nodes.admin('recordBackup', {
        backupId: randomUUID(),
        directory: locationText(path),
        ...counts,
        error,
      })
    },
    continuous: {
      id,
      location: locationText(directory),
      source: archiveSourceOf(nodes, source),
      isResponsible: () => true,
      mayTakeOver,
      onTaken,
      storage,
    },
  })
  return { service, id, hasBackup: () => hasBackup }
}

function archiveSourceOf(nodes: Nodes, { clusterId, shardCount }: BackupSource): ArchiveSource {
  return {
    clusterId,
    shardCount,
    open: async ({ id: archiveId, ...request }) =>
      Number((await nodes.admin('openArchive', { clusterId, archiveId, ...request })).writer),
    async read({ id: archiveId, writer, positions, throughMs, error }) {
      const { slices: excerpts } = await nodes.admin('readLogs', {
        clusterId,
        archiveId,
        error,
        writer: BigInt(writer),
        throughMs: BigInt(throughMs),
        indexes: positions.map(({ index }) => BigInt(index)),
        terms: positions.map(({ term }) => BigInt(term)),
        clocksMs: positions.map(({ clockMs = 0 }) => BigInt(clockMs)),
        fingerprints: positions.map(({ fingerprint = 0 }) => fingerprint),
      })
      return excerpts
    },
    async noteGap({ id: archiveId, writer, why, throughMs }) {
      await nodes.admin('recordArchiveGap', {
        archiveId,
        why,
        writer: BigInt(writer),
        throughMs: BigInt(throughMs),
      })
    },
    readChunk: async (nodeId, copyId, { part, position, length }) =>
      (await nodes.admin('readCopy', { nodeId, copyId, part, position: BigInt(position), length })).bytes,
  }
}

function loggerOn(output: Output): Logger {
  const write = (message: string, fields: LogFields = {}) => {
    const facts = Object.entries(fields).map(([name, value]) => `${name}: ${String(value)}`)
    output.write(`${new Date().toISOString()} ${[message, ...facts].join('; ')}\n`)
  }
  const log: Logger = { debug: () => {}, info: write, warn: write, error: write, child: () => log }
  return log
}

export function unfollow(archiveId: string, input: Input, shell: Shell): Promise<number> {
  return withNodes(input, shell, async nodes => {
    const known = (await fetchStatus(nodes)).archives.map(each => each.archiveId)
    if (!known.includes(archiveId))
      throw invalid(
        `archive ${JSON.stringify(archiveId)}`,
        `one that the cluster has: ${known.join(', ') || 'there is none'}`,
      )
    await nodes.admin('removeArchive', { archiveId })
    shell.stdout.write(`the cluster no longer retains entries for the archive ${archiveId}; its files stay\n`)
  })
}
