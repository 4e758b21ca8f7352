/**
 * A strict JSON parser for users' files. Unlike `JSON.parse`, it keeps the text of numbers, which a double would round, and
 * reports the line and column of an error.
 */
import { type JSONVisitor, printParseErrorCode, visit } from 'jsonc-parser'

export type JsonValue = string | boolean | null | JsonNumber | JsonObject | JsonValue[]

export class JsonNumber {
  readonly text: string

  constructor(text: string) {
    this.text = text
  }
}

export class JsonObject {
  readonly fields = new Map<string, JsonValue>()
  /** The line of the opening brace, from 1. */
  readonly line: number

  constructor(line: number) {
    this.line = line
  }
}

/** The message starts with the column. */
export class JsonError extends Error {
  override readonly name = 'JsonError'
  readonly line: number

  constructor(line: number, column: number, reason: string) {
    super(`column ${column}: invalid JSON: ${reason}`)
    this.line = line
  }
}

/** The parser is recursive, so nesting must be limited. */
const depthMax = 500

/** Throws JsonError. `onField` receives the source text of each field of the outermost object. */
export function parseJson(text: string, onField?: (name: string, source: string) => void): JsonValue {
  const root: JsonValue[] = []
  const open: (JsonObject | JsonValue[])[] = [root]
  let name = ''
  let outer = { name: '', offset: 0 }
  let isAfterComma = false
  const add = (value: JsonValue, offset: number) => {
    const parent = open.at(-1)!
    if (parent instanceof JsonObject) parent.fields.set(name, value)
    else parent.push(value)
    if (open.length === 2) outer = { name, offset }
    isAfterComma = false
  }
  const finish = (end: number) => {
    if (open.length === 2) onField?.(outer.name, text.slice(outer.offset, end))
  }
  const start = (value: JsonObject | JsonValue[], offset: number, line: number, column: number) => {
    if (open.length > depthMax)
      throw new JsonError(line + 1, column + 1, `more than ${depthMax} levels of nesting`)
    add(value, offset)
    open.push(value)
  }
  const end = (offset: number, length: number) => {
    open.pop()
    finish(offset + length)
  }
  const visitor: JSONVisitor = {
    onObjectBegin: (offset, _, line, column) => start(new JsonObject(line + 1), offset, line, column),
    onArrayBegin: (offset, _, line, column) => start([], offset, line, column),
    onObjectEnd: end,
    onArrayEnd: end,
    onObjectProperty(property) {
      name = property
    },
    onSeparator(character) {
      isAfterComma = character === ','
    },
    onLiteralValue(value, offset, length) {
      add(typeof value === 'number' ? new JsonNumber(text.slice(offset, offset + length)) : value, offset)
      finish(offset + length)
    },
    onError(code, offset, _, line, column) {
      const words = printParseErrorCode(code).replace(/\B[A-Z]/g, ' $&')
      const isTrailing = isAfterComma && /[\]}]/.test(text[offset] ?? '')
      throw new JsonError(line + 1, column + 1, isTrailing ? 'trailing comma' : words.toLowerCase())
    },
  }
  visit(text, visitor, { disallowComments: true })
  return root[0]!
}
