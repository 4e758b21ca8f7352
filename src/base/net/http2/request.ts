/** Validates request headers (RFC 9113, sections 8.2 and 8.3). A malformed request fails only its own stream. */
import type { HeaderList } from './hpack.ts'

/** A name must not contain uppercase letters, spaces, control characters, non-ASCII characters or colons. */
const wrongName = /[^!-9;-@[-~]/
const wrongValue = /[\0\r\n]/

export function isRequest(list: HeaderList): boolean {
  let method: string | undefined
  let scheme: string | undefined
  let path: string | undefined
  let authority: string | undefined
  let at = 0
  for (; at < list.length && list[at]!.startsWith(':'); at += 2) {
    const value = list[at + 1]!
    if (!isValue(value)) return false
    // Each of these pseudo-headers may occur once, and no others are allowed.
    if (list[at] === ':method' && method === undefined) method = value
    else if (list[at] === ':scheme' && scheme === undefined) scheme = value
    else if (list[at] === ':path' && path === undefined) path = value
    else if (list[at] === ':authority' && authority === undefined) authority = value
    else return false
  }
  if (!areFields(list, at)) return false
  if (method === 'CONNECT') return scheme === undefined && path === undefined
  return method !== undefined && scheme !== undefined && path !== undefined && path !== ''
}

/** Checks that all headers starting at `from` are valid regular fields. Trailers are checked from the start. */
export function areFields(list: HeaderList, from = 0): boolean {
  for (let i = from; i < list.length; i += 2) if (!isField(list[i]!, list[i + 1]!)) return false
  return true
}

function isField(name: string, value: string): boolean {
  if (name === '' || wrongName.test(name) || !isValue(value)) return false
  switch (name) {
    // Connection-specific headers of HTTP/1.1 are forbidden (section 8.2.2).
    case 'connection':
    case 'proxy-connection':
    case 'keep-alive':
    case 'transfer-encoding':
    case 'upgrade':
      return false
    case 'te':
      return value === 'trailers'
    default:
      return true
  }
}

function isValue(value: string): boolean {
  return (
    !isBlank(value.charCodeAt(0)) && !isBlank(value.charCodeAt(value.length - 1)) && !wrongValue.test(value)
  )
}

/** A space or a tab. */
function isBlank(code: number): boolean {
  return code === 0x20 || code === 0x09
}

/** Returns the declared content length: null if there is none, NaN if it is invalid or the values conflict. */
export function contentLengthOf(list: HeaderList): number | null {
  let length: number | null = null
  for (let i = 0; i < list.length; i += 2) {
    if (list[i] !== 'content-length') continue
    const value = /^\d{1,15}$/.test(list[i + 1]!) ? Number(list[i + 1]) : Number.NaN
    length = length === null || length === value ? value : Number.NaN
  }
  return length
}
