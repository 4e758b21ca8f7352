import { randomBytes } from 'node:crypto'
import { crc32 } from '@node-rs/crc32'
import type { Sharding } from '../../base/api/slot.ts'
import { hasCode } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import type { ImageService, InstallOutcome } from '../../cluster/node/backup/ports.ts'
import type { ImageKind } from '../../core/keyspace/rows/image.ts'

/** The size at which the pieces of a part are sent. */
const chunkBytes = 1024 * 1024

export interface InstallTarget {
  /**
   * Returns the sharding and the cluster time. The shards can still double until the restore is recorded. If the time is unknown, it is 0,
   * and sweeps remove the expired keys later.
   */
  describe(): Promise<Sharding & { readonly timeMs: number }>
  /** Whether the shard could load an image of keys. */
  isVacant(shard: number): Promise<boolean>
  /** Chooses the node for an upload. Its calls throw UNREACHABLE at once if the connection fails. */
  nodeFor(shard: number): Promise<ImageService>
  /** Closes the connections of uploads. */
  close(): void
}

const attemptsMax = 5

/** Starts the work over if the node of an upload has restarted or is gone. */
export async function withRestarts(work: () => Promise<void>): Promise<void> {
  for (let attempt = 1; ; attempt++)
    try {
      return await work()
    } catch (error) {
      if (attempt === attemptsMax || !hasCode(error, 'NO_SUCH_TRANSFER', 'UNREACHABLE')) throw error
    }
}

/** Sends an image to one node. The next chunk is gathered while the last one is in flight. */
export class ImageUpload {
  private readonly node: ImageService
  private readonly id: string
  private readonly gathered = new Map<string, { readonly buffer: Buffer; bytes: number }>()
  private position = 0
  private sending: Promise<void> = Promise.resolve()

  /** `restoreId` is the first half of the image's ID. */
  constructor(node: ImageService, restoreId = randomBytes(8).toString('hex')) {
    this.node = node
    this.id = restoreId + randomBytes(8).toString('hex')
  }

  /** Appends a copy of the piece to a part. A piece is never split. */
  async add(part: string, piece: Bytes): Promise<void> {
    const before = this.gathered.get(part)
    if (before !== undefined && before.bytes + piece.length > chunkBytes) await this.send(part)
    const chunk = this.gathered.get(part) ?? {
      buffer: disposable(Buffer.allocUnsafeSlow(Math.max(chunkBytes, piece.length))),
      bytes: 0,
    }
    this.gathered.set(part, chunk)
    chunk.buffer.set(piece, chunk.bytes)
    chunk.bytes += piece.length
  }

  /** Starts sending what has been added to the part. */
  async send(part: string): Promise<void> {
    const gathered = this.gathered.get(part)
    if (gathered === undefined) return
    this.gathered.delete(part)
    const data = gathered.buffer.subarray(0, gathered.bytes)
    const chunk = { id: this.id, position: this.position, part, data, crc: crc32(data) }
    this.position += data.length
    await this.sending
    this.sending = this.node.write(chunk).then(() => dispose(gathered.buffer))
    // The next call reports the failure, if there is one.
    this.sending.catch(() => {})
  }

  /**
   * Keeps the node from discarding an upload that has nothing to send. This sends an empty chunk at a position that the node already has,
   * which the node ignores.
   */
  keepAlive(): void {
    // At position 0, a node that has lost the upload would start a new one, and fail it with an error that is not retried.
    const chunk = { id: this.id, position: 1, part: '', data: new Uint8Array(0), crc: 0 }
    // A failure also fails the next chunk.
    if (this.position > 0) this.sending.then(() => this.node.write(chunk)).catch(() => {})
  }

  /** See `Image.revision`. */
  async install(shard: number, revision: number, kind?: ImageKind): Promise<InstallOutcome> {
    for (const part of [...this.gathered.keys()]) await this.send(part)
    await this.sending
    // There is nothing to install.
    if (this.position === 0) return 'installed'
    for (;;) {
      const outcome = await this.node.install({ id: this.id, shard, bytes: this.position, revision, kind })
      if (outcome !== 'pending') return outcome
    }
  }
}
