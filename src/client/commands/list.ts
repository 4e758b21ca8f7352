/** The options and the reply of KEY.LIST. */
import type { CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { CallError } from '../core/call-error.ts'
import type { Input } from '../core/input.ts'
import { any, flag, integer, optionsOf, orInfinity, text } from '../core/options.ts'
import type { Decode } from './reply.ts'

export interface ListOptions {
  readonly prefix?: Input | undefined
  /** The range is from ≤ key < to, in both directions. */
  readonly from?: Input | undefined
  readonly to?: Input | undefined
  /** Starts with the greatest key. */
  readonly reverse?: boolean | undefined
  /** `false` omits the values. */
  readonly values?: boolean | undefined
  /** The most keys to return. By default, `list` returns all and `listPage` 100. */
  readonly limit?: number | undefined
  /** The cursor of the previous page, to continue after that page. The range and the direction must be the same as for that page. */
  readonly cursor?: string | undefined
  readonly signal?: AbortSignal | undefined
}

export interface ListedKey<Data> {
  readonly key: Data
  /** Null unless the key is a string and values were requested. */
  readonly value: Data | null
  /** string, hash, list, set, zset or stream. */
  readonly type: string
  /** The revision of the key's last change, as `compareAndSet` takes it. */
  readonly revision: number
  /** Unix milliseconds, or null if the key does not expire. */
  readonly expiresAtMs: number | null
}

export interface KeyPage<Data> {
  readonly keys: ListedKey<Data>[]
  /** Null after the last page. */
  readonly cursor: string | null
}

const listOptions = {
  prefix: any<Input>(),
  from: any<Input>(),
  to: any<Input>(),
  reverse: flag,
  values: flag,
  limit: orInfinity(integer(1)),
  cursor: text,
  signal: any<AbortSignal>(),
}

/** The most keys that a node returns in one page. */
const pageKeysMax = 1_000

/** Throws TypeError. */
export function listCall(options: ListOptions | undefined): {
  args: Input[]
  signal: AbortSignal | undefined
} {
  const { prefix, from, to, reverse, values, limit, cursor, signal } = optionsOf(options, listOptions, 'list')
  const named = {
    PREFIX: prefix,
    FROM: from,
    TO: to,
    LIMIT: limit && Math.min(limit, pageKeysMax),
    CURSOR: cursor,
  }
  const args = Object.entries(named).flatMap(([name, value]) => (value === undefined ? [] : [name, value]))
  if (reverse === true) args.push('REV')
  if (values === false) args.push('NOVALUES')
  return { args, signal }
}

export function readKeyPage<Data>(
  { response, cursor }: CommandResponse,
  decode: Decode<Data>,
): KeyPage<Data> {
  if (response?.$case !== 'list' || cursor === undefined) {
    const message = `KEY.LIST: unexpected kind of reply: ${response?.$case}`
    throw new CallError({ code: 'UNEXPECTED_REPLY', message, outcome: 'refused', command: 'KEY.LIST' })
  }
  const keys = response.value.list.map(({ key, keyBytes, value, type, revision, expiresAtMs }) => ({
    key: decode(key === undefined ? keyBytes : Buffer.from(key)),
    value: value === undefined ? null : decode(value),
    type: type!,
    revision: Number(revision),
    expiresAtMs: expiresAtMs === undefined ? null : Number(expiresAtMs),
  }))
  const next = cursor.toString('latin1')
  return { keys, cursor: next === '0' ? null : next }
}

export async function* listAll<Data>(
  readPage: (options: ListOptions) => Promise<KeyPage<Data>>,
  given: ListOptions | undefined,
): AsyncGenerator<ListedKey<Data>, void, void> {
  const options = optionsOf(given, listOptions, 'list')
  let { cursor, limit = Number.POSITIVE_INFINITY } = options
  do {
    const page = await readPage({ ...options, limit, cursor })
    yield* page.keys
    limit -= page.keys.length
    cursor = page.cursor ?? undefined
  } while (cursor !== undefined && limit > 0)
}
