/** Finds the times that an archive and its backups can restore, and the files that they no longer need. */
import { isError } from '../errors.ts'
import { Malformed } from '../lib/byte-reader.ts'
import { entriesOf, imageOf, type LogPosition } from '../shard/archive/slices.ts'
import {
  type ArchiveFile,
  type Block,
  type FileEnd,
  fileName,
  filesAmong,
  type Header,
  imageName,
  type ListedFile,
  parseImageName,
  readBlocks,
  readHeader,
  readImage,
  startOf,
} from './format.ts'
import { corruptFile, readItems } from './items.ts'
import type { ArchiveStorage } from './ports.ts'

/** A backup from which an archive can roll forward. */
export interface Base {
  readonly run: string
  /** By log. */
  readonly positions: readonly LogPosition[]
  /** Its latest timestamp. */
  readonly latestMs: number
}

/** Files that follow each other without a missing entry. */
export interface Span {
  readonly files: readonly ArchiveFile[]
  readonly throughMs: number
}

export interface Survey {
  /** Oldest first. */
  readonly spans: readonly Span[]
  /** The files that are missing or damaged. */
  readonly problems: readonly string[]
  /** Whether the last span ends where its writer has stopped. */
  readonly hasEnd: boolean
}

export interface Range<Backup extends Base> extends Span {
  readonly fromMs: number
  readonly base: Backup
}

/** Reads the header of each file, and the last file of each span. With `isThorough`, it checks every byte. */
export async function survey(
  storage: ArchiveStorage,
  clusterId: string,
  isThorough: boolean,
  signal?: AbortSignal,
): Promise<Survey> {
  const listed = filesAmong(await storage.list())
  const headers = new Map<number, Header | Error | null>()
  for (const file of listed)
    headers.set(file.sequence, await readHeader(storage, file, clusterId).catch(ifCorrupt))
  const spans: Span[] = []
  const problems: string[] = []
  let [files, hasEnd] = [[] as ArchiveFile[], true]
  const report = ({ message }: Error) => {
    problems.push(message)
    hasEnd = false
  }
  for (const { name, sequence, isOpen } of listed) {
    signal?.throwIfAborted()
    const [header, following] = [headers.get(sequence)!, headers.get(sequence + 1)]
    if (header instanceof Error) report(header)
    if (header === null || header instanceof Error) continue
    hasEnd = true
    const next = following instanceof Error ? null : (following ?? null)
    const file = { name, header, bytes: next?.previous_bytes || null }
    files.push(file)
    const mayContinue = next?.run === header.run
    if (mayContinue && !isThorough && ((await storage.size(name)) ?? 0) >= next.previous_bytes) continue
    const end = startOf(header)
    let problem = await check(storage, file, end, isThorough).catch(ifCorrupt)
    if (problem === undefined && mayContinue) {
      if (isBefore(next.positions, end.positions)) continue
      problem = corruptFile(storage, name, 'it ends before the next file starts')
    }
    const isLast = sequence === listed.at(-1)!.sequence
    if (following === undefined ? !isOpen || !isLast : following === null && !isOpen)
      problem ??= corruptFile(storage, fileName(sequence + 1, false), 'it is missing')
    // A replaced writer may still create the file that it was about to start. It succeeds if that number has been pruned.
    const mayBeStray = problem !== undefined && isOpen && !isLast && spans.length + files.length === 1
    // It has no entry to lose. A file that was renamed or deleted meanwhile cannot be checked, so its problem is reported.
    const isStray = mayBeStray && (await hasOnlyHeader(storage, name).catch(ifCorrupt)) === true
    if (!isStray) {
      if (problem !== undefined) report(problem)
      spans.push({ files, throughMs: end.throughMs })
    }
    files = []
  }
  return { spans, problems, hasEnd }
}

async function hasOnlyHeader(storage: ArchiveStorage, name: string): Promise<boolean> {
  const size = await storage.size(name)
  for await (const { end } of readItems(storage, name, null)) return end === size
  return false
}

function ifCorrupt(error: unknown): Error {
  if (isError(error, 'CORRUPT')) return error
  throw error
}

