/** Displays stored bytes as text. */

import type { JsonBytes } from '../../base/api/json/bytes.ts'
import { tryJson } from '../../base/lib/try-json.ts'

/** Bytes that are not valid UTF-8 are shown as base64. */
export function textOf(bytes: JsonBytes): string {
  return typeof bytes === 'string' ? bytes : `base64:${bytes.base64}`
}

export function bytesOf(value: JsonBytes): Uint8Array<ArrayBuffer> {
  return typeof value === 'string'
    ? new TextEncoder().encode(value)
    : Uint8Array.from(atob(value.base64), each => each.charCodeAt(0))
}

/** The inverse of `bytesOf`. If the bytes are only the start of a value, a partial character at their end is dropped. */
export function jsonBytesOf(bytes: Uint8Array, isStart = false): JsonBytes {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isStart })
  } catch {
    return { base64: btoa(Array.from(bytes, byte => String.fromCharCode(byte)).join('')) }
  }
}

/** A run of characters that a browser does not show. */
export const controls = /([^\P{Cc}\n\t]+)/u

export function escapedBytes(bytes: Iterable<number>, prefix = '\\x'): string {
  return Array.from(bytes, byte => prefix + byte.toString(16).padStart(2, '0')).join('')
}

/** The URL fragment that opens a key. */
export function keyAddress(key: JsonBytes): string {
  return typeof key === 'string'
    ? `#/keys/${encodeURIComponent(key)}`
    : `#/keys/base64/${encodeURIComponent(key.base64)}`
}

/** Limits the output for deeply nested input. */
const indentsMax = 32

/** Indents a JSON object or array and returns other text unchanged. Only whitespace changes, so large numbers stay exact. */
export function readable(text: string): string {
  if (!/^\s*[[{]/.test(text) || tryJson(text) === undefined) return text
  let depth = 0
  const newline = () => `\n${'  '.repeat(Math.min(depth, indentsMax))}`
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, token => {
    if (token === '{' || token === '[') depth++
    if (token === '{' || token === '[' || token === ',') return token + newline()
    if (token === '}' || token === ']') {
      depth--
      return newline() + token
    }
    if (token === ':') return ': '
    return token.startsWith('"') ? token : token.replace(/\s/g, '')
  })
}
