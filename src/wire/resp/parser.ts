/** Parses Redis commands from a byte stream: arrays of bulk strings, or inline commands. */

import { RoundhouseError } from '../../base/errors.ts'
import { ByteReader } from '../../base/lib/byte-reader.ts'
import { toName } from '../../base/lib/bytes.ts'
import { ChunkReader } from '../../base/lib/chunk-reader.ts'
import { commandLimits } from '../../core/keyspace/limits.ts'
import { excessOf } from './argument-limit.ts'
import { splitLine } from './inline.ts'
import { RespError } from './values.ts'

export const respLimits = {
  /** The longest line: an array or string header, or an inline command. */
  lineBytesMax: 64 * 1024,
  /** The longest argument. A longer one is skipped and its command is rejected. */
  bulkBytesMax: 8 * 1024 * 1024,
  /** Redis's proto-max-bulk-len. A longer argument is a protocol error and is not skipped. */
  skippedBytesMax: 512 * 1024 * 1024,
  /** As in Redis, a longer array is a protocol error. A shorter one that exceeds `commandLimits` is skipped. */
  skippedWordsMax: 2 ** 31 - 1,
  /** The memory that an argument holds besides its bytes. */
  argumentOverheadBytes: 96,
} as const

/** The input is not valid RESP, so the start of the next command cannot be found. */
export class ProtocolError extends Error {
  override readonly name = 'ProtocolError'
}

export interface CommandReceiver {
  /** `name` is the first word as a latin1 string. */
  command(name: string, args: readonly Buffer[]): void
  /** A command was skipped because it exceeds a limit. */
  skipped(error: Error): void
}

/** The array of a longer command grows as its arguments arrive, so that announcing them allocates nothing. */
const reservedArgumentsMax = 16
const noArguments: Buffer[] = []

/** `push` throws ProtocolError. */
export class RespParser extends ChunkReader {
  private readonly receiver: CommandReceiver
  /** Bytes left to skip of an argument, including its CRLF. */
  private skippedBytes = 0
  private name = ''
  private args = noArguments
  /** The number of words of the current command that have arrived. */
  private wordCount = 0
  /** Null between calls of `push`, so that it does not retain a chunk. */
  private views: ByteReader | null = null
  /** Arguments still expected for the current command. */
  private missing = 0
  private wordsBytes = 0
  /** The total length of the current command's words, including the skipped ones. */
  private commandBytes = 0
  /** Why the rest of the current command is skipped. */
  private excess: Error | 'bytes' | null = null

  constructor(receiver: CommandReceiver) {
    super()
    this.receiver = receiver
  }

  override push(chunk: Buffer): void {
    super.push(chunk)
    this.views = null
  }

  /** The memory held by the command that has not arrived completely. */
  get incompleteBytes(): number {
    return this.held + this.wordsBytes
  }

  protected read(bytes: Buffer, at: number): number {
    if (at === bytes.length) return at
    if (this.skippedBytes > 0) return this.skip(bytes, at)
    const end = lineFeedFrom(bytes, at)
    if (end < 0) {
      if (bytes.length - at > respLimits.lineBytesMax) throw new ProtocolError('too big inline request')
      return at
    }
    const lineEnd = end > at && bytes[end - 1] === 13 ? end - 1 : end
    if (this.missing > 0) return this.readBulk(bytes, at, lineEnd, end + 1)
    if (bytes[at] !== 42) {
      const words = splitLine(bytes.subarray(at, lineEnd))
      if (words === null) throw new ProtocolError('unbalanced quotes in request')
      if (words.length > 0) this.receiver.command(toName(words[0]!), words.slice(1))
      return end + 1
    }
    const count = numberOf(bytes, at + 1, lineEnd)
    if (count === null || count > respLimits.skippedWordsMax)
      throw new ProtocolError('invalid multibulk length')
    this.missing = Math.max(0, count)
    this.excess = excessOf(count - 1)
    this.commandBytes = this.wordCount = 0
    this.args = new Array(Math.max(0, Math.min(count - 1, reservedArgumentsMax)))
    return end + 1
  }

  private readBulk(bytes: Buffer, at: number, lineEnd: number, from: number): number {
    if (bytes[at] !== 36) throw new ProtocolError(`expected '$', got '${String.fromCharCode(bytes[at]!)}'`)
    const length = numberOf(bytes, at + 1, lineEnd)
    if (length === null || length < 0 || length > respLimits.skippedBytesMax)
      throw new ProtocolError('invalid bulk length')
    if (length > respLimits.bulkBytesMax)
      this.excess = new RespError(
        `ERR an argument is too large: at most ${respLimits.bulkBytesMax} bytes are accepted`,
      )
    else if (this.commandBytes + length > commandLimits.argumentBytesMax) this.excess ??= 'bytes'
    if (this.excess !== null) {
      this.args.length = this.wordsBytes = 0
      this.commandBytes += length
      this.skippedBytes = length + 2
      return from
    }
    if (bytes.length < from + length + 2) {
      this.needs(from - at + length + 2)
      return at
    }
    if (this.views?.bytes !== bytes) this.views = new ByteReader(bytes)
    if (this.wordCount === 0) this.name = toName(bytes, from, from + length)
    else this.args[this.wordCount - 1] = this.views.bufferOf(from, from + length)
    this.wordCount++
    this.wordsBytes += length + respLimits.argumentOverheadBytes
    this.commandBytes += length
    this.endWord()
    return from + length + 2
  }

  private skip(bytes: Buffer, at: number): number {
    const available = Math.min(this.skippedBytes, bytes.length - at)
    this.skippedBytes -= available
    if (this.skippedBytes === 0) this.endWord()
    return at + available
  }

  private endWord(): void {
    if (--this.missing > 0) return
    const { name, args, excess, commandBytes: bytes } = this
    this.name = ''
    this.args = noArguments
    this.wordsBytes = 0
    if (excess === null) this.receiver.command(name, args)
    else if (excess !== 'bytes') this.receiver.skipped(excess)
    else {
      const max = commandLimits.argumentBytesMax
      this.receiver.skipped(new RoundhouseError('TOO_LARGE', { what: 'command', bytes, max }))
    }
  }
}

/** An array or string header is only a few bytes long, for which a loop is faster than calling `indexOf`. */
function lineFeedFrom(bytes: Buffer, from: number): number {
  const near = Math.min(bytes.length, from + 8)
  for (let at = from; at < near; at++) if (bytes[at] === 10) return at
  return bytes.indexOf(10, near)
}

/** Parses a decimal integer, or returns null. */
function numberOf(bytes: Buffer, from: number, to: number): number | null {
  let value = 0
  const isNegative = bytes[from] === 45
  const first = isNegative ? from + 1 : from
  if (first >= to || to - first > 10) return null
  for (let at = first; at < to; at++) {
    const digit = bytes[at]! - 48
    if (digit < 0 || digit > 9) return null
    value = value * 10 + digit
  }
  return isNegative ? -value : value
}
