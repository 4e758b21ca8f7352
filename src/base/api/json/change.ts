/** The JSON form of a key change, as `watch -o json` prints it and HTTP sends it. */
import { jsonOf } from './bytes.ts'

export interface KeyChange {
  readonly kind: string
  readonly key: Uint8Array
  readonly type: string
  /** Null if the value is not a string or is too long to be retained. */
  readonly value: Uint8Array | null
  readonly revision: number
  /** The position of the change within its log entry. */
  readonly number: number
  readonly shard: number
  readonly timestampMs: number
}

export function changeJson(change: KeyChange): Record<string, unknown> {
  const { kind, key, type, value, revision, number, shard, timestampMs } = change
  return {
    kind,
    key: jsonOf(key),
    type,
    ...(value === null ? {} : { value: jsonOf(value) }),
    revision,
    number,
    shard,
    timestamp: new Date(timestampMs).toISOString(),
  }
}
