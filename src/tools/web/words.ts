/**
 * Splits the line of the command box into words. Unlike a shell, it has no escapes and removes only the quotes around a whole
 * word, so `O'Brien`, `C:\temp` and `{"a":1}` arrive as they were typed.
 */
import { tryJson } from '../../base/lib/try-json.ts'

/** A quoted word ends at the first matching quote that ends a word. Other spaces than ASCII's, such as U+3000, are text. */
const word = /(["'])(.*?)\1(?=[ \t\r\n]|$)|[^ \t\r\n]+/gs

/** Throws an error for the user if the line could mean something else. */
export function wordsOf(line: string): string[] {
  if (/w[ \t]*[\r\n]\s*w/.test(line.replace(word, 'w')))
    throw new Error(
      'Run one command at a time. If the line break is part of a value, put the value in quotes.',
    )
  return Array.from(line.matchAll(word), ([whole, , quoted]) => {
    if (quoted !== undefined) return quoted
    if (/^["']/.test(whole))
      throw new Error(`The quote before ${whole.slice(1)} is not closed at the end of a word.`)
    // This is most likely a piece of a value with spaces, such as {"a": 1} or name="Ada Lovelace".
    if (whole.includes('"') && tryJson(whole) === undefined)
      throw new Error(`${whole} has a quote inside. Put the whole value in single quotes, or use the editor.`)
    return whole
  })
}

/** Returns what to type for a word, or null if it cannot be typed. */
export function typedWord(text: string): string | null {
  if (/\p{Cc}/u.test(text)) return null
  if (/^[^\s"']+$/.test(text)) return text
  const quote = ['"', "'"].find(each => !text.includes(each))
  return quote === undefined ? null : quote + text + quote
}
