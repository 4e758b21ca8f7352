/**
 * Parses users' JSON. Unlike `JSON.parse`, it keeps the digits that a double would change, and reports the line of an error.
 * `lossless-json` keeps digits too, but has none of the listeners below: errors in settings and geo files would lose their
 * lines, and a JSON value that is stored as text would lose its spelling.
 */
import { type JSONVisitor, printParseErrorCode, visit } from 'jsonc-parser'

/** A number that a double would change. */
class JsonNumber {
  readonly #text: string

  constructor(text: string) {
    this.#text = text
  }

  toString(): string {
    return this.#text
  }
}

/** Returns the digits of a number that `parseJson` has returned, and null for any other value. */
export const numberText = (value: unknown): string | null =>
  typeof value === 'number' || value instanceof JsonNumber ? String(value) : null

export type JsonObject = Record<string, unknown>

export const isJsonObject = (value: unknown): value is JsonObject =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && !(value instanceof JsonNumber)

/** The message starts with the column. */
export class JsonError extends Error {
  override readonly name = 'JsonError'
  readonly line: number
  readonly reason: string

  constructor(line: number, column: number, reason: string) {
    super(`column ${column}: invalid JSON: ${reason}`)
    this.line = line
    this.reason = reason
  }
}

export interface JsonListeners {
  /** Receives the name of each field of the outermost object with its line, from 1. */
  readonly onName?: (name: string, line: number) => void
  /** Receives the source text of each field of the outermost object. */
  readonly onField?: (name: string, source: string) => void
  /** Receives each object with the line of its opening brace, from 1. */
  readonly onObject?: (object: JsonObject, line: number) => void
}

/** The parser is recursive, so nesting must be limited. */
const depthMax = 500

/** Throws JsonError. */
export function parseJson(text: string, { onName, onField, onObject }: JsonListeners = {}): unknown {
  const root: unknown[] = []
  const open: (JsonObject | unknown[])[] = [root]
  let name = ''
  let outer = { name: '', offset: 0 }
  let isAfterComma = false
  const add = (value: unknown, offset: number) => {
    const parent = open.at(-1)!
    if (Array.isArray(parent)) parent.push(value)
    else if (name !== '__proto__') parent[name] = value
    else Object.defineProperty(parent, name, { value, enumerable: true, configurable: true })
    if (open.length === 2) outer = { name, offset }
    isAfterComma = false
  }
  const finish = (end: number) => {
    if (open.length === 2) onField?.(outer.name, text.slice(outer.offset, end))
  }
  const start = (value: JsonObject | unknown[], offset: number, line: number, column: number) => {
    if (open.length > depthMax)
      throw new JsonError(line + 1, column + 1, `more than ${depthMax} levels of nesting`)
    add(value, offset)
    open.push(value)
    if (!Array.isArray(value)) onObject?.(value, line + 1)
  }
  const end = (offset: number, length: number) => {
    open.pop()
    finish(offset + length)
  }
  const visitor: JSONVisitor = {
    onObjectBegin: (offset, _, line, column) => start({}, offset, line, column),
    onArrayBegin: (offset, _, line, column) => start([], offset, line, column),
    onObjectEnd: end,
    onArrayEnd: end,
    onObjectProperty(property, _offset, _length, line) {
      if (open.length === 2) onName?.(property, line + 1)
      name = property
    },
    onSeparator(character) {
      isAfterComma = character === ','
    },
    onLiteralValue(value, offset, length) {
      add(typeof value === 'number' ? numberOf(value, text.slice(offset, offset + length)) : value, offset)
      finish(offset + length)
    },
    onError(code, offset, _, line, column) {
      const words = printParseErrorCode(code).replace(/\B[A-Z]/g, ' $&')
      const isTrailing = isAfterComma && /[\]}]/.test(text[offset] ?? '')
      throw new JsonError(line + 1, column + 1, isTrailing ? 'trailing comma' : words.toLowerCase())
    },
  }
  visit(text, visitor, { disallowComments: true })
  return root[0]
}

function numberOf(value: number, text: string): number | JsonNumber {
  const converted = String(value)
  if (converted === text) return value
  // Many languages write a whole number as 60.0 or 1e3, which a command that takes an integer would reject.
  const isSameInteger = /^-?\d+$/.test(converted) && significantDigits(converted) === significantDigits(text)
  return isSameInteger ? value : new JsonNumber(text)
}

function significantDigits(number: string): string {
  const digits = number.replace(/[eE].*|[-.]/g, '')
  let end = digits.length
  while (digits[end - 1] === '0') end--
  return digits.slice(0, end).replace(/^0+/, '')
}
