/** Creates one object in a bucket: with a single request, or as a multipart upload once it outgrows the first part. */
import { randomBytes } from 'node:crypto'
import type { Bytes } from '../../base/lib/bytes.ts'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import type { BucketRequests, Request } from './bucket-requests.ts'
import { type Fill, StorageError } from './ports.ts'

const mib = 1024 * 1024
const equalPartsMax = 9_000

/**
 * S3 accepts at most 10,000 parts, each but the last of 5 MiB to 5 GiB, and Cloudflare R2 requires those to be equal. They grow
 * only in an object that is far longer than expected, which would otherwise fail in every store.
 */
export function partBytesOf(number: number, expectedBytes: number): number {
  const equalMib = Math.max(5, Math.ceil((1.5 * expectedBytes) / equalPartsMax / mib))
  return mib * Math.min(4_095, equalMib * 2 ** Math.max(0, Math.ceil((number - equalPartsMax) / 100)))
}

const partsInFlightMax = 2
const firstBufferBytes = 4_096
/** The metadata by which a writer recognizes its own object. */
const tokenKey = 'roundhouse-upload'

export class BucketUpload {
  private readonly requests: BucketRequests
  private readonly name: string
  private readonly object: { readonly Bucket: string; readonly Key: string }
  private readonly expectedBytes: number
  private readonly metadata = { [tokenKey]: randomBytes(16).toString('hex') }
  private buffer = Buffer.allocUnsafeSlow(firstBufferBytes)
  private bufferedBytes = 0
  private isMultipart = false
  private uploadId: string | null = null
  /** The ETag of each part. */
  private readonly parts: Promise<string>[] = []

  constructor(requests: BucketRequests, name: string, object: BucketUpload['object'], expectedBytes: number) {
    this.expectedBytes = expectedBytes
    this.requests = requests
    this.name = name
    this.object = object
  }

  /** See `ObjectStore.create`. */
  async run(fill: Fill): Promise<boolean> {
    let isCreated = false
    try {
      await fill(bytes => this.write(bytes))
      isCreated = await this.finish()
      return isCreated
    } finally {
      const { object, uploadId: UploadId } = this
      if (!isCreated && UploadId !== null) {
        // S3 would store and bill the parts forever, including one that arrives after the abort. In MinIO, not even
        // a second abort removes that one.
        await Promise.allSettled(this.parts)
        await this.requests.cleanUp((s3, limit) => s3.abortMultipartUpload({ ...object, UploadId }, limit))
      }
    }
  }

  private async write(bytes: Bytes): Promise<void> {
    for (let at = 0; at < bytes.length; ) {
      if (this.bufferedBytes === partBytesOf(this.parts.length + 1, this.expectedBytes)) await this.sendPart()
      const partBytes = partBytesOf(this.parts.length + 1, this.expectedBytes)
      const end = Math.min(partBytes, this.bufferedBytes + bytes.length - at)
      if (end > this.buffer.length) {
        const [old, isLarge] = [this.buffer, this.parts.length > 0 || 8 * end > partBytes]
        this.buffer = disposable(Buffer.allocUnsafeSlow(isLarge ? partBytes : 4 * end))
        old.copy(this.buffer, 0, 0, this.bufferedBytes)
        dispose(old)
      }
      this.buffer.set(bytes.subarray(at, at + end - this.bufferedBytes), this.bufferedBytes)
      at += end - this.bufferedBytes
      this.bufferedBytes = end
    }
  }

  private async sendPart(): Promise<void> {
    const { object, metadata: Metadata } = this
    this.isMultipart = true
    this.uploadId ??= (
      await this.send((s3, limit) => s3.createMultipartUpload({ ...object, Metadata }, limit))
    ).UploadId!
    await this.parts.at(-partsInFlightMax)
    const Body = this.buffer.subarray(0, this.bufferedBytes)
    const request = { ...object, UploadId: this.uploadId, PartNumber: this.parts.length + 1, Body }
    const part = this.sendBody(Body, (s3, limit) => s3.uploadPart(request, limit)).then(({ ETag }) => ETag!)
    // A later part or `finish` reports the failure.
    part.catch(() => {})
    this.parts.push(part)
    this.buffer = Buffer.alloc(0)
    this.bufferedBytes = 0
  }

  private async finish(): Promise<boolean> {
    const conditional = { ...this.object, IfNoneMatch: '*' }
    try {
      if (this.uploadId === null) {
        const Body = this.buffer.subarray(0, this.bufferedBytes)
        await this.sendBody(Body, (s3, limit) =>
          s3.putObject({ ...conditional, Metadata: this.metadata, Body }, limit),
        )
        return true
      }
      await this.sendPart()
      const Parts = (await Promise.all(this.parts)).map((ETag, i) => ({ ETag, PartNumber: i + 1 }))
      const request = { ...conditional, UploadId: this.uploadId, MultipartUpload: { Parts } }
      await this.send((s3, limit) => s3.completeMultipartUpload(request, limit))
      return true
    } catch (error) {
      if (!(error instanceof StorageError && ['PreconditionFailed', 'NoSuchUpload'].includes(error.reason)))
        throw error
      // An attempt whose response was lost makes the next one fail in these ways.
      const existing = await this.send((s3, limit) => s3.headObject(this.object, limit)).catch(failure => {
        throw failure instanceof StorageError && failure.reason === 'NotFound' ? error : failure
      })
      return existing.Metadata?.[tokenKey] === this.metadata[tokenKey]
    }
  }

  /** Frees the body afterward. */
  private async sendBody<Response>(body: Buffer, request: Request<Response>): Promise<Response> {
    let attempts = 0
    const response = await this.send((s3, limit) => {
      attempts++
      return request(s3, limit)
    })
    // The socket of an earlier attempt may still be sending the buffer.
    if (attempts === 1) dispose(body)
    return response
  }

  private send<Response>(request: Request<Response>): Promise<Response> {
    return this.requests.send(`write ${this.name}`, request, this.isMultipart)
  }
}
