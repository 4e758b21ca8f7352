import {
  closeSync,
  copyFileSync,
  existsSync,
  fdatasyncSync,
  fsyncSync,
  linkSync,
  mkdirSync,
  openSync,
  readSync,
  rmSync,
  statSync,
  writeSync,
} from 'node:fs'
import { constants } from 'node:os'
import { dirname, join } from 'node:path'
import { parentPort, workerData } from 'node:worker_threads'
import { crc32 } from '@node-rs/crc32'
import { isError, RoundhouseError } from '../../../base/errors.ts'
import { disposable, dispose } from '../../../base/lib/disposable.ts'
import { systemRandom } from '../../../base/lib/prng.ts'
import { freeBytes } from '../../../base/system/free-bytes.ts'
import { stepBack } from '../../../base/system/priority.ts'
import type { Part } from '../../../base/transfer/parts.ts'
import type { CheckpointMeta } from '../../../cluster/shard/ports.ts'
import type { Image } from '../../../core/keyspace/rows/image.ts'
import { endOf, prefixes } from '../../../core/keyspace/rows/rows.ts'
import { checkedLogs, damagedImage, imageDirectory, readPatch, readRows } from '../../images/image-blocks.ts'
import { FileDisk } from '../../log/file-disk.ts'
import { heapMapper } from '../../log/mapped-file.ts'
import type { File } from '../../log/ports.ts'
import { indexSuffix, segmentName, storeSuffix } from '../../log/segment-context.ts'
import { WarmSegments } from '../../log/warm-segments.ts'
import { isNoSpace } from '../../no-space.ts'
import { editionDirectory, logsOutside, openLogs, parseRecordPartName } from '../../records/record-logs.ts'
import { filesOfLog, reuseRecords } from '../../records/record-reuse.ts'
import { ReadAhead } from '../pages/read-ahead.ts'
import { RowDigest } from '../row-codec.ts'
import { RetainedRows } from '../snapshots/retained-rows.ts'
import {
  isRowsPart,
  type PartReader,
  readPartBlocks,
  readPartTotals,
  SnapshotWriter,
} from '../snapshots/snapshot-format.ts'
import { readCheckpoint, verifyRows } from '../upkeep/checked-rows.ts'
import { reading, workerMarks } from '../upkeep/read-marks.ts'
import { StateRepacker } from '../upkeep/state-repack.ts'
import { StateSpace } from '../upkeep/state-space.ts'
import { type CheckpointRecord, decodeRecord, encodeRecord } from './checkpoint-record.ts'
import {
  abandoned,
  checkedValue,
  databaseNames,
  directoryKey,
  directoryName,
  isAbandoned,
  openEnvironment,
  openRows,
  parseRowsName,
  type Root,
  type Rows,
  rowSalt,
  rowsName,
} from './lmdb-env.ts'
import { BlockAppender } from './row-blocks.ts'
import { RowUpdate } from './row-update.ts'
import type { StagedFile, WorkerData, WorkerReply, WorkerRequest } from './state-worker-port.ts'
import { Throttle } from './throttle.ts'
import { transact } from './transaction.ts'

/**
 * The worker thread for slow state operations: write transactions and their syncs, copying checkpoints to snapshot
 * files, and verifying and loading received snapshots. Requests run one at a time, and each takes effect completely or
 * not at all. A failed transaction is reported as fatal, and the main thread then sends no more requests.
 */

/** A snapshot is loaded in transactions of about this size, so that other replicas' checkpoints can interleave. */
const installBytes = 4 * 1024 * 1024

class Writer {
  readonly space: StateSpace
  readonly repacker: StateRepacker
  readonly retained: RetainedRows
  private readonly root: Root
  private readonly directory: Rows
  private readonly rests: Throttle

  constructor({ path, replicasMax, isTemporary, mapBytes }: WorkerData, rests: Throttle) {
    this.rests = rests
    this.root = openEnvironment(path, replicasMax, false, isTemporary, mapBytes)
    this.directory = openRows(this.root, directoryName)
    this.space = new StateSpace(this.root, this.directory, path)
    this.repacker = new StateRepacker(this.root, this.directory, this.space)
    this.retained = new RetainedRows(this.root, () => freeBytes(path))
  }

