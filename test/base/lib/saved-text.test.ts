import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { LineTooLarge, linesOf, textOf, UnreadableText } from '../../../src/base/lib/saved-text.ts'

const encodings = {
  'utf-8': (text: string) => Buffer.from(text),
  'utf-8 with a mark': (text: string) => Buffer.from(`\ufeff${text}`),
  'utf-16le with a mark': (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le'),
  'utf-16be with a mark': (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
} as const
type Encoding = keyof typeof encodings
const lineBytesMax = 200

async function read(pieces: readonly (Uint8Array | string)[], options = {}): Promise<string[]> {
  const found: Buffer[] = []
  for await (const lines of linesOf(Readable.from(pieces), { lineBytesMax, ...options })) found.push(...lines)
  return found.map(each => each.toString())
}

/** Splits `bytes` into chunks that end at `splitPoints`. */
function piecesOf(bytes: Buffer, splitPoints: readonly number[]): Buffer[] {
  const ends = [...new Set([...splitPoints.map(splitAt => splitAt % (bytes.length + 1)), bytes.length])].sort(
    (a, b) => a - b,
  )
  return ends.map((end, index) => bytes.subarray(ends[index - 1] ?? 0, end))
}

describe('saved text', () => {
  it('yields the written lines for every encoding, line ending and chunking', async () => {
    const characters = ['a', '"', ' ', '\0', 'é', '\u010a', '\u0d0d', '\u2028', '\ufeff', '😀', '\u{10ffff}']
    const line = fc.string({ unit: fc.constantFrom(...characters), maxLength: 12 })
    const saved = fc.record({
      encoding: fc.constantFrom(...(Object.keys(encodings) as Encoding[])),
      end: fc.constantFrom('\n', '\r\n'),
      hasLastEnd: fc.boolean(),
      lines: fc.array(line, { minLength: 1, maxLength: 6 }).map(lines => ['SET é 1', ...lines, 'last']),
      splitPoints: fc.array(fc.nat(), { maxLength: 8 }),
    })
    await fc.assert(
      fc.asyncProperty(saved, async ({ encoding, end, hasLastEnd, lines, splitPoints }) => {
        const bytes = encodings[encoding](`${lines.join(end)}${hasLastEnd ? end : ''}`)
        assert.deepEqual(await read(piecesOf(bytes, splitPoints)), lines)
        assert.equal(textOf(bytes), `${lines.join('\n')}${hasLastEnd ? '\n' : ''}`)
      }),
      { numRuns: 500 },
    )
  })

  it('keeps bytes that are not UTF-8, zeros, and a CR within a line', async () => {
    const any = Buffer.from([0x61, 0, 0, 0x62, 10, 0xff, 0xfe, 10, 13, 0x61, 13, 13, 10, 10, 0xc3])
    const lines: Buffer[] = []
    for await (const some of linesOf(Readable.from([any]), { lineBytesMax })) lines.push(...some)
    const expected = [[0x61, 0, 0, 0x62], [0xff, 0xfe], [13, 0x61, 13], [], [0xc3]]
    assert.deepEqual(
      lines.map(each => [...each]),
      expected,
    )
  })

  it('leaves raw lines unchanged', async () => {
    const bytes = Buffer.from('\ufeffa\r\nb\r\n\n\rc')
    assert.deepEqual(await read([bytes], { isRaw: true }), ['\ufeffa\r', 'b\r', '', '\rc'])
  })

  it('yields no lines for empty input, and omits a truncated last line', async () => {
    assert.deepEqual(await read([]), [])
    assert.deepEqual(await read([Buffer.from('\ufeff')]), [])
    assert.deepEqual(await read(['a\nb'], { isInterrupted: () => true }), ['a'])
    assert.equal(textOf(Buffer.from('\ufeff')), '')
  })

  it('yields a line as soon as it ends', async () => {
    async function* slow() {
      yield 'SET a 1\n'
      await new Promise(() => {})
    }
    const { value } = await linesOf(slow(), { lineBytesMax }).next()
    assert.deepEqual(value, [Buffer.from('SET a 1')])
  })

  it('reports the number and size of an oversized line, after all earlier lines', async () => {
    for (const [size, truncated] of [
      [201, 3],
      [5_000, 3],
      [5_000, 150],
      [5_000, 5_004],
    ] as const) {
      for (const end of ['', '\n', '\r\nc\n']) {
        const bytes = Buffer.from(`a\nb\n${'x'.repeat(size)}${end}`)
        const before: string[] = []
        const reading = (async () => {
          for await (const lines of linesOf(Readable.from(piecesOf(bytes, [truncated])), { lineBytesMax }))
            before.push(...lines.map(String))
        })()
        const message = `line 3 is too large (${size.toLocaleString('en-US')} bytes; at most 200)`
        await assert.rejects(reading, (error: Error) => {
          assert.ok(error instanceof LineTooLarge)
          assert.equal(error.message, message)
          return true
        })
        assert.deepEqual(before, ['a', 'b'])
      }
    }
    assert.deepEqual(await read([`${'x'.repeat(200)}\r\n${'y'.repeat(200)}`]), [
      'x'.repeat(200),
      'y'.repeat(200),
    ])
  })

  it('says what to do with input that is neither UTF-8 nor UTF-16', async () => {
    const latin1 = Buffer.from('a: 1\n# größer\n', 'latin1')
    assert.throws(() => textOf(latin1), new UnreadableText('line 2 is not UTF-8: save it as UTF-8'))
    const half = Buffer.from('\ufeffa\ud800b', 'utf16le')
    const message = 'it starts as UTF-16 but is not valid UTF-16: save it as UTF-8'
    assert.throws(() => textOf(half), new UnreadableText(message))
    await assert.rejects(read([half]), new UnreadableText(message))
  })

  it('rejects UTF-16 without a byte order mark, however it is chunked', async () => {
    const cause = /UTF-16 without a byte order mark/
    for (const text of ['SET a 1\r\n', 'a\nb\n', '\na'])
      for (const bytes of [Buffer.from(text, 'utf16le'), Buffer.from(text, 'utf16le').swap16()]) {
        assert.throws(() => textOf(bytes), cause)
        await assert.rejects(read(piecesOf(bytes, [2, 3])), cause)
      }
  })

  it('converts CR line endings in a file, and rejects them in a stream of any length', async () => {
    assert.equal(textOf(Buffer.from('a\rb\r')), 'a\nb\n')
    for (const count of [2, 1_000]) await assert.rejects(read(Array(count).fill('a\r')), /lines end with CR/)
    assert.deepEqual(await read(['a\rb', '\nc\rd']), ['a\rb', 'c\rd'])
  })
})
