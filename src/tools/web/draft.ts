/**
 * Stored bytes as the text of an editor, and back. A textarea turns every CR into LF and cannot show other control characters, so each
 * value is edited in a form that a textarea preserves: `storedOf(draftOf(value))` is always `value`.
 */
import type { JsonBytes } from '../../base/api/json/bytes.ts'
import { bytesOf, controls, escapedBytes, jsonBytesOf } from './text.ts'

export interface Draft {
  /** `crlf`: every line break stands for CRLF. `escaped`: `\xNN` stands for a byte, and `\\` for a backslash. */
  readonly form: 'plain' | 'crlf' | 'escaped'
  readonly text: string
}

export const emptyDraft: Draft = { form: 'plain', text: '' }

export function draftOf(value: JsonBytes): Draft {
  if (typeof value !== 'string') {
    const text = atob(value.base64).replace(/[^\x20-\x7e]|\\/g, char =>
      char === '\\' ? '\\\\' : escapedBytes([char.charCodeAt(0)]),
    )
    return { form: 'escaped', text }
  }
  const isCrlf = () => !value.split('\r\n').some(line => controls.test(line) || line.includes('\n'))
  const form = !controls.test(value) ? 'plain' : isCrlf() ? 'crlf' : 'escaped'
  return { form, text: textIn(form, value) }
}

function textIn(form: Draft['form'], value: string): string {
  if (form === 'plain') return value
  if (form === 'crlf') return value.replaceAll('\r\n', '\n')
  return value.replaceAll('\\', '\\\\').replace(new RegExp(controls, 'gu'), run => escapedBytes(bytesOf(run)))
}

/**
 * Replaces the text from `start` to `end` with exactly `inserted`, and changes the draft's form if the current form cannot represent the
 * new text. Text that replaces everything gets its own form.
 */
export function withInserted(
  { form, text }: Draft,
  start: number,
  end: number,
  inserted: string,
): { readonly draft: Draft; readonly caret: number } {
  const [before, after] = [text.slice(0, start), text.slice(end)]
  if (form === 'escaped' && before + after !== '') {
    const head = before + textIn(form, inserted)
    return { draft: { form, text: head + after }, caret: head.length }
  }
  const stored = (part: string) => (form === 'crlf' ? part.replaceAll('\n', '\r\n') : part)
  const draft = draftOf(stored(before) + inserted + stored(after))
  return { draft, caret: draft.text.length - textIn(draft.form, stored(after)).length }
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
