/**
 * Merges the files of single rounds, so that an archive of a week has thousands of files instead of 600,000.
 *
 * The merged file is created first, and hides the others (names.ts). A later pass reads it back and only then deletes them, so a
 * listing always has one or the other. The newest file is never merged, because its successor's name is the fence.
 */

import { crc32 } from '@node-rs/crc32'
import { isError } from '../../base/errors.ts'
import { emptyBytes } from '../../base/lib/bytes.ts'
import { inParallel } from '../../base/lib/in-parallel.ts'
import { isUnreadable } from '../objects/encryption.ts'
import type { Listing } from '../objects/ports.ts'
import { MissingObject, type Storage } from '../objects/storage.ts'
import {
  type ArchiveFile,
  type Block,
  encodeBlock,
  encodeHeader,
  formatFor,
  type Header,
  isAppended,
  readBlocks,
  readHeader,
  withHeader,
} from './format.ts'
import { itemWriter } from './items.ts'
import { allFilesIn, fileName, filesIn, isOpen, type ListedFile } from './names.ts'
import { readingAhead } from './read-files.ts'

export const mergeLimits = {
  countMax: 300,
  bytesMax: 64 * 1024 * 1024,
  /** A larger file stays as it is, so that a cluster under heavy load does not upload everything twice. */
  fileBytesMax: 4 * 1024 * 1024,
}
const headersAtOnce = 16

export interface MergerOptions {
  readonly storage: Storage
  readonly clusterId: string
  readonly compresses: boolean
  readonly limits?: typeof mergeLimits
}

interface Known {
  /** The same in files that can be merged with each other. Null if the file cannot be merged. */
  readonly series: string | null
  /** The checksum of the positions at which it starts. */
  readonly start?: number
  /** The block of a round without entries, which need not be read again. */
  readonly idle?: Block
}

const seriesOf = ({ run, doublings = 0 }: Header) => `${run} ${doublings}`

const checksumOf = ({ run, positions }: Pick<Header, 'run' | 'positions'>) =>
  crc32(`${run} ${positions.map(({ index }) => index).join()}`)

/** A file does not start where the one before it ends. */
class Discontinuity extends Error {}

export class Merger {
  /** The error of each file that was found damaged, by name. */
  readonly damaged = new Map<string, string>()
  private readonly options: MergerOptions
  private readonly known = new Map<string, Known>()
  private run: string | null = null

  constructor(options: MergerOptions) {
    this.options = options
  }

  /** Call it for each file that this process stores while merging is allowed. An idle cluster then reads almost nothing. */
  noteStored(name: string, header: Header, block: Block): void {
    const { run } = header
    // Storage that was emptied has the same names again, in another run.
    if (run !== this.run) this.known.clear()
    this.run = run
    this.known.set(name, {
      series: seriesOf(header),
      start: checksumOf(header),
      ...(block.excerpts.length === 0 && { idle: block }),
    })
  }

  /** One pass over a new listing. Calls must not overlap. It stops early unless `isWanted`, and throws if the storage fails. */
  async merge(listing: Listing, isWanted: () => boolean): Promise<void> {
    const files = filesIn(listing)
    const names = new Set(files.map(({ name }) => name))
    for (const name of this.known.keys())
      if (!names.has(name) && name < (files.at(-1)?.name ?? '')) this.known.delete(name)
    const hidden = allFilesIn(listing).filter(({ name }) => !names.has(name))
    // Storage that rejects deletions must not stop the merging. The newest go first, so an undeletable file delays no later one.
    try {
      for (const file of hidden.length === 0 ? [] : files.toReversed()) {
        const replaced = hidden.filter(({ sequence, last }) => sequence >= file.sequence && last <= file.last)
        if (replaced.length > 0 && file.last > file.sequence && isWanted())
          await this.keepEither(file, replaced)
      }
    } finally {
      for (const group of await this.groupsOf(files)) if (isWanted()) await this.mergeGroup(group)
    }
  }

  /** Deletes the replaced files if the merged one is intact. A damaged one would hide them, so it goes if they are complete. */
  private async keepEither(merged: ListedFile, replaced: readonly ListedFile[]): Promise<void> {
    const { storage } = this.options
    if (this.damaged.has(merged.name)) return
    try {
      for await (const _ of readBlocks(storage, await this.opened(merged)));
    } catch (error) {
      const rounds = new Set(replaced.flatMap(({ sequence, last }) => (sequence === last ? [sequence] : [])))
      const isDamaged = isError(error, 'CORRUPT') && !(error instanceof MissingObject)
      if (isDamaged && rounds.size > merged.last - merged.sequence) await storage.remove([merged.name])
      else this.noteDamage(merged, error)
      return
    }
    await storage.remove(replaced.map(({ name }) => name))
  }

