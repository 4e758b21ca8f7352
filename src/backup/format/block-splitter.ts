import { RoundhouseError } from '../../base/errors.ts'
import { type Bytes, bufferOf } from '../../base/lib/bytes.ts'
import { blockBytesMax, blockHeadBytes, headerBytes } from '../../storage/state/snapshots/snapshot-format.ts'

const header = { kind: 'header', bytes: headerBytes } as const
const head = { kind: 'head', bytes: blockHeadBytes } as const

/**
 * Splits the rows parts of a snapshot (storage/state/snapshots/snapshot-format.ts) into blocks of packed rows. It takes chunks of any
 * size, and leaves the checksum of each part to its caller. Its methods throw CORRUPT.
 */
export class BlockSplitter {
  private readonly where: string
  /** The bytes that are not consumed yet. */
  private readonly chunks: Buffer[] = []
  private bytes = 0
  private expected: { readonly kind: 'header' | 'head' | 'block'; readonly bytes: number } = header

  constructor(where: string) {
    this.where = where
  }

  /** Returns the blocks that this chunk completes. Most are views of it, but the splitter retains none. */
  add(chunk: Bytes): Buffer[] {
    const blocks: Buffer[] = []
    this.chunks.push(bufferOf(chunk))
    this.bytes += chunk.length
    while (this.bytes >= this.expected.bytes) {
      const { kind, bytes } = this.expected
      const taken = this.take(bytes)
      this.expected = head
      if (kind === 'block') blocks.push(taken)
      if (kind !== 'head') continue
      const length = taken.readUInt32LE(0)
      if (length === 0 || length > blockBytesMax) throw this.corrupt(`a block of ${length} bytes`)
      this.expected = { kind: 'block', bytes: length }
    }
    const rest = this.chunks.pop()
    if (rest !== undefined) this.chunks.push(Buffer.from(rest))
    return blocks
  }

  endPart(): void {
    if (this.expected !== head || this.bytes > 0) throw this.corrupt('truncated block')
    this.expected = header
  }

  readonly corrupt = (what: string) => new RoundhouseError('CORRUPT', { where: this.where, what })

  private take(bytes: number): Buffer {
    const taken: Buffer[] = []
    for (let left = bytes; left > 0; left -= taken.at(-1)!.length) {
      const chunk = this.chunks.shift()!
      taken.push(chunk.subarray(0, left))
      if (chunk.length > left) this.chunks.unshift(chunk.subarray(left))
    }
    this.bytes -= bytes
    return taken.length === 1 ? taken[0]! : Buffer.concat(taken)
  }
}
