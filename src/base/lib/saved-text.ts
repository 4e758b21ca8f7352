/**
 * Reads text as editors, shells and spreadsheets save it. It is UTF-8 unless a byte order mark says that it is UTF-16.
 *
 *     for await (const lines of linesOf(source, { lineBytesMax })) …   // a stream: UTF-8 Buffers without line endings
 *     const text = textOf(readFileSync(path))                          // a whole file, with LF line endings
 *
 * `linesOf` buffers one chunk and one line, and passes invalid UTF-8 through because lines may be binary. `textOf` rejects it.
 */

import { isUtf8 } from 'node:buffer'
import { bufferOf } from './bytes.ts'

export type Source = AsyncIterable<Uint8Array | string>

export interface LineOptions {
  /** Measured in UTF-8, without the line ending. */
  readonly lineBytesMax: number
  /** Returns true if the source was interrupted. Its unterminated last line is then incomplete and is dropped. */
  readonly isInterrupted?: () => boolean
  /** Splits on LF only, without decoding and without removing a byte order mark or CR. */
  readonly isRaw?: boolean
}

/** The input is not valid text. The message is meant to follow "FILE: ". */
export class UnreadableText extends Error {
  override readonly name = 'UnreadableText'
}

/** Thrown after all earlier lines have been yielded. */
export class LineTooLarge extends Error {
  override readonly name = 'LineTooLarge'
  /** The line number, starting at 1. */
  readonly line: number

  constructor(line: number, bytes: number, bytesMax: number) {
    const text = (count: number) => count.toLocaleString('en-US')
    const size = bytes > countedBytesMax ? `more than ${text(countedBytesMax)}` : text(bytes)
    super(`line ${line} is too large (${size} bytes; at most ${text(bytesMax)})`)
    this.line = line
  }
}

/** An oversized line is read up to this limit in order to report its size. */
const countedBytesMax = 64 * 2 ** 20

/** Whether a line is empty or only white space. */
export function isBlank(line: Uint8Array): boolean {
  return line.every(byte => byte === 32 || byte === 9 || byte === 13)
}

const notUtf8 = (line: number) => new UnreadableText(`line ${line} is not UTF-8: save it as UTF-8`)

/** Whether the bytes start with a byte order mark of UTF-16. */
export const isUtf16 = ([first, second]: Uint8Array) =>
  (first === 0xff && second === 0xfe) || (first === 0xfe && second === 0xff)

/** Returns what converts `head` and the chunks after it to UTF-8 without a byte order mark. */
function converterOf(head: Buffer): (chunk: Buffer, isLast: boolean) => Buffer {
  if (!isUtf16(head)) {
    const start = head.toString('latin1', 0, 4)
    // These bytes are valid UTF-8, so nothing else would keep them from being misread.
    if (/^(?:[^\0]\0[^\0]\0|\0[^\0]\0[^\0])/.test(start))
      throw new UnreadableText('it has NUL bytes, like UTF-16 without a byte order mark: save it as UTF-8')
    return chunk => (chunk === head && start.startsWith('\xef\xbb\xbf') ? chunk.subarray(3) : chunk)
  }
  const decoder = new TextDecoder(head[0] === 0xff ? 'utf-16le' : 'utf-16be', { fatal: true })
  return (chunk, isLast) => {
    try {
      return Buffer.from(decoder.decode(chunk, { stream: !isLast }))
    } catch {
      throw new UnreadableText('it starts as UTF-16 but is not valid UTF-16: save it as UTF-8')
    }
  }
}

/** Converts UTF-16 and removes a byte order mark. Other bytes pass unchecked. Throws UnreadableText. */
export const toUtf8Bytes = (bytes: Buffer) => converterOf(bytes)(bytes, true)

