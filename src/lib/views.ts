import type { Bytes } from './bytes.ts'

type BufferClass = new (buffer: ArrayBufferLike, offset: number, length: number) => Buffer

/** The class of which `Buffer.prototype.subarray` creates instances. It does not check its arguments twice. */
const BufferView = (Buffer as unknown as { readonly [Symbol.species]: BufferClass })[Symbol.species]

/** Creates many views of one array. `subarray` calls into the V8 runtime for each of them, to get the array's memory. */
export class Views {
  readonly bytes: Bytes
  private memory: ArrayBufferLike | null = null
  private offset = 0

  constructor(bytes: Bytes) {
    this.bytes = bytes
  }

  /** The caller has checked that [from, to) is within the array. */
  of(from: number, to: number): Buffer {
    if (this.memory === null) {
      this.memory = this.bytes.buffer
      this.offset = this.bytes.byteOffset
    }
    return new BufferView(this.memory, this.offset + from, to - from)
  }
}
