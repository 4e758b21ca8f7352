/** Finds the sequences of files in an archive that have no missing entry, and the files that are missing or damaged. */
import { Malformed } from '../../base/lib/byte-reader.ts'
import { inParallel } from '../../base/lib/in-parallel.ts'
import { entriesOf, imageOf, inherited, type LogPosition } from '../../cluster/shard/archive/excerpts.ts'
import { isUnreadable, MissingKey } from '../objects/encryption.ts'
import { isLostFile } from '../objects/ports.ts'
import { MissingObject, type Storage } from '../objects/storage.ts'
import {
  type ArchiveFile,
  advance,
  type Block,
  errorIn,
  type FileEnd,
  type Header,
  isAppended,
  readBlocks,
  readHeader,
  readImage,
  startOf,
  withHeader,
} from './format.ts'
import { fileName, filesIn, imageName, isOpen, type ListedFile } from './names.ts'
import { type Base, type Chain, firstNeeded, isBefore } from './ranges.ts'
import { readingAhead } from './read-files.ts'

export interface Survey {
  /** Oldest first. */
  readonly chains: readonly Chain[]
  /** The files that are missing or damaged. */
  readonly problems: readonly string[]
  /** Whether the last file is intact. */
  readonly hasEnd: boolean
  /** The times after which the archive has another history of the cluster. */
  readonly forksMs: readonly number[]
}

export interface SurveyOptions {
  /** Checks every byte. Otherwise it reads the header of each file, and the last file of each chain. */
  readonly isThorough?: boolean
  /** Problems in front of the files that these backups need are not reported. */
  readonly bases?: readonly Base[]
  readonly signal?: AbortSignal | undefined
  /** What earlier surveys of the same archive have read. */
  readonly headers?: Headers
}

/** By name: the header, the error of a damaged one, or null for an open file that has none yet. */
export type Headers = Map<string, Header | Error | null>

interface Checked {
  readonly end: FileEnd
  readonly problem: Error | null
}

const headersAtOnce = 16

function ifUnreadable(error: unknown, path: string): Error {
  if (isUnreadable(error) || isLostFile(error, path)) return error
  throw error
}

/** Adds those that are not known yet. Throws if the storage fails, or if the keys open no file at all. */
export async function readHeaders(
  storage: Storage,
  clusterId: string,
  files: readonly ListedFile[],
  { headers = new Map(), signal }: SurveyOptions = {},
): Promise<Headers> {
  const unknown = files.filter(({ name }) => !headers.get(name))
  await inParallel(unknown, headersAtOnce, async file => {
    signal?.throwIfAborted()
    const path = storage.pathOf(file.name)
    headers.set(
      file.name,
      await readHeader(storage, file, clusterId).catch(error => ifUnreadable(error, path)),
    )
  })
  const last = headers.get(files.at(-1)?.name ?? '')
  if (last instanceof MissingKey && files.every(({ name }) => headers.get(name) instanceof Error)) throw last
  return headers
}

export async function survey(
  storage: Storage,
  clusterId: string,
  options: SurveyOptions = {},
): Promise<Survey> {
  const checked = new Map<string, Checked>()
  const headers: Headers = options.headers ?? new Map()
  for (let listed = filesIn(await storage.list()); ; ) {
    await readHeaders(storage, clusterId, listed, { ...options, headers })
    const found = await surveyOf(storage, listed, headers, checked, options)
    // The writer may have merged or pruned files since they were listed.
    const isMissing = ({ name }: ListedFile) =>
      (checked.get(name)?.problem ?? headers.get(name)) instanceof MissingObject
    const missing = listed.filter(isMissing)
    if (missing.length === 0) return found
    listed = filesIn(await storage.list())
    const names = new Set(listed.map(({ name }) => name))
    if (missing.every(({ name }) => names.has(name))) return found
  }
}