/** Like `toUtf8Bytes`, for a stream. */
export async function* utf8ChunksOf(source: Source): AsyncGenerator<Buffer> {
  let head = Buffer.alloc(0)
  let convert: ReturnType<typeof converterOf> | undefined
  for await (const chunk of viewsOf(source)) {
    if (convert !== undefined) {
      yield convert(chunk, false)
      continue
    }
    head = Buffer.concat([head, chunk])
    // A short first line must not wait for the next.
    if (head.length < 4 && (head.length < 2 || !head.includes(10) || head.includes(0))) continue
    convert = converterOf(head)
    yield convert(head, false)
  }
  yield convert?.(Buffer.alloc(0), true) ?? toUtf8Bytes(head)
}

/** Decodes a file, removes its byte order mark and converts its line endings to LF. Throws UnreadableText. */
export function textOf(saved: Uint8Array): string {
  const bytes = toUtf8Bytes(bufferOf(saved))
  if (!isUtf8(bytes)) {
    const lines = bytes.toString('latin1').split('\n')
    throw notUtf8(1 + lines.findIndex(line => !isUtf8(Buffer.from(line, 'latin1'))))
  }
  const text = bytes.toString()
  // If the text uses LF, a lone CR is part of its line.
  return text.includes('\n') ? text.replace(/\r(\n|$)/g, '\n') : text.replaceAll('\r', '\n')
}

/** Like `linesOf`, for lines that must be text. Also throws UnreadableText for a line that is not UTF-8. */
export async function* textLinesOf(source: Source, lineBytesMax: number): AsyncGenerator<string> {
  let number = 0
  for await (const lines of linesOf(source, { lineBytesMax }))
    for (const line of lines) {
      number++
      if (!isUtf8(line)) throw notUtf8(number)
      yield line.toString()
    }
}

async function* viewsOf(source: Source): AsyncGenerator<Buffer> {
  for await (const chunk of source) yield typeof chunk === 'string' ? Buffer.from(chunk) : bufferOf(chunk)
}

/** Yields batches of lines as they arrive. Throws LineTooLarge or UnreadableText. */
export async function* linesOf(source: Source, options: LineOptions): AsyncGenerator<Buffer[]> {
  const { lineBytesMax, isInterrupted = () => false, isRaw = false } = options
  /** The chunks of the unterminated line. Once the line is too large, only its size is tracked. */
  let partial: Buffer[] = []
  let partialBytes = 0
  let count = 0
  const lineFrom = (last: Buffer): Buffer => {
    const whole = partial.length === 0 ? last : Buffer.concat([...partial, last])
    const line = !isRaw && whole.at(-1) === 13 ? whole.subarray(0, -1) : whole
    const bytes = partialBytes + last.length - (whole.length - line.length)
    if (bytes > lineBytesMax) throw new LineTooLarge(count + 1, bytes, lineBytesMax)
    partial = []
    partialBytes = 0
    count += 1
    return line
  }
  /** Input that has only CR line endings would be taken for one line. */
  const checkEndings = () => {
    if (count === 0 && !isRaw && Buffer.concat(partial).subarray(0, -1).includes(13))
      throw new UnreadableText('its lines end with CR: save it with LF or CRLF line endings')
  }
  for await (const chunk of isRaw ? viewsOf(source) : utf8ChunksOf(source)) {
    const lines: Buffer[] = []
    let from = 0
    try {
      for (let at = chunk.indexOf(10); at !== -1; at = chunk.indexOf(10, from)) {
        lines.push(lineFrom(chunk.subarray(from, at)))
        from = at + 1
      }
    } catch (error) {
      if (lines.length > 0) yield lines
      throw error
    }
    if (lines.length > 0) yield lines
    if (from === chunk.length) continue
    const last = chunk.subarray(from)
    partialBytes += last.length
    partial.push(last)
    if (partialBytes > lineBytesMax + 1) {
      checkEndings()
      partial = [last.subarray(-1)]
    }
    if (partialBytes > countedBytesMax) throw new LineTooLarge(count + 1, partialBytes, lineBytesMax)
  }
  checkEndings()
  if (partialBytes > 0 && !isInterrupted()) yield [lineFrom(Buffer.alloc(0))]
}
