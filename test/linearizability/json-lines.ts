/** Reads and validates a history in Roundhouse's format, which any program may have written. */
import { HistoryError, type HistoryEvent } from '../../src/tools/bench/linearizability/event.ts'
import { formatName, formatVersion, type Header } from '../../src/tools/bench/linearizability/json-lines.ts'
import type { Value } from '../../src/tools/bench/linearizability/operation.ts'

const fields = {
  header: ['format', 'version', 'model', 'about'],
  invoke: ['type', 'process', 'f', 'key', 'args', 'time'],
  ok: ['type', 'process', 'value', 'time'],
  fail: ['type', 'process', 'error', 'time'],
  info: ['type', 'process', 'error', 'time'],
} as const

/** Throws HistoryError. */
export function parseHeader(text: string): Header {
  const object = objectOf(text)
  if (object.format !== formatName) {
    throw new HistoryError(
      `"format" is ${JSON.stringify(object.format)}: expected "${formatName}" in the first line`,
    )
  }
  if (object.version !== formatVersion) {
    throw new HistoryError(`"version" is ${JSON.stringify(object.version)}: expected ${formatVersion}`)
  }
  rejectUnknown(object, fields.header)
  return { model: textOrNull(object, 'model'), about: textOrNull(object, 'about') }
}

/** Throws HistoryError. */
export function parseEvent(text: string): HistoryEvent {
  const object = objectOf(text)
  const { type } = object
  if (type !== 'invoke' && type !== 'ok' && type !== 'fail' && type !== 'info') {
    throw new HistoryError(`"type" is ${JSON.stringify(type)}: expected "invoke", "ok", "fail" or "info"`)
  }
  rejectUnknown(object, fields[type])
  const process = processOf(object.process)
  const timeMs = timeOf(object.time)
  if (type === 'ok') return { type, process, value: valueFrom('value', object.value), timeMs }
  if (type !== 'invoke') {
    textOrNull(object, 'error')
    return { type, process, timeMs }
  }
  const { f, args = [] } = object
  if (typeof f !== 'string') throw new HistoryError(`"f" is ${JSON.stringify(f)}: expected a function name`)
  if (!Array.isArray(args))
    throw new HistoryError(`"args" is ${JSON.stringify(args)}: expected a list of values`)
  const values = args.map(each => valueFrom('args', each) ?? null)
  return { type, process, f, key: textOrNull(object, 'key') ?? '', args: values, timeMs }
}

function objectOf(text: string): Record<string, unknown> {
  let parsed: unknown
  try {
    parsed = JSON.parse(text)
  } catch (error) {
    throw new HistoryError(`not JSON (${(error as Error).message}): expected one object per line`)
  }
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) {
    throw new HistoryError('not an object: expected one JSON object per line')
  }
  return parsed as Record<string, unknown>
}

function rejectUnknown(object: Record<string, unknown>, known: readonly string[]): void {
  const unknown = Object.keys(object).find(each => !known.includes(each))
  if (unknown !== undefined) {
    throw new HistoryError(`field ${JSON.stringify(unknown)}: expected one of ${known.join(', ')}`)
  }
}

function processOf(value: unknown): string {
  if (typeof value === 'string' || Number.isSafeInteger(value)) return String(value)
  throw new HistoryError(`"process" is ${JSON.stringify(value)}: expected a string or an integer`)
}

function timeOf(value: unknown): number | null {
  if (value === undefined) return null
  if (typeof value === 'number') return value
  throw new HistoryError(`"time" is ${JSON.stringify(value)}: expected a number of milliseconds`)
}

function textOrNull(object: Record<string, unknown>, name: string): string | null {
  const value = object[name]
  if (value === undefined) return null
  if (typeof value === 'string') return value
  throw new HistoryError(`"${name}" is ${JSON.stringify(value)}: expected a string`)
}

function valueFrom(name: string, value: unknown): Value | undefined {
  if (value === undefined || value === null || typeof value === 'string') return value
  if (typeof value === 'boolean' || Number.isSafeInteger(value)) return String(value)
  throw new HistoryError(
    `"${name}" has ${JSON.stringify(value)}: expected a string, an integer up to 2^53, true, false or null`,
  )
}
