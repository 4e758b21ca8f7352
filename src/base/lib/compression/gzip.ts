/**
 * Decodes gzip with zlib.
 *
 * ```
 *  member  magic:2  method:1  flags:1  time:4  extra flags:1  system:1  [optional fields]  deflate stream  CRC:4  size:4
 * ```
 */
import { gunzipSync, inflateRawSync, type Zlib } from 'node:zlib'
import { Malformed } from '../byte-reader.ts'
import type { Bytes } from '../bytes.ts'
import { crc32 } from '../crc.ts'
import type { Findings } from './findings.ts'

/** The magic, the method and no flags. */
const plainStart = 0x1f8b_0800
const headerBytes = 10
const trailerBytes = 8

/** Returns null if the output would exceed `bytesMax`. Throws Malformed. */
export function decodeGzip(input: Buffer, bytesMax: number, findings: Findings | null): Bytes | null {
  try {
    const output = findings && plainMemberOf(input, bytesMax)
    if (output !== null) return output
    // Clients differ in whether they read a second member, and in what they make of other bytes after the first.
    if (findings !== null) findings.isPortable = false
    return gunzipSync(input, { maxOutputLength: bytesMax })
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code === 'ERR_BUFFER_TOO_LARGE') return null
    throw new Malformed(message)
  }
}

/** Returns null unless the input is exactly one member without optional fields. `gunzipSync` does not tell where a member ends. */
function plainMemberOf(input: Buffer, bytesMax: number): Bytes | null {
  const trailer = input.length - trailerBytes
  if (trailer <= headerBytes || input.readUInt32BE(0) !== plainStart) return null
  const inflated: unknown = inflateRawSync(input.subarray(headerBytes), {
    maxOutputLength: bytesMax,
    info: true,
  })
  const { buffer, engine } = inflated as { buffer: Buffer; engine: Zlib }
  const isWhole =
    headerBytes + engine.bytesWritten === trailer &&
    input.readUInt32LE(trailer) === crc32(buffer) &&
    input.readUInt32LE(trailer + 4) === buffer.length
  return isWhole ? buffer : null
}
