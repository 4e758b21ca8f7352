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

/** Quotes the name of an unknown field for an error. */
export const quotedField = (name: string) => JSON.stringify(name.slice(0, 100))
