import { createHash } from 'node:crypto'
import type { Bytes } from './bytes.ts'

/** Returns the SHA-256 of a latin1 string as a 32-character latin1 string. */
export function sha256(text: string): string {
  return createHash('sha256').update(text, 'latin1').digest().toString('latin1')
}

/** Returns the SHA-1 as 40 lowercase hexadecimal digits. */
export function sha1Hex(bytes: Bytes): string {
  return createHash('sha1').update(bytes).digest('hex')
}

/** Returns the first `digits` lowercase hexadecimal digits of the SHA-256 of a text in UTF-8. */
export function sha256Hex(text: string, digits = 64): string {
  return createHash('sha256').update(text).digest('hex').slice(0, digits)
}
