/** The JSON form of a command's reply, as `run -o json` prints it and HTTP returns it. */
import type { CommandResponse, KeyValue } from '../../gen/clusterpb/cluster.ts'
import { convertNested, type NestedForm } from '../nested.ts'
import { jsonOf } from './bytes.ts'

/**
 * Returns `{type, reply, revision, …}`, which `jsonText` can print. `type` lets a program distinguish the kinds of reply.
 * `lag_ms` is present if a stale read may have lagged.
 */
export function replyJson(response: CommandResponse): Record<string, unknown> {
  return { ...resultJson(response), ...(response.lagMs > 0 ? { lag_ms: response.lagMs } : {}) }
}

/** An integer stays a bigint if a number would round it. */
function exactInteger(value: bigint): number | bigint {
  return Number.isSafeInteger(Number(value)) ? Number(value) : value
}

function resultJson(response: CommandResponse): Record<string, unknown> {
  const reply = response.response
  const revision = Number(response.revision)
  switch (reply?.$case) {
    case undefined:
      return { type: 'nil', reply: null, revision }
    case 'value':
      return { type: 'value', reply: jsonOf(reply.value), revision }
    case 'success':
      return {
        type: 'success',
        reply: reply.value,
        ...(response.affected === undefined ? {} : { affected: Number(response.affected) }),
        revision,
      }
    case 'count':
      return { type: 'count', reply: exactInteger(reply.value), revision }
    case 'list':
      return {
        type: 'list',
        reply: reply.value.list.map(itemJson),
        ...(response.cursor !== undefined && response.cursor.length > 0
          ? { cursor: jsonOf(response.cursor) }
          : {}),
        revision,
      }
    case 'nested':
      return { type: 'nested', reply: convertNested(reply.value, nestedJson), revision }
    case 'map': {
      const map = Object.entries(reply.value.map).map(([name, values]) => [name, values.list.map(itemJson)])
      return { type: 'map', reply: Object.fromEntries(map), revision }
    }
  }
}

const nestedJson: NestedForm<unknown> = {
  nil: null,
  bytes: jsonOf,
  status: jsonOf,
  error: text => ({ error: jsonOf(text) }),
  integer: exactInteger,
  array: items => items,
  pairs: pairs => pairs.map(([key, value]) => ({ key, value })),
}

/** A key of KEY.LIST. Only a string has a value, and only a key that expires has `expires_at_ms`. */
export function listedKeyJson(listed: {
  readonly key: Uint8Array
  readonly value: Uint8Array | null
  readonly type: string
  readonly revision: number
  readonly expiresAtMs: number | null
}): Record<string, unknown> {
  const { key, value, type, revision, expiresAtMs } = listed
  return {
    key: jsonOf(key),
    ...(value === null ? {} : { value: jsonOf(value) }),
    type,
    revision,
    ...(expiresAtMs === null ? {} : { expires_at_ms: expiresAtMs }),
  }
}

function itemJson(item: KeyValue): unknown {
  const key = keyOf(item)
  if (key === undefined) return item.value === undefined ? null : jsonOf(item.value)
  if (item.type !== undefined)
    return listedKeyJson({
      key,
      value: item.value ?? null,
      type: item.type,
      revision: Number(item.revision),
      expiresAtMs: item.expiresAtMs === undefined ? null : Number(item.expiresAtMs),
    })
  return item.value === undefined ? { key: jsonOf(key) } : { key: jsonOf(key), value: jsonOf(item.value) }
}

/** Returns undefined for an item that has only a value. An empty hash field name is still a key. */
export function keyOf(item: KeyValue): Uint8Array | undefined {
  if (item.keyBytes.length > 0) return item.keyBytes
  return item.key === undefined ? undefined : Buffer.from(item.key)
}
