/** Objects in a bucket of S3 or of a compatible store. This file loads the AWS SDK, so import it on demand. */
import type { Readable } from 'node:stream'
import type { GetObjectCommandOutput } from '@aws-sdk/client-s3'
import { inParallel } from '../../base/lib/in-parallel.ts'
import { partsOf } from '../../base/lib/lists.ts'
import { type BucketOptions, BucketRequests } from './bucket-requests.ts'
import { BucketUpload } from './bucket-upload.ts'
import type { BucketAddress } from './location.ts'
import {
  type Fill,
  type ListedObject,
  type Listing,
  type ObjectStore,
  type ReadRange,
  StorageError,
} from './ports.ts'

/** The limit of S3 for one request. */
const deletionsMax = 1_000
const singleDeletionsAtOnce = 8

export class BucketStore implements ObjectStore {
  readonly path: string
  readonly isRemote = true
  private readonly address: BucketAddress
  private readonly requests: BucketRequests
  private deletesBatches = true

  constructor(address: BucketAddress, options: BucketOptions | BucketRequests = {}) {
    this.path = `s3://${address.bucket}/${address.prefix}`.replace(/\/$/, '')
    this.address = address
    this.requests = options instanceof BucketRequests ? options : new BucketRequests(this.path, options)
  }

  patient(onWait: (why: string) => void): BucketStore {
    return new BucketStore(this.address, this.requests.patient(onWait))
  }

  private objectOf(name: string) {
    return { Bucket: this.address.bucket, Key: this.address.prefix + name }
  }

  create(name: string, fill: Fill, expectedBytes = 0): Promise<boolean> {
    return new BucketUpload(this.requests, name, this.objectOf(name), expectedBytes).run(fill)
  }

  async read(name: string, position: number, length: number): Promise<ReadRange | null> {
    const [object, Range] = [this.objectOf(name), `bytes=${position}-${position + length - 1}`]
    try {
      return await this.requests.send(`read ${name}`, async (s3, limit) =>
        rangeOf(await s3.getObject({ ...object, Range }, limit), position, length),
      )
    } catch (error) {
      // A missing bucket is an error, and so is the 403 that hides an object from a user who may not list the bucket.
      if (error instanceof StorageError && error.reason === 'NoSuchKey') return null
      if (!(error instanceof StorageError && error.reason === 'InvalidRange')) throw error
      const head = await this.requests.send(`read ${name}`, (s3, limit) => s3.headObject(object, limit))
      return { bytes: Buffer.alloc(0), objectBytes: head.ContentLength! }
    }
  }

  async list(folder: string): Promise<Listing> {
    const { Bucket, Key: Prefix } = this.objectOf(folder === '' ? '' : `${folder}/`)
    const [objects, folders] = [[] as ListedObject[], [] as string[]]
    const what = `list ${folder || 'it'}`
    for (let token: string | undefined; ; ) {
      const request = { Bucket, Prefix, Delimiter: '/', ContinuationToken: token }
      const page = await this.requests.send(what, async (s3, limit) => {
        const page = await s3.listObjectsV2(request, limit)
        // Another kind of server, or a proxy, can respond with a page that would pass for an empty list.
        if (page.IsTruncated === undefined || (page.IsTruncated && !page.NextContinuationToken))
          throw new Error('the response is not a complete listing of S3')
        return page
      })
      // Consoles create an empty object for a folder.
      for (const { Key, Size, LastModified } of page.Contents ?? [])
        if (Key !== Prefix)
          objects.push({ name: Key!.slice(Prefix.length), bytes: Size!, createdMs: LastModified!.getTime() })
      for (const each of page.CommonPrefixes ?? []) folders.push(each.Prefix!.slice(Prefix.length, -1))
      // A page can be short or empty although others follow.
      if (!page.IsTruncated) return { objects, folders }
      token = page.NextContinuationToken
    }
  }

  async remove(names: readonly string[]): Promise<void> {
    for (const batch of partsOf(names, deletionsMax)) {
      const left = batch.length > 1 && this.deletesBatches ? await this.removeBatch(batch) : batch
      await inParallel(left, singleDeletionsAtOnce, name =>
        this.requests.send(`delete ${name}`, (s3, limit) => s3.deleteObject(this.objectOf(name), limit)),
      )
    }
  }

  /** Returns the objects that remain. The request succeeds even if each of its deletions fails. */
  private async removeBatch(names: readonly string[]): Promise<readonly string[]> {
    const { bucket: Bucket, prefix } = this.address
    const Delete = { Objects: names.map(name => ({ Key: prefix + name })), Quiet: true }
    try {
      const { Errors = [] } = await this.requests.send(`delete ${names[0]}`, (s3, limit) =>
        s3.deleteObjects({ Bucket, Delete }, limit),
      )
      return Errors.map(({ Key }) => Key!.slice(prefix.length))
    } catch (error) {
      if (!(error instanceof StorageError)) throw error
      // Some stores reject a batch with 400 or 403, although they delete the same objects one by one.
      if (error.reason === 'NotImplemented') this.deletesBatches = false
      return names
    }
  }
}

async function rangeOf(
  response: GetObjectCommandOutput,
  position: number,
  length: number,
): Promise<ReadRange> {
  const [body, { ContentRange = '', ContentLength }] = [response.Body as Readable, response]
  const [, first = 0, total = ContentLength] = /^bytes (\d+)-\d+\/(\d+)$/.exec(ContentRange) ?? []
  const objectBytes = Number(total)
  const expected = Math.max(0, Math.min(length, objectBytes - position))
  if ((expected > 0 && Number(first) !== position) || ContentLength !== expected) {
    body.destroy()
    throw new Error('the response has other bytes than the requested range')
  }
  const bytes = Buffer.allocUnsafeSlow(expected)
  let at = 0
  for await (const chunk of body) at += (chunk as Buffer).copy(bytes, at)
  if (at < expected) throw new Error('the response is truncated')
  return { bytes, objectBytes }
}
