/** The end of an archive, to which its writer adds one file per round. */
import { isError, nullIf } from '../../base/errors.ts'
import { inherited, type LogPosition } from '../../cluster/shard/archive/excerpts.ts'
import { MissingObject, type Storage } from '../objects/storage.ts'
import {
  advance,
  type Block,
  encodeBlock,
  encodeHeader,
  errorIn,
  type FileEnd,
  formatFor,
  type Header,
  readBlocks,
  readHeader,
  startOf,
  withHeader,
} from './format.ts'
import { itemWriter } from './items.ts'
import { fileName, filesIn, type ListedFile, type Logs } from './names.ts'

export interface TailOptions {
  readonly storage: Storage
  readonly compresses: boolean
  /** The fields that all files of this writer share. */
  readonly identity: Required<Pick<Header, 'cluster_id' | 'archive_id' | 'writer' | 'nonce'>>
  readonly onStored: (name: string, header: Header, block: Block) => void
}

/** Another process has added to the archive, or may have. */
export class Overtaken extends Error {}

/** After any rejection, it must be opened again. */
export class Tail {
  /** The run that the archive ends in. Null if there is none to continue. */
  run: string | null = null
  /** See `Header.doublings`. */
  doublings = 0
  /** The number of the last round, or 0. */
  sequence = 0
  /** The writer of the last file, if that is known. */
  lastWriter: Pick<Header, 'writer' | 'nonce'> = {}
  private readonly options: TailOptions
  private end: FileEnd = { throughMs: 0, positions: [] }
  private lastBytes = 0

  private constructor(options: TailOptions) {
    this.options = options
  }

  static async open(options: TailOptions): Promise<Tail> {
    const tail = new Tail(options)
    for (const file of filesIn(await options.storage.list()).reverse()) if (await tail.resume(file)) break
    return tail
  }

  /** Returns false if the file has no header yet. */
  private async resume(file: ListedFile): Promise<boolean> {
    const { storage, identity } = this.options
    try {
      const header = await readHeader(storage, file, identity.cluster_id)
      if (header === null) return false
      this.lastWriter = header
      this.end = startOf(header)
      const blocks = readBlocks(storage, withHeader(file, header))
      let next = await blocks.next()
      for (; next.done !== true; next = await blocks.next()) advance(this.end, next.value)
      this.lastBytes = next.value
      this.run = header.run
      this.doublings = header.doublings ?? 0
    } catch (error) {
      // Only damage ends the run. After a failure of the storage, or for want of a key, the file is read again.
      if (error instanceof MissingObject || !isError(errorIn(storage, file, error), 'CORRUPT')) throw error
    }
    this.sequence = file.last
    return true
  }

  /** By log, the last durable entry. */
  get positions(): readonly LogPosition[] {
    return this.end.positions
  }

  get throughMs(): number {
    return this.end.throughMs
  }

  /** Whether the archive is empty, or this writer has stored its last file. */
  get isOwn(): boolean {
    const { writer, nonce } = this.options.identity
    return this.sequence === 0 || (this.lastWriter.writer === writer && this.lastWriter.nonce === nonce)
  }

  async startRun(run: string, positions: readonly LogPosition[], forkMs: number | null): Promise<void> {
    const start = { throughMs: 0, positions: [...positions] }
    await this.store({ run, ...(forkMs !== null && { fork_ms: forkMs }) }, start, {
      throughMs: 0,
      excerpts: [],
    })
  }

  /** Resolves once the block is durable. Throws Overtaken. */
  append(block: Block): Promise<void> {
    return this.store({ run: this.run!, doublings: this.doublings }, this.end, block)
  }

  /** Like `append`, but the file has the logs of the children. Every shard's position must be its last entry. */
  appendDoubled({ throughMs }: Block): Promise<void> {
    const start = { ...this.end, positions: inherited(this.positions, 2 * this.positions.length - 1) }
    return this.store({ run: this.run!, doublings: this.doublings + 1 }, start, { throughMs, excerpts: [] })
  }

  private async store(logs: Logs & Pick<Header, 'fork_ms'>, start: FileEnd, block: Block): Promise<void> {
    const { run, doublings = 0, ...fork } = logs
    const { storage, compresses, identity, onStored } = this.options
    const sequence = this.sequence + 1
    const header: Header = {
      format: formatFor(doublings),
      ...identity,
      run,
      sequence,
      previous_bytes: this.lastBytes,
      through_ms: start.throughMs,
      positions: start.positions.map(({ index, term }) => ({ index, term })),
      clocks: start.positions.map(({ clockMs = 0 }) => clockMs),
      fingerprints: start.positions.map(({ fingerprint = 0 }) => fingerprint),
      ...fork,
      ...(doublings > 0 && { doublings }),
    }
    let bytes = 0
    // This is the fence: of all writers that have seen the same end, only one can add to it.
    const isCreated = await storage.create(fileName(sequence), async write => {
      const append = itemWriter(frame => {
        bytes += frame.length
        return write(frame)
      }, compresses)
      await append(encodeHeader(header))
      await append(encodeBlock(block))
    })
    if (!isCreated) throw new Overtaken()
    advance(start, block)
    this.end = start
    this.run = run
    this.doublings = doublings
    this.sequence = sequence
    this.lastWriter = identity
    this.lastBytes = bytes
    onStored(fileName(sequence), header, block)
  }
}

/** The ID under which the archive in `storage` was last written, or null. */
export async function archiveIdIn(storage: Storage, clusterId: string): Promise<string | null> {
  for (const file of filesIn(await storage.list()).reverse()) {
    const header = await readHeader(storage, file, clusterId).catch(nullIf('CORRUPT'))
    if (header !== null) return header.archive_id
  }
  return null
}