  commit(replica: number, meta: CheckpointMeta, packed: readonly Uint8Array[]): void {
    const update = new RowUpdate(packed, description => new Error(`packed rows: ${description}`))
    transact(this.root, () => {
      const before = this.record(replica)
      const edition = before?.edition ?? 1
      const digest = new RowDigest(before)
      this.retained.save(replica, edition, packed)
      // This thread creates too little garbage to collect the blocks soon, and the transaction holds their rows again.
      const free = (block: Uint8Array) => dispose(disposable(block))
      update.write(this.root, rowsName(replica, edition), rowSalt(replica, edition), digest, free)
      this.flip(replica, meta, edition, digest)
    })
  }

  retain(replica: number, id: number): CheckpointRecord {
    this.root.resetReadTxn()
    const record = this.record(replica)
    if (record === null) throw new Error(`replica ${replica} has no checkpoint`)
    this.retained.retain(id, replica, record.edition)
    return record
  }

  private flip(replica: number, meta: CheckpointMeta, edition: number, digest: RowDigest): void {
    const { index, term, configuration } = meta
    const { count, sum, mixed } = digest
    const record: CheckpointRecord = { index, term, configuration, edition, count, sum, mixed }
    void this.directory.put(directoryKey(replica), encodeRecord(replica, record))
  }

  private record(replica: number): CheckpointRecord | null {
    const bytes = this.directory.getBinary(directoryKey(replica))
    return bytes === undefined || isAbandoned(bytes) ? null : decodeRecord(replica, bytes)
  }

  /**
   * Drops the directory entry and all editions in one transaction. A drop traverses a database and frees the pages
   * that it references. A corrupt database might reference other replicas' pages, so it is abandoned instead.
   */
  drop(replica: number, broken: boolean): void {
    this.retained.abandon(replica)
    if (broken) {
      transact(this.root, () => void this.directory.put(directoryKey(replica), abandoned))
      return
    }
    const names = databaseNames(this.root).filter(name => parseRowsName(name)?.replica === replica)
    transact(this.root, () => {
      void this.directory.remove(directoryKey(replica))
      for (const name of names) this.dropDatabase(name)
    })
  }

  private dropDatabase(name: string): void {
    new ReadAhead(this.root, name).drop()
    openRows(this.root, name).dropSync()
  }

  /** Drops the editions that the directory does not reference, as left by installs and crashes. */
  sweep(replica: number | null): void {
    for (const name of databaseNames(this.root)) {
      const rows = parseRowsName(name)
      if (rows === null || (replica !== null && rows.replica !== replica)) continue
      this.root.resetReadTxn()
      if (!this.isLeftover(rows.replica, rows.edition)) continue
      transact(this.root, () => this.dropDatabase(name))
    }
  }

  private isLeftover(replica: number, edition: number): boolean {
    const bytes = this.directory.get(directoryKey(replica))
    if (bytes === undefined) return true
    try {
      return !isAbandoned(bytes) && decodeRecord(replica, bytes).edition !== edition
    } catch {
      // The valid edition is unknown, so keep all of them.
      return false
    }
  }

  snapshot(
    replica: number,
    directory: string,
    partBytes: number,
  ): { record: CheckpointRecord; parts: Part[] } {
    mkdirSync(directory, { recursive: true })
    const sink = new FileSink(directory, this.rests)
    try {
      const record = readCheckpoint(this.root, this.directory, replica, totals => {
        const writer = new SnapshotWriter(sink, totals, partBytes)
        return block => writer.addBlock(block)
      })
      return { record, parts: sink.end() }
    } finally {
      sink.close()
    }
  }

  install(request: Extract<WorkerRequest, { kind: 'install' }>): void {
    const { replica, edition, meta, files } = request
    const fail = (what: string) =>
      new RoundhouseError('CORRUPT', { where: `a snapshot for replica ${replica}`, what })
    const salt = rowSalt(replica, edition)
    const digest = new RowDigest()
    let totals = { count: 0, sum: 0, mixed: 0 }
    let blocks: Uint8Array[] = []
    let bytes = 0
    const load = () =>
      transact(this.root, () => {
        const rows = new BlockAppender(this.root, rowsName(replica, edition))
        for (const block of blocks) rows.append(block, salt, digest, fail)
        blocks = []
        bytes = 0
      })
    load()
    for (const file of files.filter(file => isRowsPart(file.name))) {
      withFile(file.path, read => {
        totals = readPartTotals(file.name, read)
        for (const block of readPartBlocks(file.name, read)) {
          blocks.push(block)
          bytes += block.length
          if (bytes < installBytes) continue
          load()
          this.rests.rest()
        }
      })
    }
    load()
    if (!digest.equals(totals)) throw fail('rows are missing')
    installRecords(request.dataDir, request.records, files, this.partitions(replica, edition, salt))
    transact(this.root, () => this.flip(replica, meta, edition, digest))
  }

