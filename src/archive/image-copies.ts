import type { Image } from '../keyspace/rows/image.ts'
import type { Random } from '../lib/prng.ts'
import { entriesOf, imageOf, type ReadSlice } from '../shard/archive/slices.ts'
import { imageTransfer } from '../shard/catch-up/images.ts'
import { damagedPart, downloadPart, type Source } from '../transfer/download.ts'
import { draftName, imageName, isDraftOf } from './format.ts'
import { ItemWriter } from './items.ts'
import type { ArchiveSource, ArchiveStorage } from './ports.ts'

const chunkBytes = 1024 * 1024
/** Each attempt may go to another node. */
const attemptsMax = 5

interface ImageCopiesOptions {
  readonly storage: ArchiveStorage
  readonly source: ArchiveSource
  readonly random: Random
}

/** The storage has failed, and not the node. */
class StorageFailure extends Error {}

/** Copies the images of a restore into one run of an archive, one at a time, while the entries of other shards continue. */
export class ImageCopies {
  private readonly storage: ArchiveStorage
  private readonly source: ArchiveSource
  private readonly random: Random
  private readonly run: string
  private readonly onCopied: () => void
  /** By log: the entry whose image was last attempted. */
  private readonly latest = new Map<number, { readonly index: number; failures: number; isCopied: boolean }>()
  private copying: Promise<void> | null = null
  private failure: Error | null = null
  private isStopped = false

  constructor({ storage, source, random }: ImageCopiesOptions, run: string, onCopied: () => void) {
    this.storage = storage
    this.source = source
    this.random = random
    this.run = run
    this.onCopied = onCopied
  }

  /** Says whether the image of the slice's entry is durable, and starts copying it otherwise. Throws a failure of the storage. */
  request(slice: ReadSlice): 'copied' | 'pending' | 'lost' {
    if (this.failure !== null) throw this.failure
    const { log, last } = slice
    if (this.latest.get(log)?.index !== last.index)
      this.latest.set(log, { index: last.index, failures: 0, isCopied: false })
    const state = this.latest.get(log)!
    if (state.isCopied) return 'copied'
    if (state.failures >= attemptsMax) return 'lost'
    this.copying ??= this.copy(slice, imageOf(entriesOf(slice)[0]!)!).then(
      () => {
        state.isCopied = true
        this.copying = null
        this.onCopied()
      },
      (error: Error) => {
        if (error instanceof StorageFailure) this.failure = error
        else state.failures++
        this.copying = null
      },
    )
    return 'pending'
  }

  async stop(): Promise<void> {
    this.isStopped = true
    await this.copying
  }

  private async copy({ log, last, node }: ReadSlice, image: Image): Promise<void> {
    const stored = <Result>(work: Promise<Result>) =>
      work.catch((error: Error) => {
        throw new StorageFailure(error.message)
      })
    const { storage } = this
    const name = imageName(this.run, log, last.index)
    // A writer that has been replaced may still be here after its successor has stored the entry. So each copy has a name of
    // its own, and only a complete one gets the final name. If a successor's unfinished copy is removed, it starts again.
    const file = new ItemWriter(storage, draftName(name, Buffer.from(this.random.bytes(8)).toString('hex')))
    for (const each of await stored(storage.list()))
      if (isDraftOf(name, each)) await stored(storage.remove(each))
    const source: Source = {
      description: `of an image on ${node}`,
      read: chunk => this.source.readChunk(node, imageTransfer(image.id), chunk),
      checkWanted: () => {
        if (this.isStopped) throw new Error('the archive has stopped')
      },
    }
    for (const part of image.parts)
      if (!(await downloadPart(source, part, chunkBytes, bytes => stored(file.append(bytes)))))
        throw damagedPart(source, part.name)
    if (file.bytes > 0) await stored(storage.rename(file.name, name))
  }
}