async function surveyOf(
  storage: Storage,
  listed: readonly ListedFile[],
  headers: Headers,
  checked: Map<string, Checked>,
  options: SurveyOptions,
): Promise<Survey> {
  const { isThorough = false, bases = [] } = options
  const neededFrom = firstNeeded(listed, headers, bases) ?? 0
  const read = readingAhead(storage, listed)
  const [chains, problems, forksMs] = [[] as Chain[], [] as string[], [] as number[]]
  let [files, hasEnd] = [[] as ArchiveFile[], true]
  for (const [position, each] of listed.entries()) {
    options.signal?.throwIfAborted()
    const report = ({ message }: Error) => {
      // A replaced writer can create a file under a number that has been pruned.
      if (each.sequence >= neededFrom) problems.push(message)
      hasEnd = false
    }
    const header = headers.get(each.name)!
    const previous = headers.get(listed[position - 1]?.name ?? '')
    // One message stands for all consecutive files whose key is missing.
    if (header instanceof Error && !(header instanceof MissingKey && previous instanceof MissingKey))
      report(header)
    if (header === null || header instanceof Error) continue
    hasEnd = true
    if (header.fork_ms !== undefined) {
      const forkMs = header.fork_ms
      forksMs.push(forkMs)
      for (const [i, chain] of chains.entries())
        chains[i] = { ...chain, throughMs: Math.min(chain.throughMs, forkMs) }
    }
    const following = listed[position + 1]
    const isFollowed = following !== undefined && following.sequence <= each.last + 1
    const found = isFollowed ? headers.get(following.name) : null
    const next = found instanceof Error ? undefined : (found ?? undefined)
    const file = withHeader(each, header, next)
    files.push(file)
    const mayContinue = next?.run === header.run
    if (mayContinue && !isThorough) continue
    if (!checked.has(file.name) || isOpen(file))
      checked.set(file.name, await check(storage, file, isThorough, isThorough ? read(position) : undefined))
    let { end, problem } = checked.get(file.name)!
    if (problem === null && mayContinue) {
      if (continues(startOf(next).positions, end.positions)) continue
      problem = storage.corrupt(file.name, 'it does not end where the next file starts')
    }
    // Release 0.7.0 renamed a file only once the next one had its header.
    if (following !== undefined && !isFollowed ? true : !found && isAppended(header) && !isOpen(file))
      problem ??= new MissingObject(storage.pathOf(fileName(file.last + 1)))
    if (problem !== null) report(problem)
    chains.push({ files, throughMs: end.throughMs })
    files = []
  }
  return { chains, problems, hasEnd, forksMs }
}

function continues(start: readonly LogPosition[], before: readonly LogPosition[]): boolean {
  const end = start.length === 2 * before.length - 1 ? inherited(before, start.length) : before
  const differs = ({ index, fingerprint }: LogPosition, log: number) =>
    index === end[log]!.index && fingerprint && end[log]!.fingerprint && fingerprint !== end[log]!.fingerprint
  return start.length === end.length && isBefore(start, end) && !start.some(differs)
}

async function check(
  storage: Storage,
  file: ArchiveFile,
  isThorough: boolean,
  chunks?: AsyncIterable<Buffer>,
): Promise<Checked> {
  const end = startOf(file.header)
  try {
    for await (const block of readBlocks(storage, file, chunks)) {
      if (isThorough) await checkBlock(storage, file.header, block, end)
      advance(end, block)
    }
    return { end, problem: null }
  } catch (error) {
    return { end, problem: ifUnreadable(errorIn(storage, file, error), storage.pathOf(file.name)) }
  }
}

async function checkBlock(storage: Storage, header: Header, { excerpts }: Block, { positions }: FileEnd) {
  for (const excerpt of excerpts) {
    const [first] = entriesOf(excerpt)
    const expected = positions[excerpt.log]!.index + 1
    if (first?.index !== expected) throw new Malformed(`entry ${expected} of log ${excerpt.log} is missing`)
    // The entry of an image has an excerpt of its own.
    const image = imageOf(first)
    if (image !== null)
      for await (const _ of readImage(storage, imageName(header, excerpt.log, expected), image));
  }
}
