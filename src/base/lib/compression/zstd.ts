/**
 * Decodes zstd with the reference library, compiled to WebAssembly. Newer versions of Node.js have a decoder of their
 * own, but every replica must accept exactly the batches that one of them has validated.
 */
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { assert } from '../assert.ts'
import { Malformed } from '../byte-reader.ts'
import type { Bytes } from '../bytes.ts'
import { type WasmMemory, wasm } from '../webassembly.ts'
import type { Findings } from './findings.ts'

interface Library {
  readonly memory: WasmMemory
  malloc(bytes: number): number
  free(pointer: number): void
  /** Returns the size of the output, or a negated error code. */
  ZSTD_decompress(output: number, outputBytes: number, input: number, inputBytes: number): number
  ZSTD_createDCtx(): number
  ZSTD_freeDCtx(context: number): number
  /** Each buffer is a pointer, a size and a position. Returns 0 at the end of a frame, or a negated error code. */
  ZSTD_decompressStream(context: number, outputBuffer: number, inputBuffer: number): number
}

const outputTooSmall = -70
const magic = 0xfd2f_b528
const singleSegmentFlag = 0x20
const windowLogMin = 10
/** The format asks decoders to support windows up to the first size, and the library's streams reject those above the second. */
const portableWindowBytes = 8 * 1024 * 1024
const streamWindowBytes = 128 * 1024 * 1024
/** The size of the two buffers of ZSTD_decompressStream. */
const buffersBytes = 24

let library: Library | null = null

/**
 * The package's own loader is asynchronous, and a read of records is not. Its module is the one string in the file
 * that starts with WebAssembly's magic number in base64. That is no public interface, and all replicas need the same
 * decoder, so package.json names an exact version.
 */
function load(): Library {
  const path = createRequire(import.meta.url).resolve('zstddec/stream')
  const [module] = /AGFzbQ[\w+/=]+/.exec(readFileSync(path, 'latin1')) ?? []
  assert(module !== undefined, `${path} has no zstd decoder: reinstall the dependencies`)
  const imports = { env: { emscripten_notify_memory_growth() {} } }
  return new wasm.Instance(new wasm.Module(Buffer.from(module, 'base64')), imports).exports as Library
}

/** Returns null if the output would exceed `bytesMax`. Throws Malformed. */
export function decodeZstd(input: Buffer, bytesMax: number, findings: Findings | null): Bytes | null {
  library ??= load()
  const buffers = library.malloc(buffersBytes + input.length + bytesMax)
  assert(buffers !== 0, 'the zstd decoder is out of memory')
  const inputAt = buffers + buffersBytes
  const outputAt = inputAt + input.length
  try {
    new Uint8Array(library.memory.buffer).set(input, inputAt)
    const length =
      (findings && decodeAsStream(library, input, buffers, bytesMax, findings)) ??
      library.ZSTD_decompress(outputAt, bytesMax, inputAt, input.length)
    if (length === outputTooSmall) return null
    if (length < 0) throw new Malformed(`a frame is damaged (error ${-length})`)
    const output = Buffer.allocUnsafe(length)
    output.set(new Uint8Array(library.memory.buffer, outputAt, length))
    return output
  } finally {
    library.free(buffers)
  }
}

/**
 * Decodes as most consumers do. A stream enforces the sizes of the window and the blocks, which ZSTD_decompress ignores. Returns the
 * size of the output, or null unless the input is one frame whose output fits into its window. A longer output could have a match
 * from beyond the window, which every decoder treats differently.
 */
function decodeAsStream(
  zstd: Library,
  input: Buffer,
  buffers: number,
  bytesMax: number,
  findings: Findings,
): number | null {
  const windowBytes = windowOf(input)
  findings.isPortable = false
  if (windowBytes === null) return null
  // A single segment of that size is merely too large.
  if (windowBytes > streamWindowBytes && (input[4]! & singleSegmentFlag) === 0)
    findings.violation = `its window has ${windowBytes} bytes`
  if (windowBytes > portableWindowBytes) return null
  // The memory can grow in any call, which detaches its views.
  const fields = () => new Uint32Array(zstd.memory.buffer, buffers, buffersBytes / 4)
  const inputAt = buffers + buffersBytes
  // Given a whole frame at once, the library would take the path of ZSTD_decompress.
  fields().set([inputAt + input.length, Math.min(windowBytes, bytesMax), 0, inputAt, 1, 0])
  const context = zstd.ZSTD_createDCtx()
  assert(context !== 0, 'the zstd decoder is out of memory')
  const step = () => zstd.ZSTD_decompressStream(context, buffers, buffers + buffersBytes / 2)
  step()
  fields()[4] = input.length
  const result = step()
  zstd.ZSTD_freeDCtx(context)
  if (result < 0) findings.violation = `a frame is damaged (error ${-result})`
  const [, , written, , , read] = fields()
  findings.isPortable = result === 0 && read === input.length
  return findings.isPortable ? written! : null
}

/**
 * Returns a copy whose first frame declares a window of at least `outputBytes`, or null if that would not make it portable. Some
 * producers, such as franz-go, use a window that is much smaller than their batches. No checksum covers this field, and a larger
 * window changes the meaning of no block.
 */
export function withWindowFor(input: Buffer, outputBytes: number): Buffer | null {
  const windowBytes = windowOf(input)
  if (windowBytes === null || (input[4]! & singleSegmentFlag) !== 0) return null
  if (outputBytes <= windowBytes || outputBytes > portableWindowBytes) return null
  const copy = Buffer.from(input)
  copy[5] = (32 - Math.clz32(outputBytes - 1) - windowLogMin) << 3
  return copy
}

/** Returns the window that the first frame declares, or null if the input does not start with a complete header. */
function windowOf(input: Buffer): number | null {
  if (input.length < 6 || input.readUInt32LE(0) !== magic) return null
  const flags = input[4]!
  if ((flags & singleSegmentFlag) === 0) return 2 ** (7 + (input[5]! >> 3)) * (8 + (input[5]! & 7))
  // The window is the size of the content, which follows the ID of a dictionary.
  const at = 5 + ((1 << (flags & 3)) >> 1)
  const sizeBytes = 1 << (flags >> 6)
  if (input.length < at + sizeBytes) return null
  if (sizeBytes === 8) return Number(input.readBigUInt64LE(at))
  return input.readUIntLE(at, sizeBytes) + (sizeBytes === 2 ? 256 : 0)
}
