import { parseEdn } from './edn.ts'
import { eventOf, type JepsenLine } from './jepsen.ts'
import { parseJepsenLog } from './jepsen-log.ts'
import { type LineFormat, readHistory } from './read-history.ts'

/** Jepsen's formats. Many of its histories have known verdicts, which makes them a test for the checker. */
const jepsenFormat = (
  name: string,
  first: RegExp,
  example: string,
  parse: (text: string) => JepsenLine | null,
): LineFormat => ({
  name,
  first,
  example,
  // The EDN key-value histories come from stores that return the empty string for a missing key.
  absent: name === 'edn' ? '' : null,
  eventOf: (text, openCall) => {
    const line = parse(text)
    return line === null ? null : eventOf(line, openCall(line.process))
  },
})

const others = [
  jepsenFormat(
    'jepsen-log',
    /^[A-Z]+\s+\S+\s+-\s/,
    'a Jepsen log (INFO  jepsen.util - 0 :invoke :read nil)',
    parseJepsenLog,
  ),
  jepsenFormat('edn', /^\s*\{\s*:/, 'EDN ({:process 0, …})', parseEdn),
]

export const formats = [...others.map(({ name }) => name), 'json']

/** Reads the bench's own format and these formats. */
export const readAnyHistory: typeof readHistory = (chunks, options) =>
  readHistory(chunks, { ...options, others })
