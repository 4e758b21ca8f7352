import { isUtf8 } from 'node:buffer'
import { toUtf8 } from '../../lib/bytes.ts'

/** The JSON form of bytes: a string if they are valid UTF-8, and otherwise `{"base64": "…"}`. */
export type JsonBytes = string | { readonly base64: string }

/** Decodes UTF-8, preserving a byte order mark. Returns undefined if the bytes are not valid UTF-8. */
export function utf8Of(bytes: Uint8Array): string | undefined {
  return isUtf8(bytes) ? toUtf8(bytes) : undefined
}

export function jsonOf(bytes: Uint8Array): JsonBytes {
  return utf8Of(bytes) ?? { base64: Buffer.from(bytes).toString('base64') }
}

/** JSON can spell half of a surrogate pair, which has no UTF-8 form and would be stored as U+FFFD. */
export const isUnicode = (text: string): boolean => !/\p{Surrogate}/u.test(text)

/** Completes an error message about a text that is not `isUnicode`. */
export const unpairedSurrogate = 'has an unpaired surrogate such as \\ud800, which is not Unicode text'

/** The inverse of `jsonOf`. Returns null if `given` has neither form. */
export function bytesOfJson(given: unknown): Buffer | null {
  if (typeof given === 'string') return isUnicode(given) ? Buffer.from(given) : null
  const base64 = (given as { readonly base64?: unknown } | null)?.base64
  return typeof base64 === 'string' && Object.keys(given as object).length === 1
    ? bytesOfBase64(base64)
    : null
}

/** Returns null for invalid base64, which Buffer would silently decode in part. */
export function bytesOfBase64(text: string): Buffer | null {
  const bytes = Buffer.from(text, 'base64')
  return bytes.toString('base64').replace(/=+$/, '') === text.replace(/=+$/, '') ? bytes : null
}
