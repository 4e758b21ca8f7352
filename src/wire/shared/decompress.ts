/** Decompresses a request within the request budget (request-budget.ts), for gRPC and HTTP. */
import { promisify } from 'node:util'
import { brotliDecompress, gunzip, inflate, type Zlib } from 'node:zlib'
import { invalid, RoundhouseError } from '../../base/errors.ts'

/** Node.js's types do not describe `info`. */
type Decode = (data: Buffer, options: { maxOutputLength: number; info: true }) => Promise<unknown>

/** `windowBytes` is the memory that a decoder needs besides its output, if that is worth reserving. */
const decoders = new Map<string, { readonly decode: Decode; readonly windowBytes: number }>([
  ['gzip', { decode: promisify(gunzip), windowBytes: 0 }],
  ['x-gzip', { decode: promisify(gunzip), windowBytes: 0 }],
  ['deflate', { decode: promisify(inflate), windowBytes: 0 }],
  ['br', { decode: promisify(brotliDecompress), windowBytes: 2 ** 24 }],
])
/** The first attempt reserves memory for this ratio. Only data that expands further waits for as much memory as its size limit. */
const usualRatioMax = 16

export const canDecompress = (coding: string): boolean => decoders.has(coding)

export interface Compressed {
  readonly data: Buffer
  readonly coding: string
  /** The limit of the result. */
  readonly bytesMax: number
  /** What errors call the data, and the header that names its coding. */
  readonly what: string
  readonly header: string
  /** Resolves once this many further bytes may be allocated. */
  readonly reserve: (bytes: number) => Promise<void>
}

/** Throws INVALID_ARGUMENT or TOO_LARGE. */
export async function decompress(compressed: Compressed): Promise<Buffer> {
  const { data, coding, bytesMax, what, header, reserve } = compressed
  const { decode, windowBytes } = decoders.get(coding)!
  const damaged = (why: string) => invalid(`${what} (${coding}: ${why})`, `${coding} data, as ${header} says`)
  let reservedBytes = 0
  for (const maxOutputLength of new Set([Math.min(usualRatioMax * data.length, bytesMax), bytesMax])) {
    await reserve(windowBytes + maxOutputLength - reservedBytes)
    reservedBytes = windowBytes + maxOutputLength
    const decoded = (await decode(data, { maxOutputLength, info: true }).catch(({ code, message }) => {
      if (code !== 'ERR_BUFFER_TOO_LARGE') throw damaged(message)
    })) as { readonly buffer: Buffer; readonly engine: Zlib } | undefined
    if (decoded === undefined) continue
    // The decoders ignore what follows the end of their data.
    if (decoded.engine.bytesWritten < data.length) throw damaged('other bytes follow its end')
    return decoded.buffer
  }
  throw new RoundhouseError('TOO_LARGE', {
    what: `decompressed ${what}`,
    bytes: bytesMax + 1,
    max: bytesMax,
    hint: 'the rest was not decompressed',
  })
}
