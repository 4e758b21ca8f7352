import { createHash } from 'node:crypto'

/** Returns the SHA-256 of a latin1 string as a 32-character latin1 string. */
export function sha256(text: string): string {
  return createHash('sha256').update(text, 'latin1').digest().toString('latin1')
}
