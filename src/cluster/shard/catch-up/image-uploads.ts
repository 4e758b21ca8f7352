import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { Leases } from '../../../base/transfer/leases.ts'
import type { Image, ImageKind } from '../../../core/keyspace/rows/image.ts'
import type { ImageUpload } from '../ports.ts'
import type { Images } from './images.ts'

export interface ImageChunk {
  /** Chosen by the client. */
  readonly id: string
  /** The total size of the earlier chunks, of all parts. */
  readonly position: number
  readonly part: string
  readonly data: Bytes
  readonly crc: number
}

interface Upload {
  readonly files: ImageUpload
  /** The size of the chunks so far. */
  bytes: number
  /** Requests run one at a time, because a retry may overtake its first attempt. After a failure, all later ones report it. */
  last: Promise<unknown>
  /** Set by the first request to finish it. */
  image: Promise<Image> | null
  /** The image is stored or abandoned, and so belongs to `Images`, which may need it for an entry. */
  isOver: boolean
  /** The requests that are running or waiting. */
  requests: number
}

const uploadsMax = 64

/** The images that clients are sending to this node. Every request can be repeated, and any failure ends the upload. */
export class ImageUploads {
  readonly leases: Leases<Upload>
  private readonly images: Images

  constructor(images: Images, clock: Clock) {
    this.images = images
    this.leases = new Leases({
      clock,
      isInUse: ({ requests }) => requests > 0,
      free: (upload, id) => this.abandon(upload, id),
    })
  }

  write({ id, position, part, data, crc }: ImageChunk): Promise<void> {
    if (position === 0 && this.leases.get(id) === undefined) this.start(id)
    const upload = this.leases.use(id)
    return this.inTurn(upload, id, async () => {
      if (position < upload.bytes && position + data.length <= upload.bytes) return
      if (position !== upload.bytes || upload.image !== null || data.length === 0)
        throw new RoundhouseError('INVALID_ARGUMENT', {
          what: `chunk of ${data.length} bytes at ${position}`,
          accepted: `the data at ${upload.bytes} of an unfinished image`,
        })
      this.images.requireSpace()
      await upload.files.write(part, data, crc)
      upload.bytes += data.length
    })
  }

  /** `bytes` is the total size of the chunks. */
  finish(id: string, bytes: number, revision: number, kind?: ImageKind): Promise<Image> {
    const upload = this.leases.use(id)
    upload.image ??= this.inTurn(upload, id, async () => {
      if (!Number.isSafeInteger(2 * revision))
        throw new RoundhouseError('INVALID_ARGUMENT', {
          what: `revision ${revision}`,
          accepted: 'below 2^52',
        })
      if (bytes !== upload.bytes) {
        const what = `${upload.bytes} of ${bytes} bytes have arrived`
        throw new RoundhouseError('CORRUPT', { where: 'the upload of a restore', what })
      }
      const image = await upload.files.finish(revision, kind)
      this.images.stored(id)
      upload.isOver = true
      return image
    })
    return upload.image
  }

  private start(id: string): void {
    if (this.leases.size >= uploadsMax)
      throw new RoundhouseError('OVERLOADED', { what: 'uploads of images', max: uploadsMax })
    const files = this.images.startUpload(id)
    this.leases.set(id, { files, bytes: 0, last: Promise.resolve(), image: null, isOver: false, requests: 0 })
  }

  private inTurn<Result>(upload: Upload, id: string, work: () => Promise<Result>): Promise<Result> {
    upload.requests++
    const result = upload.last.then(work)
    upload.last = result
    void result
      .catch(() => this.abandon(upload, id))
      .then(() => {
        upload.requests--
        if (this.leases.get(id) === upload) this.leases.use(id)
      })
    return result
  }

  private abandon(upload: Upload, id: string): void {
    if (!upload.isOver) this.images.discard(id)
    upload.isOver = true
  }
}
