import { damagedPart, downloadPart, type Source } from '../../base/transfer/download.ts'
import { entriesOf, imageOf, type ReadExcerpt } from '../../cluster/shard/archive/excerpts.ts'
import { imageTransfer } from '../../cluster/shard/catch-up/images.ts'
import type { Image } from '../../core/keyspace/rows/image.ts'
import { StorageError } from '../objects/ports.ts'
import type { Storage } from '../objects/storage.ts'
import { itemWriter } from './items.ts'
import { imageName, type Logs } from './names.ts'
import type { ArchiveSource } from './ports.ts'

const chunkBytes = 1024 * 1024
/** Each attempt may go to another node. */
const attemptsMax = 5

interface ImageCopiesOptions {
  readonly storage: Storage
  readonly source: Pick<ArchiveSource, 'readChunk'>
  readonly compresses: boolean
}

/** Copies the images of a restore into one run of an archive, one at a time, while the entries of other shards continue. */
export class ImageCopies {
  private readonly options: ImageCopiesOptions
  private readonly logs: Logs
  private readonly onCopied: () => void
  /** By log: the entry whose image was last attempted. */
  private readonly latest = new Map<number, { readonly index: number; failures: number; isCopied: boolean }>()
  private copying: Promise<void> | null = null
  private failure: Error | null = null
  private isStopped = false

  constructor(options: ImageCopiesOptions, logs: Logs, onCopied: () => void) {
    this.options = options
    this.logs = logs
    this.onCopied = onCopied
  }

  /** Says whether the image of the excerpt's entry is durable, and starts copying it otherwise. Throws a failure of the storage. */
  request(excerpt: ReadExcerpt): 'copied' | 'pending' | 'lost' {
    if (this.failure !== null) throw this.failure
    const { log, last } = excerpt
    if (this.latest.get(log)?.index !== last.index)
      this.latest.set(log, { index: last.index, failures: 0, isCopied: false })
    const state = this.latest.get(log)!
    if (state.isCopied) return 'copied'
    if (state.failures >= attemptsMax) return 'lost'
    this.copying ??= this.copy(excerpt, imageOf(entriesOf(excerpt)[0]!)!).then(
      () => {
        state.isCopied = true
        this.copying = null
        this.onCopied()
      },
      (error: Error) => {
        if (error instanceof StorageError) this.failure = error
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

  private async copy({ log, last, node }: ReadExcerpt, image: Image): Promise<void> {
    const { storage, compresses } = this.options
    const source: Source = {
      description: `of an image on ${node}`,
      read: chunk => this.options.source.readChunk(node, imageTransfer(image.id), chunk),
      checkWanted: () => {
        if (this.isStopped) throw new Error('the archive has stopped')
      },
    }
    const name = imageName(this.logs, log, last.index)
    // If the file exists, the same image was copied before. That can take so long that its writer has to open the archive again.
    if ((await storage.names()).includes(name)) return
    await storage.create(name, async write => {
      const append = itemWriter(write, compresses)
      for (const part of image.parts)
        if (!(await downloadPart(source, part, chunkBytes, append))) throw damagedPart(source, part.name)
    })
  }
}
