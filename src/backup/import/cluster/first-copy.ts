/**
 * The first copy is a backup into a temporary directory, and a restore from there. Both resume after an interruption. The
 * ledger has the name of the directory, and the position of the source before any of it was read.
 */

import { randomBytes } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { hasCode, RemoteError } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { flushedBefore } from '../../../core/keyspace/flushes.ts'
import { expiryIn } from '../../../core/keyspace/geo/object-rows.ts'
import { expiryOfHeader, prefixes, revisionOfHeader, systemRows } from '../../../core/keyspace/rows/rows.ts'
import { type BackupSource, backUp } from '../../dump/backup.ts'
import { sharingMachine } from '../../dump/pace.ts'
import { type Manifest, readManifest, sizeOf } from '../../format/manifest.ts'
import { RowCursor } from '../../format/row-cursor.ts'
import { readRowBlocks } from '../../format/snapshot-file.ts'
import { directoryStorage } from '../../objects/storage.ts'
import type { Amounts } from '../../progress.ts'
import { type RestoreTarget, restore } from '../../restore/restore.ts'
import { batchesOf } from '../../restore/streams/restore-streams.ts'
import { isReserved } from '../follow/ledger.ts'
import type { Changes } from '../source.ts'
import { namesIn } from '../streams/context.ts'
import { OwnWrites } from '../streams/own-writes.ts'
import { streamEntry } from '../streams/streams-copy.ts'
import type { Context } from './context.ts'
import { type Position, parsePosition, positionText } from './position.ts'

export interface FirstCopyPorts {
  backupSource(): Promise<BackupSource & { close(): void }>
  restoreTarget(): Promise<RestoreTarget>
  log(line: string): void
}

export interface FirstCopy {
  readonly directory: string
  /** The copy has every change before this position, even if it has started over since. */
  readonly from: Position
  readonly isDone: boolean
}

const space = 'first copy'
const done = Buffer.from('done')
const shardsAtOnce = 4
const marksPerCall = 8_000
const progressMs = 10_000
const [headerCode, geoCode, clockCode] = [prefixes.header, prefixes.geoObject, prefixes.clock].map(each =>
  each.charCodeAt(0),
)

/** Returns the first copy that an earlier attempt has started, or records a new one that starts `now`. */
export async function firstCopyOf({ ledger }: Context, now: Position): Promise<FirstCopy> {
  const entries = await namesIn(ledger, space)
  const [known] = entries
    .map(entry => /^([0-9a-f]{32}) (\S+)$/.exec(String(entry)))
    .filter(each => each !== null)
  const id = known?.[1] ?? randomBytes(16).toString('hex')
  const from = known === undefined ? now : parsePosition(known[2]!)!
  await ledger.add(space, [Buffer.from(`${id} ${positionText(from)}`)])
  const directory = join(tmpdir(), `roundhouse-import-${id}`)
  return { directory, from, isDone: entries.some(entry => entry.equals(done)) }
}

/** Describes what it had to leave out. */
export async function copyFirst(
  context: Context,
  { directory }: FirstCopy,
  ports: FirstCopyPorts,
  changes: Changes,
): Promise<string[]> {
  const { target, ledger, isCopied, signal } = context
  const restoring = await ports.restoreTarget()
  // This needs the right to restore, whose lack would otherwise show only after the whole source was read.
  await restoring.readNote()
  ports.log(`first copy: reading the source into ${directory}`)
  const manifest =
    (await readManifest(directoryStorage(directory))) ?? (await backUpInto(directory, ports, changes, signal))
  ports.log('first copy: writing the destination')
  const streams = manifest.streams.filter(({ name }) => isCopied(name))
  await ledger.add(
    'streams',
    streams.map(each => Buffer.from(streamEntry(each))),
  )
  await forEachName(directory, manifest, signal, (space, names) => ledger.add(space, names))
  // A selection of all keys and streams leaves out the fences and the retention, and does not hold the clients.
  const selection = {
    hasKeys: true,
    prefixes: [],
    streams: streams.map(({ name }) => name),
    as: null,
    omits: isReserved,
  }
  const uncompacted = { ...manifest, streams: streams.map(each => ({ ...each, compact_after_ms: null })) }
  const total = manifest.shards.reduce((sum, shard) => sum + sizeOf(shard), 0)
  const show = progressOf(ports, 'written')
  let bytes = 0
  const onProgress = (more: number) => {
    bytes += more
    show(bytes, total)
  }
  const options = {
    ...selection,
    rule: 'overwrite',
    isDryRun: false,
    endsAtStable: true,
    signal,
    onProgress,
  } as const
  const { skipped } = await restore(directoryStorage(directory), uncompacted, restoring, options)
  await (await OwnWrites.load(ledger)).adopt(target, selection.streams)
  await forEachName(directory, manifest, signal, async (space, names) => {
    if (space === 'geo') return
    for (const some of batchesOf(names, marksPerCall))
      await (await target.inDatabase(space)).run('KEY.MARK', some)
  })
  await rm(directory, { recursive: true, force: true })
  // An offset that was lowered is written again by the first wave.
  const lost = skipped.filter(({ what }) => !what.startsWith('group '))
  if (lost.length === 0) await ledger.add(space, [done])
  return lost.map(
    ({ what, why }) => `${what}, because ${why}; replace or delete it, and run the import again`,
  )
}

