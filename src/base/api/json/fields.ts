/** Rules for the fields of JSON lines that users write, shared by `import`, `produce --json` and HTTP. */
import { JsonError, parseJson } from './parse.ts'

/**
 * Replaces a `key` or `value` that is a number, boolean, array or object by its JSON text, exactly as `text` spells it. Strings,
 * null and `{"base64": "…"}` are left alone. `line` is `JSON.parse(text)`. Returns false if it is nested too deeply.
 */
export function keepJsonText(line: Record<string, unknown>, text: string, names: readonly string[]): boolean {
  const wanted = names.filter(name => isJsonText(line[name]))
  const onField = (name: string, source: string) => {
    if (wanted.includes(name)) line[name] = source
  }
  try {
    // Lines of backups and exports never need this second, slower parse.
    if (wanted.length > 0) parseJson(text, { onField })
    return true
  } catch (error) {
    if (error instanceof JsonError) return false
    throw error
  }
}

export function isJsonText(value: unknown): boolean {
  if (value === undefined || value === null || typeof value === 'string') return false
  return typeof (value as { base64?: unknown }).base64 !== 'string' || Object.keys(value).length > 1
}

/** What the numbers in messages count: the lines of a file, or the objects of a JSON array. */
export type Numbering = 'line' | 'object'

/** Called with the name of a field that has no effect, and the number of its line. */
export type OnIgnoredField = (name: string, line: number) => void

const warningsMax = 100

/** Warns once about each field name. */
export function ignoredFieldWarner(
  write: (text: string) => void,
  numbering: Numbering = 'line',
): OnIgnoredField {
  const seen = new Set<string>()
  return (name, line) => {
    if (seen.has(name) || seen.size > warningsMax) return
    seen.add(name)
    const description =
      seen.size > warningsMax
        ? 'more fields are ignored without a warning'
        : `ignoring the field ${JSON.stringify(name.slice(0, 100))}, here and ${numbering === 'line' ? 'on later lines' : 'in later objects'}`
    write(`warning: ${numbering} ${line}: ${description}\n`)
  }
}
