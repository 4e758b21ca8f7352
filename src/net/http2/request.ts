/** Whether headers are a request (RFC 9113, sections 8.2 and 8.3). What is malformed ends its own call and no other. */
import type { HeaderList } from './hpack.ts'

/** Not in a name: capitals, spaces, control characters, what is not ASCII, and a colon. */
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
    // Each once, and no others.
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

/** Of trailers all are. */
export function areFields(list: HeaderList, from = 0): boolean {
  for (let i = from; i < list.length; i += 2) if (!isField(list[i]!, list[i + 1]!)) return false
  return true
}

function isField(name: string, value: string): boolean {
  if (name === '' || wrongName.test(name) || !isValue(value)) return false
  switch (name) {
    // Of a connection of HTTP/1.1 (section 8.2.2).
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

/** Bytes that the request says it has; null: it does not say; NaN: it says what can't be. */
export function contentLengthOf(list: HeaderList): number | null {
  let length: number | null = null
  for (let i = 0; i < list.length; i += 2) {
    if (list[i] !== 'content-length') continue
    const value = /^\d{1,15}$/.test(list[i + 1]!) ? Number(list[i + 1]) : Number.NaN
    length = length === null || length === value ? value : Number.NaN
  }
  return length
}