  /** Nothing refers to the edition until the last transaction, so a damaged image can be noticed late. */
  load(request: Extract<WorkerRequest, { kind: 'load' }>): void {
    const { replica, edition, meta, image, dataDir } = request
    const fail = (what: string) => damagedImage(image, what)
    const disk = new FileDisk(dataDir)
    const salt = rowSalt(replica, edition)
    const digest = new RowDigest()
    for (const blocks of inBatches(readRows(disk, image, request.revision))) {
      transact(this.root, () => {
        const rows = new BlockAppender(this.root, rowsName(replica, edition))
        for (const block of blocks) rows.append(block, salt, digest, fail, false)
      })
      for (const block of blocks) dispose(block)
    }
    const update = (packed: readonly Uint8Array[]) =>
      transact(this.root, () =>
        new RowUpdate(packed, fail).write(this.root, rowsName(replica, edition), salt, digest),
      )
    for (const blocks of inBatches(readPatch(disk, image))) update(blocks)
    update(request.rows)
    // Each row is verified as it is stored, not as it came, so that a restore proves what the shard holds.
    this.root.resetReadTxn()
    verifyRows(this.root, { replica, edition, source: 'pages', fail }, () => ({
      totals: digest,
      visit: () => {},
    }))
    const partitions = this.partitions(replica, edition, salt)
    installRecords(dataDir, editionDirectory(replica, edition), filesOf(image, dataDir), partitions, image)
    transact(this.root, () => this.flip(replica, meta, edition, digest))
  }

  private partitions(replica: number, edition: number, salt: number): [row: string, value: Uint8Array][] {
    this.root.resetReadTxn()
    const rows = openRows(this.root, rowsName(replica, edition))
    const found: [string, Uint8Array][] = []
    for (const { key, value } of rows.getRange({
      start: prefixes.partition,
      end: endOf(prefixes.partition),
    }))
      found.push([key, Uint8Array.from(checkedValue(value, key, replica, salt))])
    return found
  }

  async close(): Promise<void> {
    await this.root.close()
  }
}

/** Groups blocks for one transaction each. */
function* inBatches(blocks: Iterable<Uint8Array>): Generator<Uint8Array[]> {
  let batch: Uint8Array[] = []
  let bytes = 0
  for (const block of blocks) {
    batch.push(block)
    bytes += block.length
    if (bytes < installBytes) continue
    yield batch
    batch = []
    bytes = 0
  }
  if (batch.length > 0) yield batch
}

function filesOf(image: Image, dataDir: string): StagedFile[] {
  return image.parts.map(({ name }) => {
    const path = join(dataDir, imageDirectory(image.id), name)
    if (!existsSync(path)) throw damagedImage(image, `${name} is missing`)
    return { name, path }
  })
}

/** Builds the image's logs in a directory that is deleted with the image. `adoptLogs` links them from there. */
function checkRecords({
  image,
  partitions,
  dataDir,
}: Extract<WorkerRequest, { kind: 'checkRecords' }>): void {
  installRecords(dataDir, checkedLogs(image), filesOf(image, dataDir), partitions, image)
}

/**
 * Closing a log removes the records past its end, but other nodes and the archive still read each file of an image whole.
 * This disk therefore defers each truncation, and applies it to a copy that replaces the link. A file that stays linked
 * ends where its log does, and a log is never truncated below the end that it started with.
 */
class ImageLogsDisk extends FileDisk {
  private readonly sizes = new Map<string, number>()

  override open(...call: Parameters<FileDisk['open']>): File {
    const [path] = call
    const file = super.open(...call)
    const truncate = (size: number) => void this.sizes.set(path, size)
    return path.endsWith(storeSuffix) ? Object.assign(file, { truncate }) : file
  }

