import { RoundhouseError } from '../../base/errors.ts'
import { type Bytes, fromLatin1 } from '../../base/lib/bytes.ts'
import { settled } from '../../base/lib/deferred.ts'
import { disposable } from '../../base/lib/disposable.ts'
import type { ImageStore, ImageUpload } from '../../cluster/shard/ports.ts'
import type { Image } from '../../core/keyspace/rows/image.ts'
import type { Disk } from '../log/ports.ts'
import { isNoSpace } from '../no-space.ts'
import { imageDirectory, imagesDirectory } from './image-blocks.ts'
import { CheckedUpload, type CheckRecords } from './image-upload.ts'

/** The files of images: images/<id>/<part>. Nothing on disk says whether an image is complete; shard/catch-up/images.ts knows. */
export class ImageFiles implements ImageStore {
  private readonly disk: Disk
  private readonly checkRecords: CheckRecords

  constructor(disk: Disk, checkRecords: CheckRecords) {
    this.disk = disk
    this.checkRecords = checkRecords
  }

  upload(id: string): ImageUpload {
    return new CheckedUpload(id, this, this.checkRecords)
  }

  index(image: Image): Promise<void> {
    return this.checkRecords(
      image,
      (image.partitions ?? []).map(([row, value]) => [row, fromLatin1(value)]),
    )
  }

  list(): readonly string[] {
    return this.disk.list(imagesDirectory)
  }

  write(id: string, part: string, position: number, chunks: readonly Bytes[]): Promise<void> {
    return named(id, async () => {
      if (position === 0) this.disk.makeDirectory(imageDirectory(id))
      const file = this.disk.open(`${imageDirectory(id)}/${part}`, { create: position === 0 })
      try {
        await settled(done => file.commit(position, chunks, done))
      } finally {
        file.close()
      }
    })
  }

  seal(id: string): Promise<void> {
    return named(id, async () => {
      this.disk.makeDirectory(imageDirectory(id))
      for (const directory of [imageDirectory(id), imagesDirectory, ''])
        await settled(done => this.disk.syncDirectoryAsync(directory, done))
    })
  }

  read(id: string, part: string, position: number, length: number): Bytes {
    try {
      const file = this.disk.open(`${imageDirectory(id)}/${part}`)
      try {
        return disposable(file.read(position, length))
      } finally {
        file.close()
      }
    } catch (error) {
      throw errorOf(id, error as Error)
    }
  }

  remove(id: string): Promise<void> {
    return named(id, () => settled(done => this.disk.removeAsync(imageDirectory(id), done)))
  }
}

async function named(id: string, work: () => Promise<void>): Promise<void> {
  try {
    await work()
  } catch (error) {
    throw errorOf(id, error as Error)
  }
}

/** Not even a failed sync stops the node: the image is discarded, and nothing refers to it yet. */
function errorOf(id: string, error: Error): RoundhouseError {
  const why = error.message
  if (isNoSpace(error)) return new RoundhouseError('NO_SPACE', { what: 'the data of a restore', why })
  return new RoundhouseError('NOT_READY', { why: `it cannot use ${imageDirectory(id)}: ${why}` })
}
