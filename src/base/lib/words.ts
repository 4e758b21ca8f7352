/**
 * Splits a command line into words with shell quoting. Single quotes are literal. Inside double quotes, a backslash
 * escapes " and \. Outside quotes, it escapes any character. There are no variables or globs.
 */
import { type Pausable, runToEnd } from './pausable.ts'

const incrementSteps = 4 * 1024

/** The characters that end a run of literal ones, by the open quote. */
const special = { '': /[\s"'\\]/g, '"': /["\\]/g, "'": /'/g }

/** Throws UnfinishedLine if a quote is not closed or the line ends with a lone backslash. */
export function splitWords(line: string): string[] {
  const words: string[] = []
  runToEnd(visitWords(line, word => words.push(word)))
  return words
}

/** Like `splitWords`, in increments. */
export function* visitWords(line: string, visit: (word: string) => void): Pausable<void> {
  // Each concatenation allocates 32 bytes, so the pieces of a word are joined only once per increment.
  let joined = ''
  const pieces: string[] = []
  const takeWord = () => joined + pieces.splice(0).join('')
  let quote: keyof typeof special = ''
  for (let at = 0, steps = 1; at <= line.length; at++, steps++) {
    if (steps % incrementSteps === 0) {
      if (pieces.length > 0) {
        joined = takeWord()
        pieces.push('')
      }
      yield
    }
    const pattern = special[quote]
    pattern.lastIndex = at
    const end = pattern.test(line) ? pattern.lastIndex - 1 : line.length
    if (end > at) pieces.push(line.slice(at, end))
    at = end
    const char = line[at]
    if (char === '\\') {
      const next = line[++at]
      if (next === undefined) throw new UnfinishedLine('trailing backslash')
      pieces.push(quote === '' || next === '"' || next === '\\' ? next : char + next)
    } else if (char === '"' || char === "'") {
      quote = quote === '' ? char : ''
      // Quotes make a word even if they are empty.
      pieces.push('')
    } else if (quote !== '') throw new UnfinishedLine(`unclosed ${quote}`)
    else if (pieces.length > 0) {
      visit(takeWord())
      joined = ''
    }
  }
}

export class UnfinishedLine extends Error {
  override readonly name = 'UnfinishedLine'
}