  /** Has the log's last file copied, even if it ends where the log does. */
  unshare(directory: string): void {
    const last = filesOfLog(this, directory).at(-1)?.path
    if (last === undefined || this.sizes.has(last)) return
    const file = super.open(last)
    this.sizes.set(last, file.size())
    file.close()
  }

  /** The caller syncs the directories. */
  truncateCopies(dataDir: string): void {
    for (const [path, size] of this.sizes) {
      const copy = `${path}.copy`
      copyFileSync(join(dataDir, path), join(dataDir, copy))
      const file = this.open(copy)
      try {
        file.truncate(size)
        file.sync()
      } finally {
        file.close()
      }
      this.rename(copy, path)
    }
  }
}

/** Hard-links the files into the snapshot's directory, so that they outlive their original names. */
function link(directory: string, files: readonly StagedFile[]): void {
  mkdirSync(directory, { recursive: true })
  for (const { name, path } of files) linkSync(path, join(directory, name))
}

/** Small enough to stay in the CPU's cache between the read and the checksum. */
const sumBuffer = Buffer.allocUnsafeSlow(256 * 1024)

/** The checksum of a file's first `bytes` bytes. */
function sum(path: string, bytes: number, rests: Throttle): number {
  const file = openSync(path, 'r')
  try {
    let crc = 0
    for (let at = 0; at < bytes; ) {
      const length = readSync(file, sumBuffer, 0, Math.min(sumBuffer.length, bytes - at), at)
      if (length === 0)
        throw new RoundhouseError('CORRUPT', { where: path, what: `it ends before ${bytes} bytes` })
      crc = crc32(sumBuffer.subarray(0, length), crc)
      at += length
      rests.rest()
    }
    return crc
  } finally {
    closeSync(file)
  }
}

/**
 * Turns the received record files into the logs of an edition that is not referenced yet. Links each file into place,
 * builds the indexes so that the main thread does not have to, and syncs the directories. `image` is the owner of the
 * files, if any, and may have their indexes already.
 */
function installRecords(
  dataDir: string,
  records: string,
  files: readonly StagedFile[],
  partitions: readonly (readonly [row: string, value: Uint8Array])[],
  image: Image | null = null,
): void {
  const disk = image === null ? new FileDisk(dataDir) : new ImageLogsDisk(dataDir)
  const indexed = image && checkedLogs(image)
  // Remove what an earlier attempt left under the same edition.
  disk.removeTree(records)
  const parts = files.flatMap(({ name, path }) => {
    const part = parseRecordPartName(name)
    return part === null ? [] : [{ ...part, path }]
  })
  if (parts.length === 0 && partitions.length === 0) return
  for (const { log, baseOffset, path } of parts) {
    disk.makeDirectory(`${records}/${log}`)
    linkSync(path, join(dataDir, records, log, `${segmentName(baseOffset)}${storeSuffix}`))
    const index = `${log}/${segmentName(baseOffset)}${indexSuffix}`
    if (indexed !== null && disk.exists(`${indexed}/${index}`))
      linkSync(join(dataDir, indexed, index), join(dataDir, records, index))
  }
  const recordContext = { disk, map: heapMapper(disk), random: systemRandom, warm: new WarmSegments() }
  openLogs(recordContext, records, partitions).close()
  if (disk instanceof ImageLogsDisk) {
    // As in `RecordLogs.adopt`, the last file must have one owner. Nothing appends to the image's own logs.
    const logs = records === indexed ? [] : [...new Set(parts.map(({ log }) => log))]
    for (const log of logs.filter(logsOutside(disk, records))) disk.unshare(`${records}/${log}`)
    disk.truncateCopies(dataDir)
  }
  const directories = new Set<string>()
  for (const { log } of parts)
    for (let path = `${records}/${log}`; path !== '.'; path = dirname(path))
      // The sender may still have had a file for an emptied partition. `openLogs` has removed that directory.
      if (existsSync(join(dataDir, path))) directories.add(path)
  for (const directory of [...directories, '']) disk.syncDirectory(directory)
}

/** The total pause allowed per copy. While its transaction is open, pages freed by checkpoints cannot be reused. */
const copyRestsMsMax = 5_000
/** A copy leaves this much to the journal, even if other files fill the disk meanwhile. */
const copyFreeBytesMin = 4 * 1024 * 1024

/**
 * Writes a snapshot's files. They need not survive a restart, but each chunk is synced anyway. Otherwise the kernel
 * would flush many copies at once half a minute later, and the journal's syncs would wait behind them.
 */
