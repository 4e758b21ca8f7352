/** Inline commands, as typed into telnet: words separated by spaces, "…" with escapes, and '…' without. */
import { ByteReader } from '../../base/lib/byte-reader.ts'
import { toLatin1 } from '../../base/lib/bytes.ts'

const escapes: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' }

/** Returns null if a quote is unclosed or is not followed by a space. A word without quotes is a view of the line. */
export function splitLine(line: Uint8Array): Buffer[] | null {
  const views = new ByteReader(line)
  const words: Buffer[] = []
  let text: string | null = null
  for (let at = 0; at < line.length; at++) {
    const from = at
    while (at < line.length && !isSpace(line[at]!) && !isQuote(line[at]!)) at++
    if (at === line.length || isSpace(line[at]!)) {
      if (at > from) words.push(views.bufferOf(from, at))
      continue
    }
    text ??= toLatin1(line)
    const quoted = readQuoted(text, at)
    if (quoted === null || (quoted.end < line.length && !isSpace(line[quoted.end]!))) return null
    words.push(Buffer.from(text.slice(from, at) + quoted.value, 'latin1'))
    at = quoted.end
  }
  return words
}

/** Reads from the opening quote at `from` to the end of the closing one. Returns null if there is none. */
function readQuoted(text: string, from: number): { value: string; end: number } | null {
  const quote = text[from]
  let value = ''
  let at = from + 1
  while (text[at] !== quote) {
    if (at >= text.length) return null
    const hex =
      quote === '"' && text[at] === '\\' ? /^x([0-9a-fA-F]{2})/.exec(text.slice(at + 1, at + 4)) : null
    if (hex !== null) {
      value += String.fromCharCode(Number.parseInt(hex[1]!, 16))
      at += 4
    } else if (text[at] === '\\' && at + 1 < text.length && (quote === '"' || text[at + 1] === "'")) {
      const next = text[at + 1]!
      value += quote === '"' ? (escapes[next] ?? next) : next
      at += 2
    } else value += text[at++]
  }
  return { value, end: at + 1 }
}

const isQuote = (byte: number) => byte === 34 || byte === 39

/** A space, a tab, a line feed, a carriage return or a zero. */
const isSpace = (byte: number) =>
  byte <= 32 && (byte === 32 || byte === 9 || byte === 10 || byte === 13 || byte === 0)
