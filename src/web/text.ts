/** Bytes that users stored, as text. */
import type { JsonBytes } from '../api/json/bytes.ts'

/** What is no UTF-8 is shown as base64. */
export function textOf(bytes: JsonBytes): string {
  return typeof bytes === 'string' ? bytes : `base64:${bytes.base64}`
}

/** The place of a key in this page's addresses. */
export function keyAddress(key: JsonBytes): string {
  return typeof key === 'string'
    ? `#/keys/${encodeURIComponent(key)}`
    : `#/keys/base64/${encodeURIComponent(key.base64)}`
}

/** JSON on several lines, if it is any; else as it is. */
export function readable(text: string): string {
  if (!/^\s*[[{]/.test(text)) return text
  try {
    return JSON.stringify(JSON.parse(text), null, 2)
  } catch {
    return text
  }
}

/** What SCAN takes for exactly this beginning. */
export function patternOf(prefix: string): string {
  return `${prefix.replace(/[*?[\]\\]/g, '\\$&')}*`
}