async function check(
  storage: ArchiveStorage,
  file: ArchiveFile,
  end: FileEnd,
  isThorough: boolean,
): Promise<undefined> {
  for await (const block of readBlocks(storage, file, end))
    if (isThorough)
      await checkBlock(storage, file.header.run, block, end).catch(error => {
        throw error instanceof Malformed ? corruptFile(storage, file.name, error.message) : error
      })
}

async function checkBlock(storage: ArchiveStorage, run: string, { slices }: Block, { positions }: FileEnd) {
  for (const slice of slices) {
    const [first] = entriesOf(slice)
    const expected = positions[slice.log]!.index + 1
    if (first?.index !== expected) throw new Malformed(`entry ${expected} of log ${slice.log} is missing`)
    // The entry of an image has a slice of its own.
    const image = imageOf(first)
    if (image !== null) for await (const _ of readImage(storage, imageName(run, slice.log, expected), image));
  }
}

const isBefore = (some: readonly LogPosition[], others: readonly LogPosition[]) =>
  some.length === others.length && some.every(({ index }, log) => index <= others[log]!.index)

const startsBefore = ({ run, positions }: Header, base: Base) =>
  run === base.run && isBefore(positions, base.positions)

/** One range for each backup that can be rolled forward, with the files that it needs. Oldest first. */
export function rangesOf<Backup extends Base>(
  spans: readonly Span[],
  bases: readonly Backup[],
): Range<Backup>[] {
  const ranges = bases.flatMap(base =>
    spans.flatMap(({ files, throughMs }) => {
      const first = files.findLastIndex(({ header }) => startsBefore(header, base))
      if (first === -1 || throughMs < base.latestMs) return []
      return [{ base, fromMs: base.latestMs, throughMs, files: files.slice(first) }]
    }),
  )
  return ranges.sort((a, b) => a.fromMs - b.fromMs)
}

/** The range with the latest backup before the moment. */
export function rangeAt<Backup extends Base>(ranges: readonly Range<Backup>[], atMs: number) {
  return ranges.findLast(({ fromMs, throughMs }) => fromMs <= atMs && atMs <= throughMs)
}

/** Joins the ranges that overlap. */
export function periodsOf(ranges: readonly Range<Base>[]): { fromMs: number; throughMs: number }[] {
  const periods: { fromMs: number; throughMs: number }[] = []
  for (const { fromMs, throughMs } of ranges) {
    const last = periods.at(-1)
    if (last === undefined || fromMs > last.throughMs) periods.push({ fromMs, throughMs })
    else last.throughMs = Math.max(last.throughMs, throughMs)
  }
  return periods
}

/** Deletes the files in front of the first one that a backup needs. If there is no such file, it keeps those of `currentRun`. */
export async function prune(
  storage: ArchiveStorage,
  clusterId: string,
  bases: readonly Base[],
  currentRun: string | null,
): Promise<void> {
  const names = await storage.list()
  const files: (ListedFile & { readonly header: Header })[] = []
  for (const file of filesAmong(names)) {
    const header = await readHeader(storage, file, clusterId).catch(ifCorrupt)
    if (header !== null && !(header instanceof Error)) files.push({ ...file, header })
  }
  const ofRun = (run: string | null) => files.find(({ header }) => header.run === run)
  // A backup whose first file is damaged keeps the rest of its run, so that a repaired file is enough.
  const needed = bases.map(
    base => files.findLast(({ header }) => startsBefore(header, base)) ?? ofRun(base.run),
  )
  if (!bases.some(({ run }) => run === currentRun)) needed.push(ofRun(currentRun))
  const first = Math.min(...needed.map(file => file?.sequence ?? Number.POSITIVE_INFINITY))
  const kept = files.filter(({ sequence }) => sequence >= first)
  for (const name of names) {
    const image = parseImageName(name)
    const start = image && kept.find(({ header }) => header.run === image.run)?.header.positions[image.log]
    const isOld =
      image === null
        ? filesAmong([name]).some(({ sequence }) => sequence < first)
        : image.index <= (start?.index ?? Number.POSITIVE_INFINITY)
    if (isOld) await storage.remove(name)
  }
}