class FileSink {
  private readonly directory: string
  private readonly rests: Throttle
  private readonly parts: { name: string; bytes: number; crc: number }[] = []
  private file: number | null = null
  /** One buffer serves all writes, because each discarded one would count toward a full garbage collection. */
  private readonly pending = Buffer.allocUnsafeSlow(1024 * 1024)
  private pendingBytes = 0
  private restedMs = 0

  constructor(directory: string, rests: Throttle) {
    this.directory = directory
    this.rests = rests
  }

  start(name: string): void {
    this.close()
    this.file = openSync(join(this.directory, name), 'w')
    this.parts.push({ name, bytes: 0, crc: 0 })
  }

  write(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length; ) {
      const piece = bytes.subarray(at, at + this.pending.length - this.pendingBytes)
      this.pending.set(piece, this.pendingBytes)
      this.pendingBytes += piece.length
      at += piece.length
      if (this.pendingBytes < this.pending.length) return
      if (freeBytes(this.directory) < copyFreeBytesMin + this.pending.length)
        throw Object.assign(new Error('the copy would fill the disk'), { code: 'ENOSPC' })
      this.flush()
      if (this.restedMs < copyRestsMsMax) this.restedMs += this.rests.rest()
    }
  }

  private flush(): void {
    const bytes = this.pending.subarray(0, this.pendingBytes)
    this.pendingBytes = 0
    const part = this.parts.at(-1)!
    part.bytes += bytes.length
    part.crc = crc32(bytes, part.crc)
    writeWhole(this.file!, bytes)
    if (!(workerData as WorkerData).isTemporary) fdatasyncSync(this.file!)
  }

  end(): Part[] {
    this.close()
    return this.parts
  }

  close(): void {
    if (this.file === null) return
    try {
      this.flush()
    } finally {
      closeSync(this.file)
      this.file = null
    }
  }
}

function writeWhole(file: number, bytes: Uint8Array): void {
  let written = 0
  while (written < bytes.length) written += writeSync(file, bytes, written)
}

function withFile(path: string, use: (read: PartReader) => void): void {
  const file = openSync(path, 'r')
  try {
    use((position, length) => {
      const bytes = Buffer.allocUnsafeSlow(length)
      let filled = 0
      while (filled < length) {
        const got = readSync(file, bytes, filled, length - filled, position + filled)
        if (got === 0) break
        filled += got
      }
      return bytes.subarray(0, filled)
    })
  } finally {
    closeSync(file)
  }
}

/** Returns the parts that do not match the manifest. If all match, syncs them and their directory. */
function verify(files: readonly (StagedFile & Part)[], rests: Throttle, isTemporary: boolean): string[] {
  try {
    const broken = files.filter(
      ({ path, bytes, crc }) => statSync(path).size !== bytes || sum(path, bytes, rests) !== crc,
    )
    if (isTemporary || broken.length > 0) return broken.map(({ name }) => name)
    for (const part of files) syncFile(part.path, 'r+', fdatasyncSync)
    const first = files[0]
    if (first !== undefined) syncFile(dirname(first.path), 'r', fsyncSync)
    return []
  } catch (error) {
    // The main thread deletes files as soon as another snapshot supersedes this one. That is no failure of the disk.
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    return files.map(({ name }) => name)
  }
}

function syncFile(path: string, mode: string, sync: (file: number) => void): void {
  const file = openSync(path, mode)
  try {
    sync(file)
  } finally {
    closeSync(file)
  }
}

