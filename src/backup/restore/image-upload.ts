import { randomBytes } from 'node:crypto'
import type { Bytes } from '../../lib/bytes.ts'
import { crc32 } from '../../lib/crc.ts'
import type { ImageService, InstallOutcome } from '../../node/ports.ts'

/** The size at which the pieces of a part are sent. */
const chunkBytes = 1024 * 1024

/** Sends an image to one node. The next chunk is gathered while the last one is in flight. */
export class ImageUpload {
  private readonly node: ImageService
  private readonly id: string
  private readonly gathered = new Map<string, { readonly pieces: Bytes[]; bytes: number }>()
  private position = 0
  private sending: Promise<void> = Promise.resolve()

  /** `restoreId` is the first half of the image's ID. */
  constructor(node: ImageService, restoreId: string) {
    this.node = node
    this.id = restoreId + randomBytes(8).toString('hex')
  }

  /** Appends to a part. A piece is never split, and must not be modified afterward. */
  async add(part: string, pieces: readonly Bytes[]): Promise<void> {
    for (const piece of pieces) {
      const before = this.gathered.get(part)
      if (before !== undefined && before.bytes + piece.length > chunkBytes) await this.send(part)
      const chunk = this.gathered.get(part) ?? { pieces: [], bytes: 0 }
      this.gathered.set(part, chunk)
      chunk.pieces.push(piece)
      chunk.bytes += piece.length
    }
  }

  /** Starts sending what has been added to the part. */
  async send(part: string): Promise<void> {
    const pieces = this.gathered.get(part)?.pieces
    if (pieces === undefined) return
    this.gathered.delete(part)
    const data = pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces)
    const chunk = { id: this.id, position: this.position, part, data, crc: crc32(data) }
    this.position += data.length
    await this.sending
    this.sending = this.node.write(chunk)
    // The next call reports the failure, if there is one.
    this.sending.catch(() => {})
  }

  /** `revision` is that of the shard from which the rows come. */
  async install(shard: number, revision: number): Promise<InstallOutcome> {
    for (const part of [...this.gathered.keys()]) await this.send(part)
    await this.sending
    // There is nothing to install.
    if (this.position === 0) return 'installed'
    for (;;) {
      const outcome = await this.node.install({ id: this.id, shard, bytes: this.position, revision })
      if (outcome !== 'pending') return outcome
    }
  }
}
