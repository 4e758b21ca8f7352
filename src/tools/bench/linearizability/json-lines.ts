/**
 * Roundhouse's history format, written by the simulator, chaos runs and `bench --verify`. It is UTF-8 with one JSON
 * object per line: a header, then events in the order in which one recorder saw them.
 *
 *   {"format":"roundhouse-history","version":1,"model":"kv","about":"seed 7"}
 *   {"type":"invoke","process":"c3","f":"cas","key":"k1","args":["4","5"],"time":12.5}
 *   {"type":"ok","process":"c3","value":true,"time":13.1}
 *   {"type":"invoke","process":"c3","f":"incr","key":"n","time":13.2}
 *   {"type":"info","process":"c3","error":"no response within 5 s","time":5013.2}
 *
 * - `type`: invoke, or one of the completions ok (succeeded), fail (definitely had no effect) and info (unknown outcome).
 *   A process may call again after any completion. A call without a completion has an unknown outcome.
 * - `process`: the client, as a string or an integer. It has one open call at a time.
 * - `f`, `args` (default []) and `value` (ok only): defined by the model. Values are strings, integers, booleans or null,
 *   and an integer equals its text. A missing `value` matches any result; null means that nothing was found.
 * - `key`: a string. It may be omitted if there is only one object.
 * - `time`: optional nondecreasing milliseconds. The checker uses the order of the lines.
 * - `error`, `about`: human-readable notes.
 *
 * A call is written *before* it is sent, and a completion after it arrives. A truncated file is therefore a valid
 * history of a shorter period, and a last line that a crash left incomplete is ignored.
 */
import { HistoryError, type HistoryEvent } from './event.ts'
import type { Value } from './operation.ts'

export const formatName = 'roundhouse-history'
export const formatVersion = 1

export interface Header {
  /** The model for which the history was recorded, or null if it is not specified. */
  readonly model: string | null
  readonly about: string | null
}

const fields = {
  header: ['format', 'version', 'model', 'about'],
  invoke: ['type', 'process', 'f', 'key', 'args', 'time'],
  ok: ['type', 'process', 'value', 'time'],
  fail: ['type', 'process', 'error', 'time'],
  info: ['type', 'process', 'error', 'time'],
} as const

export function headerLine(header: Header): string {
  const { model, about } = header
  return `${JSON.stringify({
    format: formatName,
    version: formatVersion,
    ...(model === null ? {} : { model }),
    ...(about === null ? {} : { about }),
  })}\n`
}

/** `error` describes why the call failed or has an unknown outcome. */
export function eventLine(event: HistoryEvent, error?: string): string {
  const time = event.timeMs === null ? {} : { time: event.timeMs }
  const { type, process } = event
  switch (type) {
    case 'invoke': {
      const { f, key, args } = event
      return `${JSON.stringify({ type, process, f, ...(key === '' ? {} : { key }), ...(args.length === 0 ? {} : { args }), ...time })}\n`
    }
    case 'ok':
      return `${JSON.stringify({ type, process, ...(event.value === undefined ? {} : { value: event.value }), ...time })}\n`
    default:
      return `${JSON.stringify({ type, process, ...(error === undefined ? {} : { error }), ...time })}\n`
  }
}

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
