/** The JSON form of a key change, as `watch -o json` prints it and HTTP sends it. */
import { jsonOf } from './bytes.ts'

export interface KeyChange {
  readonly kind: string
  readonly key: Uint8Array
  readonly type: string
  /** Null unless the change sets a string, and also if the node has not retained the value. */
  readonly value: Uint8Array | null
  readonly revision: number
  /** The position of the change within its log entry. */
  readonly number: number
  readonly shard: number
  readonly timestampMs: number
}

/** Whether the key is a string after the change, although the change has no value. */
export const isValueOmitted = ({ kind, type, value }: { kind: string; type: string; value: unknown }) =>
  kind === 'set' && type === 'string' && value === null

/** A key with which a watch starts. */
export function existingJson(
  existing: Pick<KeyChange, 'key' | 'type' | 'value' | 'revision'>,
): Record<string, unknown> {
  const { key, type, value, revision } = existing
  return {
    kind: 'existing',
    key: jsonOf(key),
    type,
    ...(value === null ? {} : { value: jsonOf(value) }),
    revision,
  }
}

export function changeJson(change: KeyChange): Record<string, unknown> {
  const { kind, key, type, value, revision, number, shard, timestampMs } = change
  return {
    kind,
    key: jsonOf(key),
    type,
    ...(value === null ? {} : { value: jsonOf(value) }),
    ...(isValueOmitted(change) ? { value_omitted: true } : {}),
    revision,
    number,
    shard,
    timestamp: new Date(timestampMs).toISOString(),
  }
}
