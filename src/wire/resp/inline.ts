/** Inline commands, as typed into telnet: words separated by spaces, "…" with escapes, and '…' without. */

const escapes: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' }

/** Returns null if a quote is unclosed or is not followed by a space. */
export function splitLine(line: Uint8Array): Buffer[] | null {
  const text = Buffer.from(line.buffer, line.byteOffset, line.length).toString('latin1')
  const words: Buffer[] = []
  let at = 0
  for (;;) {
    while (isSpace(text[at])) at++
    if (at >= text.length) return words
    let word = ''
    while (at < text.length && !isSpace(text[at])) {
      const quote = text[at]
      if (quote !== '"' && quote !== "'") {
        word += text[at++]
        continue
      }
      at++
      while (text[at] !== quote) {
        if (at >= text.length) return null
        const hex = quote === '"' ? /^\\x([0-9a-fA-F]{2})/.exec(text.slice(at, at + 4)) : null
        if (hex !== null) {
          word += String.fromCharCode(Number.parseInt(hex[1]!, 16))
          at += 4
        } else if (text[at] === '\\' && at + 1 < text.length && (quote === '"' || text[at + 1] === "'")) {
          const next = text[at + 1]!
          word += quote === '"' ? (escapes[next] ?? next) : next
          at += 2
        } else word += text[at++]
      }
      at++
      if (at < text.length && !isSpace(text[at])) return null
    }
    words.push(Buffer.from(word, 'latin1'))
  }
}

function isSpace(char: string | undefined): boolean {
  return char === ' ' || char === '\t' || char === '\n' || char === '\r' || char === '\0'
}
