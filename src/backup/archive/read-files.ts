/** Reads many files of an archive in order, while its writer may be merging them. */
import { MissingObject, type Storage } from '../objects/storage.ts'
import { type ArchiveFile, type Block, readBlocks, readHeader, withHeader } from './format.ts'
import { filesIn, type ListedFile } from './names.ts'

const aheadCountMax = 16
const aheadBytesMax = 8 * 1024 * 1024

/** Returns a function that reads one of the files, and starts to read those that follow it. Most are small, and a request is slow. */
export function readingAhead(storage: Storage, files: readonly ListedFile[]) {
  const started = new Map<number, AsyncGenerator<Buffer>>()
  const start = ({ name }: ListedFile) => {
    const chunks = storage.read(name)
    const first = chunks.next()
    // The file may never be needed.
    first.catch(() => {})
    return (async function* () {
      const { done, value } = await first
      if (done !== true) yield value
      yield* chunks
    })()
  }
  return (position: number): AsyncGenerator<Buffer> => {
    const chunks = started.get(position) ?? start(files[position]!)
    for (const each of started.keys()) if (each <= position) started.delete(each)
    let bytes = 0
    for (const [i, file] of files.slice(position + 1, position + 1 + aheadCountMax).entries()) {
      bytes += file.storedBytes
      if (bytes <= aheadBytesMax && !started.has(position + 1 + i)) started.set(position + 1 + i, start(file))
    }
    return chunks
  }
}

/**
 * Yields the blocks of the files from position `first` on. If a file has been merged since it was listed, it reads the merged
 * one, so a block can come twice. Throws as `Storage.read` does.
 */
export async function* readFiles(
  storage: Storage,
  files: readonly ArchiveFile[],
  first: number,
): AsyncGenerator<{ readonly position: number; readonly file: ArchiveFile; readonly block: Block }> {
  const read = readingAhead(storage, files)
  let mergedThrough = 0
  for (const [position, file] of files.entries()) {
    if (position < first || file.last <= mergedThrough) continue
    try {
      for await (const block of readBlocks(storage, file, read(position))) yield { position, file, block }
    } catch (error) {
      const merged = error instanceof MissingObject ? await replacementOf(storage, file) : null
      if (merged === null) throw error
      for await (const block of readBlocks(storage, merged)) yield { position, file: merged, block }
      mergedThrough = merged.last
    }
  }
}

async function replacementOf(storage: Storage, file: ArchiveFile): Promise<ArchiveFile | null> {
  const files = filesIn(await storage.list())
  const found = files.find(({ sequence, last }) => sequence <= file.sequence && last >= file.last)
  const header = found && (await readHeader(storage, found, file.header.cluster_id))
  return header?.run === file.header.run ? withHeader(found!, header) : null
}
