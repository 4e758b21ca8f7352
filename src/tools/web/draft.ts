/**
 * Stored bytes as the text of an editor, and back. A textarea turns every CR into LF and cannot show other control characters,
 * so each value is edited in a form that survives it: `storedOf(draftOf(value))` is always `value`.
 */
import type { JsonBytes } from '../../base/api/json/bytes.ts'
import { bytesOf, controls, escapedBytes, jsonBytesOf } from './text.ts'

export interface Draft {
  /** `crlf`: every line break stands for CRLF. `escaped`: `\xNN` stands for a byte, and `\\` for a backslash. */
  readonly form: 'plain' | 'crlf' | 'escaped'
  readonly text: string
}

export function draftOf(value: JsonBytes): Draft {
  if (typeof value !== 'string') {
    const text = atob(value.base64).replace(/[^\x20-\x7e]|\\/g, char =>
      char === '\\' ? '\\\\' : escapedBytes([char.charCodeAt(0)]),
    )
    return { form: 'escaped', text }
  }
  if (!controls.test(value)) return { form: 'plain', text: value }
  const lines = value.split('\r\n')
  if (!lines.some(line => controls.test(line) || line.includes('\n')))
    return { form: 'crlf', text: lines.join('\n') }
  const text = value
    .replaceAll('\\', '\\\\')
    .replace(new RegExp(controls, 'gu'), run => escapedBytes(bytesOf(run)))
  return { form: 'escaped', text }
}

/** Throws an error for the user. */
export function storedOf({ form, text }: Draft): JsonBytes {
  if (/\p{Surrogate}/u.test(text))
    throw new Error('The text has half of a surrogate pair, which is not Unicode.')
  if (form === 'plain') return text
  if (form === 'crlf') return text.replaceAll('\n', '\r\n')
  // Every second piece is an escape.
  const bytes = text.split(/(\\(?:x[\da-fA-F]{2}|.?))/su).flatMap((piece, i) => {
    if (i % 2 === 0) return [...bytesOf(piece)]
    if (piece === '\\\\') return [0x5c]
    if (/^\\x../.test(piece)) return [Number.parseInt(piece.slice(2), 16)]
    throw new Error(
      `${piece} is not an escape. Type \\\\ for a backslash, or \\x and two hex digits for a byte.`,
    )
  })
  return jsonBytesOf(Uint8Array.from(bytes))
}