async function perform(writer: Writer, request: WorkerRequest, rests: Throttle): Promise<unknown> {
  rests.start()
  switch (request.kind) {
    case 'commit':
      try {
        return writer.commit(request.replica, request.meta, request.rows)
      } catch (error) {
        writer.retained.abandon(request.replica)
        throw error
      }
    case 'retain':
      return writer.retain(request.replica, request.id)
    case 'section':
      return writer.retained.read(request.id, request.request)
    case 'abandon':
      return writer.retained.abandon(request.replica)
    case 'release':
      return writer.retained.release(request.id)
    case 'drop':
      return writer.drop(request.replica, request.broken)
    case 'sweep':
      return writer.sweep(request.replica)
    case 'snapshot':
      try {
        return writer.snapshot(request.replica, request.directory, request.partBytes)
      } catch (error) {
        rmSync(request.directory, { recursive: true, force: true })
        throw error
      }
    case 'link':
      return link(request.directory, request.files)
    case 'sum':
      return sum(request.path, request.bytes, rests)
    case 'reuse':
      return reuseRecords(new FileDisk('/'), request.path, request.bytesMax, request.sources, () =>
        rests.rest(),
      )
    case 'verify':
      return verify(request.files, rests, (workerData as WorkerData).isTemporary)
    case 'install':
      return writer.install(request)
    case 'load':
      return writer.load(request)
    case 'checkRecords':
      return checkRecords(request)
    case 'measure':
      return writer.space.measure()
    case 'advance':
      return writer.space.advance()
    case 'punch':
      return writer.space.punch(request.fromPage)
    case 'findSparse':
      return writer.repacker.findSparse()
    case 'repack':
      return writer.repacker.repack(request)
    case 'close':
      return await writer.close()
  }
}

/** The read mark for a request (read-marks.ts). */
function markOf(request: WorkerRequest): number {
  if (request.kind === 'sweep' || request.kind === 'release') return reading.leftovers
  if (request.kind === 'advance') return reading.shared
  return ['commit', 'drop', 'snapshot', 'section', 'install', 'load', 'repack'].includes(request.kind) &&
    'replica' in request
    ? request.replica!
    : reading.nothing
}

/** A failed read affects one replica, but a failed write means that the disk cannot be trusted. */
function isFatal(request: WorkerRequest, error: unknown): boolean {
  // These commit nothing. A hole that could not be punched leaves a free page as it was.
  if (['measure', 'findSparse', 'punch', 'checkRecords'].includes(request.kind)) return false
  // The part is downloaded instead.
  if (request.kind === 'reuse') return false
  const isRead = ['snapshot', 'retain', 'section', 'link', 'sum'].includes(request.kind)
  return !isRead && !isError(error, 'CORRUPT')
}

/**
 * Whether a request failed for lack of space. Such a transaction has changed nothing, because LMDB writes new pages
 * beside the live ones and switches to them last. Even if it was the sync that failed, a retry rewrites every page that
 * may have been lost, so this is the one failed sync that is safe to retry. A failure of the switch itself never counts
 * (transaction.ts). `verify` is excluded, because its failed sync of staged parts is indistinguishable from a lost write.
 */
function isOutOfSpace(request: WorkerRequest, error: unknown): boolean {
  if (request.kind === 'verify' || request.kind === 'close' || !(error instanceof Error)) return false
  const { code } = error as { code?: unknown }
  if (isNoSpace(error) || code === mapFull) return true
  // LMDB reports a short write as EIO. `transact` recognizes it only on Linux, and only in a commit.
  return code === constants.errno.EIO && freeBytes((workerData as WorkerData).path) < fullBytes
}

/** MDB_MAP_FULL from lmdb.h. LMDB errors carry either its own codes or errno values. */
const mapFull = -30_792
/** A disk with less free space counts as full. A short write leaves practically none. */
const fullBytes = 1024 * 1024

if (parentPort !== null) {
  const port = parentPort
  const { path, isBulk, shareCell } = workerData as WorkerData
  const rests = new Throttle(shareCell)
  if (isBulk) stepBack()
  const writer = new Writer(workerData as WorkerData, rests)
  const mark = workerMarks(path, isBulk)
  let last: Promise<void> = Promise.resolve()
  port.on('message', ({ id, request }: { id: number; request: WorkerRequest }) => {
    last = last.then(async () => {
      let reply: WorkerReply
      mark(markOf(request))
      try {
        reply = { id, result: await perform(writer, request, rests) }
      } catch (error) {
        const text = error instanceof Error ? error.message : String(error)
        const facts = isError(error, 'CORRUPT') ? error.facts : null
        const noSpace = facts === null && isOutOfSpace(request, error)
        // Add the file name, which LMDB's errors omit.
        const named = facts === null ? `${join(path, 'data.mdb')}: ${text}` : text
        const fatal = !noSpace && isFatal(request, error)
        reply = { id, failure: { text: named, corrupt: facts, noSpace, fatal } }
      }
      mark(reading.nothing)
      port.postMessage(reply)
      if (request.kind === 'close') port.close()
      else if (isBulk) rests.rest()
    })
  })
}
