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
import type { HistoryEvent } from './event.ts'

export const formatName = 'roundhouse-history'
export const formatVersion = 1

export interface Header {
  /** The model for which the history was recorded, or null if it is not specified. */
  readonly model: string | null
  readonly about: string | null
}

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

/** Reads a line that `eventLine` has written. */
export function eventOfLine(line: string): HistoryEvent {
  const { time = null, ...event } = JSON.parse(line)
  return { key: '', args: [], ...event, timeMs: time }
}
