/** A key's change in JSON: what `watch -o json` prints and HTTP sends. */
import { jsonOf } from './bytes.ts'

export interface KeyChange {
  readonly kind: string
  readonly key: Uint8Array
  readonly type: string
  /** null: what it holds is no string, or too long to be kept. */
  readonly value: Uint8Array | null
  readonly revision: number
  /** Within its entry. */
  readonly number: number
  readonly shard: number
  readonly timestampMs: number
}

export function changeJson(change: KeyChange): Record<string, unknown> {
  const { kind, key, type, value, revision, number, shard, timestampMs } = change
  return {
    ...{ kind, key: jsonOf(key), type },
    ...(value === null ? {} : { value: jsonOf(value) }),
    ...{ revision, number, shard, timestamp: new Date(timestampMs).toISOString() },
  }
}