function progressOf({ log }: FirstCopyPorts, verb: string): (bytes: number, total: number) => void {
  let shownMs = performance.now()
  return (bytes, total) => {
    if (performance.now() < shownMs + progressMs) return
    shownMs = performance.now()
    log(`first copy: ${bytesText(bytes)} of ${bytesText(total)} ${verb}`)
  }
}

/** A node that restarts loses the copies that it holds. The next attempt continues with the unfinished shards. */
function backUpInto(
  directory: string,
  ports: FirstCopyPorts,
  changes: Changes,
  signal: AbortSignal,
): Promise<Manifest> {
  // A barrier would hold the source's writes. The watches deliver the rest of a transaction that the copy splits.
  const form = { openState: null, hasBarrier: false, allowsSplit: true, since: null } as const
  const show = progressOf(ports, 'read')
  let mostBytes = -1
  const onProgress = ({ doneBytes, totalBytes }: Amounts) => {
    if (doneBytes > mostBytes) changes.copied('the first copy')
    mostBytes = Math.max(mostBytes, Number(doneBytes))
    show(Number(doneBytes), Number(totalBytes))
  }
  const options = {
    ...form,
    storage: directoryStorage(directory),
    signal,
    pace: sharingMachine(),
    onProgress,
  }
  return changes.retry(async () => {
    const source = await ports.backupSource()
    return await backUp(source, options)
      .catch(error =>
        Promise.reject(
          hasCode(error, 'NO_SUCH_TRANSFER') ? new RemoteError('NOT_READY', error.message) : error,
        ),
      )
      .finally(source.close)
  })
}

/** Passes on the keys and geo objects that the restore writes. */
async function forEachName(
  directory: string,
  { shards }: Manifest,
  signal: AbortSignal,
  onNames: (space: number | 'geo', names: Buffer[]) => Promise<void>,
): Promise<void> {
  await inParallel(shards, shardsAtOnce, async shard => {
    const isLive = (expiresAtMs: number | null) =>
      expiresAtMs === null || expiresAtMs > Date.parse(shard.time)
    let flushes: Uint8Array | undefined
    for await (const block of readRowBlocks(directoryStorage(directory), shard)) {
      signal.throwIfAborted()
      const names = new Map<number | 'geo', Buffer[]>()
      const add = (space: number | 'geo', name: Buffer) =>
        names.get(space)?.push(name) ?? names.set(space, [name])
      for (const row = new RowCursor(block, shard.file); row.next(); ) {
        const code = block[row.namespaceAt]
        // This row precedes all headers.
        if (code === clockCode && row.row === systemRows.flushed) flushes = Uint8Array.from(row.value)
        if (code === geoCode && isLive(expiryIn(row.value))) add('geo', row.name)
        if (code !== headerCode) continue
        const { database, name, value } = row
        const isFlushed = flushes !== undefined && revisionOfHeader(value) < flushedBefore(flushes, database)
        if (!isFlushed && isLive(expiryOfHeader(value)) && !isReserved(database, name)) add(database, name)
      }
      for (const [space, some] of names) await onNames(space, some)
    }
  })
}
