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

interface Library {
  readonly memory: WasmMemory
  malloc(bytes: number): number
  free(pointer: number): void
  /** Returns the size of the output, or a negated error code. */
  ZSTD_decompress(output: number, outputBytes: number, input: number, inputBytes: number): number
}

const outputTooSmall = -70

let library: Library | null = null

/**
 * The package's own loader is asynchronous, and a read of records is not. Its module is the one string in the file
 * that starts with WebAssembly's magic number in base64. That is no public interface, and all replicas need the same
 * decoder, so package.json names an exact version.
 */
function load(): Library {
  const path = createRequire(import.meta.url).resolve('zstddec')
  const [module] = /AGFzbQ[\w+/=]+/.exec(readFileSync(path, 'latin1')) ?? []
  assert(module !== undefined, `${path} has no zstd decoder: reinstall the dependencies`)
  const imports = { env: { emscripten_notify_memory_growth() {} } }
  return new wasm.Instance(new wasm.Module(Buffer.from(module, 'base64')), imports).exports as Library
}

/** Returns null if the output would exceed `bytesMax`. Throws Malformed. */
export function decodeZstd(input: Bytes, bytesMax: number): Bytes | null {
  library ??= load()
  const at = library.malloc(input.length + bytesMax)
  assert(at !== 0, 'the zstd decoder is out of memory')
  try {
    new Uint8Array(library.memory.buffer).set(input, at)
    const length = library.ZSTD_decompress(at + input.length, bytesMax, at, input.length)
    if (length === outputTooSmall) return null
    if (length < 0) throw new Malformed(`a frame is damaged (error ${-length})`)
    const output = Buffer.allocUnsafe(length)
    output.set(new Uint8Array(library.memory.buffer, at + input.length, length))
    return output
  } finally {
    library.free(at)
  }
}
