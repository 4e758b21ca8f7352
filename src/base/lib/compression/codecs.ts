/** The codecs of record batches. No decoder produces more than its limit, whatever size its input declares. */
import { gzipSync } from 'node:zlib'
import { Malformed } from '../byte-reader.ts'
import { type Bytes, bufferOf } from '../bytes.ts'
import { type Pausable, runToEnd } from '../pausable.ts'
import type { Findings } from './findings.ts'
import { decodeGzip } from './gzip.ts'
import { decodeLz4 } from './lz4.ts'
import { decodeSnappy, encodeSnappy } from './snappy.ts'
import { decodeZstd, withWindowFor } from './zstd.ts'

/** Kafka's numbers, which stored batches also use. */
export const codecNumbers = { gzip: 1, snappy: 2, lz4: 3, zstd: 4 } as const
export type Codec = keyof typeof codecNumbers

const codecs = Object.keys(codecNumbers) as Codec[]

export const codecOf = (number: number): Codec | undefined => codecs[number - 1]

/** gzip's fastest level, because it runs on the main thread. */
const encoders = { gzip: (input: Buffer) => gzipSync(input, { level: 1 }), snappy: encodeSnappy } as const

/** The codecs that every supported version of Node.js can also compress with. */
export type WritableCodec = keyof typeof encoders

/** Reads what any release has stored. Returns null if the output would exceed `bytesMax`. Throws Malformed. */
export function decompress(codec: Codec, input: Bytes, bytesMax: number): Bytes | null {
  return runToEnd(decode(codec, input, bytesMax, null))
}

export interface Inspected {
  readonly output: Bytes
  /** The input, or a variant of it, from which every Kafka client gets this output. If null, consumers must be sent the output. */
  readonly portable: Bytes | null
}

/** Like `decompress`, for what a producer sends. It also rejects what breaks the format in a way that `decompress` passes over. */
export function* inspect(codec: Codec, input: Bytes, bytesMax: number): Pausable<Inspected | null> {
  const findings: Findings = { violation: null, isPortable: true }
  const output = yield* decode(codec, input, bytesMax, findings)
  if (findings.violation !== null) throw new Malformed(findings.violation)
  if (output === null) return null
  if (findings.isPortable) return { output, portable: input }
  const widened = codec === 'zstd' ? withWindowFor(bufferOf(input), output.length) : null
  if (widened === null) return { output, portable: null }
  yield
  return yield* inspect(codec, widened, bytesMax)
}

/** The libraries of gzip and zstd do not pause, but they are the fastest. */
function* decode(
  codec: Codec,
  input: Bytes,
  bytesMax: number,
  findings: Findings | null,
): Pausable<Bytes | null> {
  if (codec === 'gzip') return decodeGzip(bufferOf(input), bytesMax, findings)
  if (codec === 'zstd') return decodeZstd(bufferOf(input), bytesMax, findings)
  const noted = findings ?? { violation: null, isPortable: true }
  return yield* codec === 'lz4'
    ? decodeLz4(input, bytesMax, noted)
    : decodeSnappy(bufferOf(input), bytesMax, noted)
}

/** The output may differ between versions of Node.js, so this must never run while an entry is applied. */
export function compress(codec: WritableCodec, input: Bytes): Bytes {
  return encoders[codec](bufferOf(input))
}
