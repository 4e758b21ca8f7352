/**
 * Reads a history line by line, so memory grows with the number of operations and not with the file size. The first
 * nonempty line determines the format.
 */

import { LineTooLarge, linesOf, UnreadableText } from '../../src/base/lib/saved-text.ts'
import { tryJson } from '../../src/base/lib/try-json.ts'
import {
  HistoryBuilder,
  HistoryError,
  type HistoryEvent,
} from '../../src/tools/bench/linearizability/event.ts'
import { kvModel } from '../../src/tools/bench/linearizability/kv-model.ts'
import type { Model } from '../../src/tools/bench/linearizability/model.ts'
import type { Operation, Value } from '../../src/tools/bench/linearizability/operation.ts'
import { parseEvent, parseHeader } from './json-lines.ts'
import { registerModel } from './register-model.ts'

/** A history format of another program, with one event per line. */
export interface LineFormat {
  readonly name: string
  /** A pattern that matches the format's first line, and an example for error messages. */
  readonly first: RegExp
  readonly example: string
  /** The result of reading a missing key. */
  readonly absent: Value
  /** Returns null if the line is not an event. Throws HistoryError. */
  readonly eventOf: (text: string, openCall: HistoryBuilder['openCall']) => HistoryEvent | null
}

export const models = ['register', 'kv'] as const
export type ModelName = (typeof models)[number]

/** Longer lines are rejected. */
export const lineBytesMax = 16 * 2 ** 20

export interface ReadOptions {
  /** Null detects the format from the first line. */
  readonly format: string | null
  /** Formats supported in addition to our own `json`. */
  readonly others?: readonly LineFormat[]
  /** Null uses the model named in the history's header. */
  readonly model: ModelName | null
}

export interface History {
  readonly format: string
  readonly model: Model
  /** Excludes failed operations. */
  readonly operations: Operation[]
}

/** Throws HistoryError. If one line is invalid, the message starts with its number. */
export async function readHistory(
  chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  options: ReadOptions,
): Promise<History> {
  const reader = new HistoryReader(options)
  let number = 0
  // Only a last line without a line break arrives after the end of the input.
  let isOver = false
  const source = (async function* () {
    yield* chunks
    isOver = true
  })()
  try {
    for await (const lines of linesOf(source, { lineBytesMax }))
      for (const line of lines) reader.line(line.toString(), ++number, isOver)
  } catch (error) {
    if (error instanceof LineTooLarge || error instanceof UnreadableText)
      throw new HistoryError(error.message)
    throw error instanceof HistoryError ? new HistoryError(`line ${number}: ${error.message}`) : error
  }
  return reader.end()
}

class HistoryReader {
  private readonly options: ReadOptions
  /** Null for our own format. */
  private other: LineFormat | null = null
  private model: Model | null = null
  private builder: HistoryBuilder | null = null

  constructor(options: ReadOptions) {
    this.options = options
  }

  line(text: string, number: number, isUnterminated: boolean): void {
    if (text.trim() === '') return
    if (this.builder === null) {
      this.other = otherFormat(text, this.options)
      // The first line of our own format is its header.
      const named = this.other === null ? parseHeader(text).model : null
      const absent = this.other?.absent ?? null
      this.model = (this.options.model ?? known(named)) === 'kv' ? kvModel(absent) : registerModel(null)
      this.builder = new HistoryBuilder(this.model)
      if (this.other === null) return
    }
    const { builder, other } = this
    if (other !== null) {
      const event = other.eventOf(text, process => builder.openCall(process))
      if (event !== null) builder.add(event, number)
      // Ignore a line truncated by a recorder crash. Its event is unknown, like all later ones.
    } else if (!isUnterminated || tryJson(text) !== undefined) builder.add(parseEvent(text), number)
  }

  end(): History {
    if (this.builder === null) throw new HistoryError('the history is empty: expected at least one line')
    const format = this.other?.name ?? 'json'
    return { format, model: this.model!, operations: this.builder.operations() }
  }
}

function otherFormat(text: string, { format, others = [] }: ReadOptions): LineFormat | null {
  const found = others.find(({ name, first }) => (format === null ? first.test(text) : name === format))
  if (found !== undefined) return found
  if (format !== null || /^\s*\{/.test(text)) return null
  const accepted = [...others.map(({ example }) => example), 'JSON ({"format":"roundhouse-history",…})']
  throw new HistoryError(`unknown format: expected ${accepted.join(', ').replace(/, (?=JSON)/, ' or ')}`)
}

function known(name: string | null): ModelName {
  const found = models.find(each => each === name)
  if (found !== undefined) return found
  throw new HistoryError(
    name === null
      ? `the history names no model: specify ${models.join(' or ')}`
      : `model ${JSON.stringify(name)}: expected one of ${models.join(', ')}`,
  )
}
