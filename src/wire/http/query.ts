/** Parses a query string, and the numbers in it. */
import { isUtf8 } from 'node:buffer'
import { databaseCount } from '../../base/api/databases.ts'
import { invalid } from '../../base/errors.ts'

/** URLSearchParams replaces what is not UTF-8, so a key or a channel must be read with `bytesOf`. */
export class Query extends URLSearchParams {
  private readonly text: string

  /** Each character of `text` is one byte of the request. Clients such as curl send letters without escaping them. */
  constructor(text: string) {
    super(text.replace(/[\x80-\xff]/g, char => `%${char.charCodeAt(0).toString(16)}`))
    this.text = text
  }

  /** Returns every value of a parameter exactly. */
  bytesOf(name: string): Buffer[] {
    return this.text
      .replace(/^\?/, '')
      .replaceAll('+', ' ')
      .split('&')
      .map(pair => /^([^=]*)=?(.*)$/s.exec(pair)!)
      .filter(([, given]) => bytesOfPart(given!).toString() === name)
      .map(([, , value]) => bytesOfPart(value!))
  }

  /** Whether `get` and `getAll` return this parameter unaltered. */
  isText(name: string): boolean {
    return !this.getAll(name).some(value => value.includes('\ufffd')) || this.bytesOf(name).every(isUtf8)
  }
}

/** Percent-decodes a part of a path or query to bytes, preserving `%2F` and invalid UTF-8. */
export function bytesOfPart(part: string): Buffer {
  return Buffer.from(
    part.replace(/%([0-9a-fA-F]{2})/g, (_, code: string) => String.fromCharCode(Number.parseInt(code, 16))),
    'latin1',
  )
}

/** Throws INVALID_ARGUMENT. */
export function integerOf<Absent>(
  query: URLSearchParams,
  name: string,
  fallback: Absent,
  min: number,
  max: number,
): number | Absent {
  const text = query.get(name)
  if (text === null) return fallback
  const value = Number(text)
  if (/^\d+$/.test(text) && value >= min && value <= max) return value
  throw invalid(name, `an integer from ${min} to ${max}`)
}

/** The query parameter of routes that work on keys. */
export const databaseQuery = { database: 'The database of the keys, from 0 (the default) to 15' }

/** Throws INVALID_ARGUMENT. */
export function databaseOf(query: URLSearchParams): number {
  return integerOf(query, 'database', 0, 0, databaseCount - 1)
}

/** `?nx`, `?nx=1`, `?nx=true`. Throws INVALID_ARGUMENT. */
export function isOn(query: URLSearchParams, name: string): boolean {
  const value = query.get(name)
  if (value === null || /^(0|false|no|off)$/i.test(value)) return false
  if (/^(|1|true|yes|on)$/i.test(value)) return true
  throw invalid(name, 'true, false or no value')
}
