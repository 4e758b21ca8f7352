/** The end of an archive, where its writer appends. */
import { isError } from '../errors.ts'
import type { Clock } from '../lib/clock.ts'
import type { LogPosition } from '../shard/archive/slices.ts'
import {
  archiveFormat,
  type Block,
  encodeBlock,
  encodeHeader,
  type FileEnd,
  fileName,
  filesAmong,
  type Header,
  type ListedFile,
  readBlocks,
  readHeader,
  startOf,
} from './format.ts'
import { ItemWriter } from './items.ts'
import type { ArchiveStorage } from './ports.ts'

export const fileLimits = {
  bytesMax: 32 * 1024 * 1024,
  /** A file that has entries is completed at this age, so that a copy of the complete files is never far behind. */
  ageMsMax: 5 * 60_000,
  idleAgeMsMax: 24 * 3_600_000,
}

export interface TailOptions {
  readonly storage: ArchiveStorage
  readonly clock: Pick<Clock, 'now'>
  readonly clusterId: string
  readonly archiveId: string
  readonly limits?: typeof fileLimits | undefined
}

/** After any rejection, the files must be opened again. */
export class Tail {
  /** The run that the archive ends in. Null if there is none to continue. */
  run: string | null = null
  private readonly options: TailOptions
  private end: FileEnd = { bytes: 0, throughMs: 0, positions: [] }
  private sequence = 0
  /** The files that the next one completes. */
  private unfinished: readonly ListedFile[] = []
  private file: { readonly items: ItemWriter; readonly startedMs: number; hasEntries: boolean } | null = null

  private constructor(options: TailOptions) {
    this.options = options
  }

  /** The caller must be the only writer by now. It never appends to an existing file, which its predecessor may still do once. */
  static async open(options: TailOptions): Promise<Tail> {
    const tail = new Tail(options)
    const files = filesAmong(await options.storage.list())
    while (files.length > 0 && !(await tail.resume(files.at(-1)!)))
      await options.storage.remove(files.pop()!.name)
    tail.unfinished = files.filter(({ isOpen }) => isOpen)
    return tail
  }

  /** Returns false if the file has no header yet. */
  private async resume(file: ListedFile): Promise<boolean> {
    const { storage, clusterId } = this.options
    try {
      const header = await readHeader(storage, file, clusterId)
      if (header === null) return false
      this.run = header.run
      this.end = startOf(header)
      for await (const _ of readBlocks(storage, { name: file.name, header, bytes: null }, this.end));
    } catch (error) {
      // The run continues in front of the damage if the nodes still have those entries.
      if (!isError(error, 'CORRUPT')) throw error
    }
    // The nodes will free what was read here, which the previous writer may not have synced.
    if (this.run !== null && file.isOpen) await storage.sync(file.name)
    this.sequence = file.sequence
    return true
  }

  /** By log, the last durable entry. */
  get positions(): readonly LogPosition[] {
    return this.end.positions
  }

  get throughMs(): number {
    return this.end.throughMs
  }

  async startRun(run: string, positions: readonly LogPosition[]): Promise<void> {
    this.run = run
    this.end = { bytes: this.end.bytes, throughMs: 0, positions: [...positions] }
    await this.startFile()
  }

  /** Resolves once the block is durable. */
  async append(block: Block): Promise<void> {
    const file = this.file ?? (await this.startFile())
    await file.items.append(encodeBlock(block))
    this.end.bytes = file.items.bytes
    this.end.throughMs = block.throughMs
    for (const { log, last } of block.slices) this.end.positions[log] = last
    file.hasEntries ||= block.slices.length > 0
    const { clock, limits = fileLimits } = this.options
    const ageMsMax = file.hasEntries ? limits.ageMsMax : limits.idleAgeMsMax
    if (file.items.bytes >= limits.bytesMax || clock.now() - file.startedMs >= ageMsMax)
      await this.startFile()
  }

  private async startFile(): Promise<NonNullable<Tail['file']>> {
    const { storage, clock, clusterId, archiveId } = this.options
    const sequence = ++this.sequence
    const items = new ItemWriter(storage, fileName(sequence, true))
    const header: Header = {
      format: archiveFormat,
      cluster_id: clusterId,
      archive_id: archiveId,
      run: this.run!,
      sequence,
      previous_bytes: this.end.bytes,
      through_ms: this.end.throughMs,
      positions: this.end.positions,
    }
    await items.append(encodeHeader(header))
    this.end.bytes = items.bytes
    // A file is complete only once the next one exists, so a reader notices if the newest file is missing.
    for (const each of this.unfinished) await storage.rename(each.name, fileName(each.sequence, false))
    this.unfinished = [{ name: items.name, sequence, isOpen: true }]
    this.file = { items, startedMs: clock.now(), hasEntries: false }
    return this.file
  }
}

/** The ID under which the archive in `storage` was last written, or null. */
export async function archiveIdIn(storage: ArchiveStorage, clusterId: string): Promise<string | null> {
  for (const file of filesAmong(await storage.list()).reverse()) {
    const header = await readHeader(storage, file, clusterId).catch(error => {
      if (isError(error, 'CORRUPT')) return null
      throw error
    })
    if (header !== null) return header.archive_id
  }
  return null
}