  /** The sequences of small files of one series that are complete: they are at a limit, or something else follows them. */
  private async groupsOf(files: readonly ListedFile[]): Promise<ListedFile[][]> {
    const { countMax, bytesMax, fileBytesMax } = this.options.limits ?? mergeLimits
    const isSmall = (file: ListedFile) =>
      file.last === file.sequence &&
      file.storedBytes < fileBytesMax &&
      !isOpen(file) &&
      !this.damaged.has(file.name)
    const unknown = files.filter(file => isSmall(file) && !this.known.has(file.name))
    await inParallel(unknown, headersAtOnce, file =>
      this.opened(file).then(
        ({ header }) => {
          this.known.set(file.name, {
            series: isAppended(header) ? null : seriesOf(header),
            start: checksumOf(header),
          })
        },
        error => this.noteDamage(file, error),
      ),
    )
    const seriesIn = (file: ListedFile) =>
      isSmall(file) ? (this.known.get(file.name)?.series ?? null) : null
    const groups: ListedFile[][] = []
    let [group, bytes] = [[] as ListedFile[], 0]
    for (const file of files) {
      const last = group.at(-1)
      const isFull = group.length >= countMax || bytes >= bytesMax
      if (
        last !== undefined &&
        (isFull || seriesIn(file) !== seriesIn(last) || file.sequence !== last.last + 1)
      ) {
        if (group.length > 1) groups.push(group)
        ;[group, bytes] = [[], 0]
      }
      if (seriesIn(file) === null) continue
      group.push(file)
      bytes += file.storedBytes
    }
    return groups
  }

  private async mergeGroup(group: readonly ListedFile[]): Promise<void> {
    const { storage, compresses } = this.options
    const idleOf = ({ name }: ListedFile) => this.known.get(name)?.idle
    const unread = group.filter(file => idleOf(file) === undefined)
    const read = readingAhead(storage, unread)
    let current = group[0]!
    const creating = async () => {
      const { header } = await this.opened(current)
      await storage.create(fileName(current.sequence, group.at(-1)!.last), async write => {
        const append = itemWriter(write, compresses)
        await append(encodeHeader({ ...header, format: formatFor(header.doublings) }))
        // Consecutive blocks without entries are reduced to the last, so a roll-forward stops in front of the same entries.
        let idle: Block | null = null
        const end = { run: header.run, positions: [...header.positions] }
        for (current of group) {
          // A late request of a writer can create a file under a number that has been pruned, with other entries than the original.
          if (checksumOf(end) !== this.known.get(current.name)?.start) throw new Discontinuity()
          const known = idleOf(current)
          const blocks = known
            ? [known]
            : readBlocks(storage, withHeader(current, header), read(unread.indexOf(current)))
          for await (const block of blocks) {
            for (const { log, last } of block.excerpts) end.positions[log] = last
            const isIdle: boolean = block.excerpts.length === 0
            if (!isIdle)
              for (const each of idle === null ? [block] : [idle, block]) await append(encodeBlock(each))
            idle = isIdle ? block : null
          }
        }
        if (idle !== null) await append(encodeBlock(idle))
        await append(emptyBytes)
      })
    }
    await creating().catch(error => {
      if (!(error instanceof Discontinuity)) return this.noteDamage(current, error)
      // The next pass merges without the late file, which no backup needs. A new run may have cleared `known` instead.
      const late = group[group.indexOf(current) - 1] ?? current
      if (this.known.has(current.name)) this.known.set(late.name, { series: null })
    })
  }

  private async opened(file: ListedFile): Promise<ArchiveFile> {
    const { storage, clusterId } = this.options
    const header = await readHeader(storage, file, clusterId)
    if (header === null) throw storage.corrupt(file.name, 'its header is truncated')
    return withHeader(file, header)
  }

  /** Throws any other error. */
  private noteDamage({ name }: ListedFile, error: unknown): void {
    // It was pruned or merged since the listing. If a backup still needs it, the next check reports that (coverage.ts).
    if (error instanceof MissingObject) return
    if (!isUnreadable(error)) throw error
    this.damaged.set(name, error.message)
  }
}
