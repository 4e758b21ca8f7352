import { isUtf8 } from 'node:buffer'
import { toUtf8 } from '../../lib/bytes.ts'

/** Bytes in JSON: a string where they are UTF-8, `{"base64": "…"}` where they are not. */
export type JsonBytes = string | { readonly base64: string }

/** The text, with its byte order mark if it has one; undefined where the bytes are not UTF-8. */
export function utf8Of(bytes: Uint8Array): string | undefined {
  return isUtf8(bytes) ? toUtf8(bytes) : undefined
}

export function jsonOf(bytes: Uint8Array): JsonBytes {
  return utf8Of(bytes) ?? { base64: Buffer.from(bytes).toString('base64') }
}

/** The other way round; null where it is neither of the two. */
export function bytesOfJson(given: unknown): Buffer | null {
  if (typeof given === 'string') return Buffer.from(given)
  const base64 = (given as { readonly base64?: unknown } | null)?.base64
  return typeof base64 === 'string' ? bytesOfBase64(base64) : null
}

/** null: it is none, where Buffer would read as much as it understands. */
export function bytesOfBase64(text: string): Buffer | null {
  const bytes = Buffer.from(text, 'base64')
  return bytes.toString('base64').replace(/=+$/, '') === text.replace(/=+$/, '') ? bytes : null
}
