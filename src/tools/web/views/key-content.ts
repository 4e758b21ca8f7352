/** Loads a key with its revision. */
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { amount } from '../../../base/lib/plural.ts'
import { run } from '../api.ts'
import { durationText } from '../format.ts'
import { bytesOf, jsonBytesOf, textOf } from '../text.ts'
import { loadCollection, type Table } from './collection.tsx'

/** Longer strings are read-only, and are loaded completely only on request. */
export const editableBytes = 64 * 1024

export interface Content {
  /** As TYPE returns it. */
  readonly type: string
  /** Negative if the key does not expire. */
  readonly ttlMs: number
  readonly size: number
  /** Null unless the key is a string. */
  readonly value: JsonBytes | null
  readonly revision: number
  /** The unit of `size`. */
  readonly unit: string
  readonly tables: readonly Table[]
}

export async function loadKey(key: JsonBytes, isWholeWanted: boolean, signal: AbortSignal): Promise<Content> {
  // The revision is read before all else. If the key changes during the load, an edit is then rejected instead of being misapplied.
  const revision = Number((await run(['KEY.REVISION', key], signal)).reply)
  const [type, ttl] = await Promise.all([run(['TYPE', key], signal), run(['PTTL', key], signal)])
  const common = {
    type: textOf(type.reply as JsonBytes),
    ttlMs: Number(ttl.reply),
    revision,
    value: null,
  }
  const collection = await loadCollection(common.type, key, signal)
  if (collection !== null) return { ...common, ...collection }
  const rest = { unit: 'byte', tables: [] }
  if (common.type !== 'string') return { ...common, ...rest, size: 0 }
  const size = Number((await run(['STRLEN', key], signal)).reply)
  if (size > editableBytes && !isWholeWanted) {
    const start = await run(['GETRANGE', key, '0', String(editableBytes - 1)], signal)
    return { ...common, ...rest, size, value: jsonBytesOf(bytesOf(start.reply as JsonBytes), true) }
  }
  return { ...common, ...rest, size, value: (await run(['GET', key], signal)).reply as JsonBytes | null }
}

/** The time until the key or one of its shown elements expires. */
export function lifetimeMsOf({ ttlMs, tables }: Content): number {
  const ttlsMs = [ttlMs, ...tables.map(table => table.ttlMs ?? -1)]
  return Math.min(...ttlsMs.filter(ms => ms >= 0))
}

export function factsOf({ type, size, unit, ttlMs }: Content): (readonly [name: string, value: string])[] {
  return [
    ['Type', type],
    ['Size', amount(size, unit)],
    ['Expires', ttlMs < 0 ? 'never' : `in ${durationText(ttlMs)}`],
  ]
}
