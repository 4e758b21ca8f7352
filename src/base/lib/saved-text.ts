/**
 * Reads text as editors, shells and spreadsheets save it: UTF-8 or UTF-16, with or without a byte order mark, with LF,
 * CRLF or CR line endings, and with or without a final line ending.
 *
 *     for await (const lines of linesOf(source, { lineBytesMax })) …   // a stream: UTF-8 Buffers without line endings
 *     const text = textOf(readFileSync(path))                          // a whole file, with LF line endings
 *     isUtf16(bytes)                                                   // for bytes that are stored unchanged
 *
 * `linesOf` and `textOf` produce the same lines, however the stream is chunked. `linesOf` buffers one chunk and one
 * line, and passes invalid UTF-8 through because lines may be binary. `textOf` rejects invalid UTF-8.
 */
import { isUtf8 } from 'node:buffer'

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

function viewOf(chunk: Uint8Array | string): Buffer {
  return typeof chunk === 'string'
    ? Buffer.from(chunk)
    : Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length)
}

/** Whether a line is empty or only white space. */
export function isBlank(line: Uint8Array): boolean {
  return line.every(byte => byte === 32 || byte === 9 || byte === 13)
}

// --- Whole files ----------------------------------------------------------------------------------------------------

/** Decodes a file, removes its byte order mark and converts its line endings to LF. Throws UnreadableText. */
export function textOf(bytes: Uint8Array): string {
  const encoding = encodingOf(viewOf(bytes), true)!
  let text: string
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch {
    throw encoding === 'utf-8' ? notUtf8(bytes) : notUtf16()
  }
  return text.includes('\n') ? text.replace(/\r(\n|$)/g, '\n') : text.replaceAll('\r', '\n')
}

/** Whether the bytes look like UTF-16 text, which other programs would not recognize if it were stored unchanged. */
export function isUtf16(bytes: Uint8Array): boolean {
  const encoding = encodingOf(viewOf(bytes), true)!
  if (encoding === 'utf-8') return false
  try {
    new TextDecoder(encoding, { fatal: true }).decode(bytes)
    return true
  } catch {
    return false
  }
}

function notUtf8(bytes: Uint8Array): UnreadableText {
  let [line, from] = [1, 0]
  for (
    let at = bytes.indexOf(10);
    at !== -1 && isUtf8(bytes.subarray(from, at));
    at = bytes.indexOf(10, from)
  ) {
    line += 1
    from = at + 1
  }
  return new UnreadableText(`line ${line} is not UTF-8: save it as UTF-8`)
}

function notUtf16(): UnreadableText {
  return new UnreadableText('it starts as UTF-16 but is not valid UTF-16: save it as UTF-8')
}

// --- Encodings ------------------------------------------------------------------------------------------------------

type Encoding = 'utf-8' | 'utf-16le' | 'utf-16be'

const marks: readonly (readonly [Encoding, readonly number[]])[] = [
  ['utf-8', [0xef, 0xbb, 0xbf]],
  ['utf-16le', [0xff, 0xfe]],
  ['utf-16be', [0xfe, 0xff]],
]

/** If no line ends within this many bytes, the first characters alone determine the encoding. */
const firstLineBytesMax = 64 * 1024

/**
 * Detects the encoding from the byte order mark. Input without one is UTF-16 only if its first two characters are Latin
 * (as in RFC 4627 §3) and its first line ending is also UTF-16, which rules out binary records that contain zeros.
 * Returns null if more bytes are needed.
 */
function encodingOf(head: Buffer, isWhole: boolean): Encoding | null {
  for (const [encoding, mark] of marks) {
    const isPrefix = mark.every((byte, at) => head[at] === undefined || head[at] === byte)
    if (isPrefix && head.length >= mark.length) return encoding
    if (isPrefix && !isWhole) return null
  }
  // `zero` is the index of the zero byte within a Latin character.
  for (const [encoding, zero] of [
    ['utf-16le', 1],
    ['utf-16be', 0],
  ] as const) {
    const isLatin = [0, 1, 2, 3].every(at => head[at] === undefined || (head[at] === 0) === (at % 2 === zero))
    if (!isLatin) continue
    if (head.length < 4) return isWhole ? 'utf-8' : null
    const end = head.subarray(0, firstLineBytesMax).findIndex(byte => byte === 10 || byte === 13)
    if (end === -1) {
      if (!isWhole && head.length < firstLineBytesMax) return null
      return head.length >= firstLineBytesMax || head.length % 2 === 0 ? encoding : 'utf-8'
    }
    const other = zero === 1 ? end + 1 : end - 1
    if (head[other] === undefined && !isWhole) return null
    return end % 2 !== zero && head[other] === 0 ? encoding : 'utf-8'
  }
  return 'utf-8'
}

// --- Streams --------------------------------------------------------------------------------------------------------

