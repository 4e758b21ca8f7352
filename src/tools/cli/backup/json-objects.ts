/**
 * Splits a file for `import` into the texts of its objects without loading all of it. The file is JSON lines, a JSON array,
 * or a sequence of indented objects, as `jq '.[]'` prints. `lineOf` parses each text; this only finds where it ends.
 */
import { isUtf8 } from 'node:buffer'
import type { Numbering } from '../../../base/api/json/fields.ts'
import { invalid } from '../../../base/errors.ts'
import { type Source, textLinesOf, UnreadableText, utf8ChunksOf } from '../../../base/lib/saved-text.ts'

export interface JsonTexts {
  readonly numbering: Numbering
  readonly texts: AsyncIterable<string>
}

/** The layout is decided within this many bytes. */
const headBytesMax = 64 * 1024

/** The texts throw INVALID_ARGUMENT, LineTooLarge or UnreadableText, after all earlier ones have been yielded. */
export async function jsonTextsOf(source: Source, textBytesMax: number): Promise<JsonTexts> {
  const chunks = utf8ChunksOf(source)
  const head: Buffer[] = []
  let found: Numbering | null = null
  while (found === null) {
    const next = await chunks.next()
    if (next.done !== true) head.push(next.value)
    found = numberingOf(Buffer.concat(head), next.done === true)
  }
  const all = (async function* () {
    try {
      yield* head
      yield* chunks
    } finally {
      await chunks.return(null)
    }
  })()
  const texts = found === 'line' ? textLinesOf(all, textBytesMax) : objectsOf(all, textBytesMax)
  return { numbering: found, texts }
}

function numberingOf(head: Buffer, isWhole: boolean): Numbering | null {
  const start = head.toString('latin1', 0, headBytesMax)
  if (/^\s*(\[|\{[ \t]*[\r\n])/.test(start)) return 'object'
  return !isWhole && head.length < headBytesMax && /^\s*(\{[ \t]*)?$/.test(start) ? null : 'line'
}

const [quote, backslash, openBrace, closeBrace] = Buffer.from('"\\{}')

async function* objectsOf(chunks: AsyncIterable<Buffer>, bytesMax: number): AsyncGenerator<string> {
  let number = 1
  const reject = (problem: string, accepted: string) => invalid(`object ${number} (${problem})`, accepted)
  let isInArray = false
  let depth = 0
  let isInString = false
  let isEscaped = false
  let parts: Buffer[] = []
  let bytes = 0
  const keep = (part: Buffer) => {
    parts.push(part)
    bytes += part.length
    if (bytes > bytesMax) throw reject('it is too large or not closed', `at most ${bytesMax} bytes`)
  }
  for await (const chunk of chunks) {
    let from = 0
    for (let at = 0; at < chunk.length; at++) {
      const byte = chunk[at]!
      if (isInString) {
        isInString = isEscaped || byte !== quote
        isEscaped = !isEscaped && byte === backslash
      } else if (byte === openBrace) {
        if (depth++ === 0) from = at
      } else if (depth === 0) {
        const character = String.fromCharCode(byte)
        if (character === (isInArray ? ']' : '[')) isInArray = !isInArray
        else if (!' \t\r\n,'.includes(character))
          throw reject(
            `it starts with ${JSON.stringify(character)}`,
            'an object such as {"key": "a", "value": "1"}',
          )
      } else if (byte === quote) isInString = true
      else if (byte === closeBrace && --depth === 0) {
        keep(chunk.subarray(from, at + 1))
        const text = Buffer.concat(parts)
        if (!isUtf8(text)) throw new UnreadableText(`object ${number} is not UTF-8: save it as UTF-8`)
        yield text.toString()
        parts = []
        bytes = 0
        number++
      }
    }
    if (depth > 0) keep(chunk.subarray(from))
  }
  if (depth > 0) throw reject('the input ends inside it', 'a closing quote or brace')
  if (isInArray) throw reject('the input ends inside the array', 'another object or "]"')
}
