/**
 * Parses a long JSON body in increments. JSON.parse takes many seconds for 48 MiB of empty objects, so it gets a window of a long
 * array or object at a time. This file only finds the commas at which to divide, and JSON.parse checks everything between them.
 */
import type { Pausable } from '../../base/lib/pausable.ts'

export const jsonLimits = {
  windowBytes: 16 * 1024,
  /** A long array or object below this depth is parsed in one step, because dividing it would overflow the stack. */
  depthMax: 500,
} as const

const [quote, backslash, comma, colon, openArray, closeArray, openObject, closeObject] =
  Buffer.from('"\\,:[]{}')

const isSpace = (byte: number | undefined) => byte === 32 || byte === 10 || byte === 13 || byte === 9
const isCloser = (byte: number | undefined) => byte === closeArray || byte === closeObject

/** Receives each member of the outermost object with its text. */
type OnMember = (name: string, source: Buffer) => void

export interface JsonOptions {
  readonly onMember?: OnMember
  /** Replaces JSON.parse for texts of at most a window, and for numbers. */
  readonly parse?: (text: string) => unknown
}

/** Returns what JSON.parse returns for the UTF-8 text. Throws SyntaxError. */
export function* parsingJson(
  body: Buffer,
  { onMember, parse = JSON.parse }: JsonOptions = {},
): Pausable<unknown> {
  if (onMember === undefined && body.length <= jsonLimits.windowBytes) return parse(body.toString())
  const parser = new LongJson(body, onMember, parse)
  const value = yield* parser.value(1)
  if ((yield* parser.peek()) !== undefined) parser.fail()
  return value
}

class LongJson {
  private readonly body: Buffer
  private readonly onMember: OnMember | undefined
  private readonly parse: (text: string) => unknown
  private at = 0

  constructor(body: Buffer, onMember: OnMember | undefined, parse: LongJson['parse']) {
    this.parse = parse
    this.onMember = onMember
    this.body = body
  }

  fail(): never {
    throw new SyntaxError(`it is not valid JSON at byte ${this.at}`)
  }

  /** Passes over white space, and returns the next byte. */
  *peek(): Pausable<number | undefined> {
    while (isSpace(this.body[this.at])) if (++this.at % jsonLimits.windowBytes === 0) yield
    return this.body[this.at]
  }

  *value(depth: number): Pausable<unknown> {
    const first = yield* this.peek()
    if (first !== openArray && first !== openObject) return yield* this.scalar()
    if (depth > jsonLimits.depthMax) return yield* this.whole()
    const isArray = first === openArray
    const closer = isArray ? closeArray : closeObject
    const items: unknown[] = []
    const members = {}
    this.at++
    if ((yield* this.peek()) === closer) this.at++
    else
      for (let next = comma; next !== closer; this.at++) {
        if (isArray) for (const item of yield* this.items(depth)) items.push(item)
        // Unlike an assignment, this treats `__proto__` as an ordinary name.
        else Object.defineProperties(members, Object.getOwnPropertyDescriptors(yield* this.members(depth)))
        next = yield* this.peek()
        if (next !== comma && next !== closer) this.fail()
        yield
      }
    return isArray ? items : members
  }

  /** Returns one or more items. */
  private *items(depth: number): Pausable<readonly unknown[]> {
    const text = yield* this.window()
    return text === null ? [yield* this.value(depth + 1)] : (this.parse(`[${text}]`) as unknown[])
  }

  /** Returns an object with one or more members. */
  private *members(depth: number): Pausable<object> {
    const onMember = depth === 1 ? this.onMember : undefined
    yield* this.peek()
    const text = onMember === undefined ? yield* this.window() : null
    if (text !== null) return this.parse(`{${text}}`) as object
    const name = yield* this.scalar()
    if (typeof name !== 'string' || (yield* this.peek()) !== colon) this.fail()
    const from = ++this.at
    const value = yield* this.value(depth + 1)
    onMember?.(name, this.body.subarray(from, this.at))
    return { [name]: value }
  }

  /** Takes the text of the items or members that end within a window. Returns null if the first does not. */
  private *window(): Pausable<string | null> {
    yield* this.peek()
    const { body, at: from } = this
    const end = Math.min(body.length, from + jsonLimits.windowBytes)
    let to = from
    for (let at = from, depth = 0, isInString = false; at < end && depth >= 0; at++) {
      const byte = body[at]
      if (byte === quote) isInString = !isInString
      else if (isInString) at += byte === backslash ? 1 : 0
      else if (byte === openArray || byte === openObject) depth++
      else if (isCloser(byte) ? --depth < 0 : byte === comma && depth === 0) to = at
    }
    this.at = to
    return to === from ? null : body.toString('utf8', from, to)
  }

  /** Parses an array or object without dividing it. Only the search for its end pauses. */
  private *whole(): Pausable<unknown> {
    const { body, at: from } = this
    let at = from
    for (let steps = 1, depth = 0, isInString = false; at < body.length; steps++) {
      const byte = body[at++]
      if (byte === quote) isInString = !isInString
      else if (isInString) at += byte === backslash ? 1 : 0
      else if (byte === openArray || byte === openObject) depth++
      else if (isCloser(byte) && --depth === 0) break
      if (steps % (4 * jsonLimits.windowBytes) === 0) yield
    }
    this.at = at
    return JSON.parse(body.toString('utf8', from, at))
  }

  /** A string cannot be divided, so only the search for its end pauses. */
  private *scalar(): Pausable<unknown> {
    const { body, at: from } = this
    const isString = body[from] === quote
    let at = isString ? from + 1 : from
    for (let steps = 1; at < body.length; steps++) {
      const byte = body[at]
      if (!isString && (byte === comma || isCloser(byte))) break
      at += byte === backslash ? 2 : 1
      if (isString && byte === quote) break
      if (steps % (4 * jsonLimits.windowBytes) === 0) yield
    }
    this.at = at
    const text = body.toString('utf8', from, at)
    return isString ? JSON.parse(text) : this.parse(text)
  }
}
