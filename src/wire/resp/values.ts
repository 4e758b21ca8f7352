/** Helpers for Redis replies and errors. */

import { type Bytes, fromUtf8 } from '../../base/lib/bytes.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'

/** An error whose message is sent to the client verbatim. */
export class RespError extends Error {
  override readonly name = 'RespError'
}

export const ok: RedisValue = { kind: 'status', text: 'OK' }
export const text = (value: string): RedisValue => ({ kind: 'bulk', value: fromUtf8(value) })
export const bulk = (value: Bytes): RedisValue => ({ kind: 'bulk', value })
export const integer = (value: number): RedisValue => ({ kind: 'integer', value })
export const array = (items: readonly RedisValue[]): RedisValue => ({ kind: 'array', items })

/** The reported Redis version. Clients use it to choose their commands. */
export const redisVersion = '7.4.0'