/** Yields batches of lines as they arrive. Throws LineTooLarge, or UnreadableText for invalid UTF-16. */
export async function* linesOf(source: Source, options: LineOptions): AsyncGenerator<Buffer[]> {
  const { lineBytesMax, isRaw = false } = options
  if (isRaw) {
    yield* split(viewsOf(source), options)
    return
  }
  // If the text uses LF, a lone CR is part of its line, as in the output of progress bars.
  const lines = await opened(utf8ChunksOf(source), (head, isWhole, seenBytes) => {
    const first = head.subarray(0, lineBytesMax + 2)
    if (first.includes(10, seenBytes)) return 'lf'
    if (!isWhole && head.length < lineBytesMax + 2) return null
    return first.includes(13) ? 'cr' : 'lf'
  })
  yield* split(lines.found === 'lf' ? lines.all : withLf(lines.all), options)
}

/** Converts the source to UTF-8 without a byte order mark. Throws UnreadableText for invalid UTF-16. */
export async function* utf8ChunksOf(source: Source): AsyncGenerator<Buffer> {
  const { found, all } = await opened(source, encodingOf)
  yield* found === 'utf-8' ? withoutMark(all) : decoded(all, found)
}

/** Like `linesOf`, for lines that must be text. Also throws UnreadableText for a line that is not UTF-8. */
export async function* textLinesOf(source: Source, lineBytesMax: number): AsyncGenerator<string> {
  let number = 0
  for await (const lines of linesOf(source, { lineBytesMax }))
    for (const line of lines) {
      number++
      if (!isUtf8(line)) throw new UnreadableText(`line ${number} is not UTF-8: save it as UTF-8`)
      yield line.toString()
    }
}

/**
 * Reads ahead until `decide` returns a result, then replays the whole source. `isWhole` means that the source has
 * ended.
 */
export async function opened<T>(
  source: Source,
  decide: (head: Buffer, isWhole: boolean, seenBytes: number) => T | null,
): Promise<{ found: T; all: AsyncGenerator<Buffer> }> {
  const chunks = source[Symbol.asyncIterator]()
  let store = Buffer.alloc(0)
  let head = store
  let found: T | null = null
  let isWhole = false
  while (found === null) {
    const next = await chunks.next()
    isWhole = next.done === true
    const seenBytes = head.length
    if (!isWhole) {
      const chunk = viewOf(next.value)
      const bytes = seenBytes + chunk.length
      // Doubling keeps the cost linear when the first line is long.
      if (bytes > store.length) store = Buffer.concat([head], 2 * bytes)
      chunk.copy(store, seenBytes)
      head = store.subarray(0, bytes)
    }
    found = decide(head, isWhole, seenBytes)
  }
  async function* all(): AsyncGenerator<Buffer> {
    try {
      yield head
      for (let next = await chunks.next(); next.done !== true; next = await chunks.next())
        yield viewOf(next.value)
    } finally {
      await chunks.return?.()
    }
  }
  return { found, all: all() }
}

async function* withoutMark(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let isFirst = true
  for await (const chunk of source) {
    const hasMark = isFirst && chunk.subarray(0, 3).equals(Buffer.from('\ufeff'))
    yield hasMark ? chunk.subarray(3) : chunk
    isFirst = false
  }
}

async function* decoded(source: AsyncIterable<Buffer>, encoding: Encoding): AsyncGenerator<Buffer> {
  const decoder = new TextDecoder(encoding, { fatal: true })
  const next = (chunk?: Buffer) => {
    try {
      return Buffer.from(chunk === undefined ? decoder.decode() : decoder.decode(chunk, { stream: true }))
    } catch {
      throw notUtf16()
    }
  }
  for await (const chunk of source) yield next(chunk)
  yield next()
}

/** Converts CR and CRLF to LF. A CR at the end of a chunk is held back, because an LF may follow. */
async function* withLf(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let waiting = ''
  for await (const chunk of source) {
    const text = waiting + chunk.toString('latin1')
    waiting = text.endsWith('\r') ? '\r' : ''
    yield Buffer.from(text.slice(0, text.length - waiting.length).replace(/\r\n?/g, '\n'), 'latin1')
  }
  yield Buffer.from(waiting === '' ? '' : '\n')
}

async function* viewsOf(source: Source): AsyncGenerator<Buffer> {
  for await (const chunk of source) yield viewOf(chunk)
}

async function* split(source: AsyncIterable<Buffer>, options: LineOptions): AsyncGenerator<Buffer[]> {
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
  for await (const chunk of source) {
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
    if (partialBytes > lineBytesMax + 1) partial = [last.subarray(-1)]
    else partial.push(last)
    if (partialBytes > countedBytesMax) throw new LineTooLarge(count + 1, partialBytes, lineBytesMax)
  }
  if (partialBytes > 0 && !isInterrupted()) yield [lineFrom(Buffer.alloc(0))]
}
