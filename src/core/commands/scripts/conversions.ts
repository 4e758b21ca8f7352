/** Converts between Redis replies and Lua values (https://redis.io/docs/latest/develop/programmability/lua-api/). */

import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { largestLimits, limits } from '../../keyspace/limits.ts'
import { costs, LimitExceeded } from '../../lua/budget.ts'
import { luaTypes } from '../../lua/c-api.ts'
import type { Lua } from '../../lua/lua.ts'
import { toInt64 } from '../../lua/numbers.ts'
import { nestedDepthMax } from '../redis/nested.ts'
import type { RedisValue } from '../redis/value.ts'
import { countOf } from '../shared/integer.ts'
import { parseScore, scoreText } from '../shared/score.ts'

/** The version of the Redis protocol that a script has chosen with `redis.setresp`. */
export type ScriptProtocol = 2 | 3

/** One level is left for the outcome that contains the reply (outcome.ts). */
export const replyDepthMax = nestedDepthMax - 1

/** Returns an argument of `redis.call`, or null if it is neither a string nor a number. */
export function argumentAt(lua: Lua, index: number): Bytes | null {
  const type = lua.type(index)
  if (type === luaTypes.string) return lua.string(index)
  if (type !== luaTypes.number) return null
  const value = lua.number(index)
  lua.spend(costs.number)
  // Lua's own conversion would round to 14 digits.
  if (Number.isInteger(value) && Math.abs(value) > 2 ** 53 && Math.abs(value) <= 2 ** 62)
    return fromLatin1(String(BigInt(value)))
  return doubleText(value)
}

function doubleText(value: number): Bytes {
  if (Number.isNaN(value)) return fromLatin1('nan')
  return fromLatin1(Number.isFinite(value) ? String(value) : scoreText(value))
}

/** Pushes a table with one field, such as `{ok = text}`. */
export function pushTagged(lua: Lua, tag: string, text: string): void {
  lua.pushTable(0, 1)
  lua.pushText(text)
  lua.setField(tag)
}

export function pushReply(lua: Lua, reply: RedisValue, protocol: ScriptProtocol): void {
  if (reply.kind === 'bulk' || (reply.kind === 'double' && protocol === 2)) lua.pushString(reply.value)
  else if (reply.kind === 'integer') lua.pushNumber(Number(reply.value))
  else if ('text' in reply) pushTagged(lua, reply.kind === 'status' ? 'ok' : 'err', reply.text)
  else if ('items' in reply) pushCollection(lua, reply, protocol)
  else if (reply.kind === 'double') {
    lua.pushTable(0, 1)
    lua.pushNumber(parseScore(reply.value) ?? Number.NaN)
    lua.setField('double')
  } else if (protocol === 2) lua.pushBoolean(false)
  else lua.pushNil()
}

function pushCollection(
  lua: Lua,
  { kind, items }: Extract<RedisValue, { items: unknown }>,
  protocol: ScriptProtocol,
): void {
  lua.spend(costs.value * items.length)
  if (!lua.reserve(8)) throw new LimitExceeded('stack')
  if (protocol === 3 && kind !== 'array' && kind !== 'pairs') {
    lua.pushTable(0, 1)
    lua.pushTable()
    for (let i = 0; i < items.length; ) {
      pushReply(lua, items[i++]!, protocol)
      if (kind === 'set') lua.pushBoolean(true)
      else pushReply(lua, items[i++]!, protocol)
      lua.setPair()
    }
    lua.setField(kind === 'set' ? 'set' : 'map')
    return
  }
  const isPaired = kind === (protocol === 3 ? 'pairs' : 'pair-map')
  const count = isPaired ? items.length >> 1 : items.length
  lua.pushTable(count)
  for (let i = 0; i < count; i++) {
    pushReply(lua, isPaired ? { kind: 'array', items: items.slice(2 * i, 2 * i + 2) } : items[i]!, protocol)
    lua.setItem(i + 1)
  }
}

/** Text as a status or an error carries it: one line, up to the first zero byte. */
export function lineOf(text: string): string {
  return text.split('\0', 1)[0]!.replace(/[\r\n]/g, ' ')
}

const nil: RedisValue = { kind: 'null' }

/** Converts the value that a script returns. */
export class ReplyReader {
  private readonly lua: Lua
  private readonly protocol: ScriptProtocol
  private bytes = 0
  private values = 0

  constructor(lua: Lua, protocol: ScriptProtocol) {
    this.lua = lua
    this.protocol = protocol
  }

  /** Pops a value. Throws LimitExceeded. */
  read(depth = 1): RedisValue {
    const value = this.convert(depth)
    this.lua.pop()
    // The reply is also encoded, stored in the session and sent.
    this.lua.spend(4 * costs.value)
    this.bytes += 8
    if ('text' in value) this.bytes += value.text.length
    else if ('value' in value && typeof value.value === 'object') this.bytes += value.value.length
    const { replyBytesMax } = this.lua.isSupervised ? largestLimits : limits
    if (this.bytes > replyBytesMax + 8 || ++this.values > limits.replyElementsMax + 1)
      throw new LimitExceeded('reply')
    return value
  }

  private convert(depth: number): RedisValue {
    const { lua } = this
    switch (lua.type(-1)) {
      case luaTypes.string:
        return { kind: 'bulk', value: lua.string(-1) }
      case luaTypes.number: {
        const value = Math.trunc(lua.number(-1))
        return { kind: 'integer', value: Number.isSafeInteger(value) ? value + 0 : countOf(toInt64(value)) }
      }
      case luaTypes.boolean:
        if (this.protocol === 3) return { kind: lua.boolean(-1) ? 'true' : 'false' }
        return lua.boolean(-1) ? { kind: 'integer', value: 1 } : nil
      case luaTypes.table:
        if (depth === replyDepthMax || !lua.reserve(4))
          return { kind: 'error', text: 'ERR reached lua stack limit' }
        return this.tagged(depth) ?? this.array(depth)
      default:
        return nil
    }
  }

  /** Converts a field of the table on top of the stack, if it has that type. */
  private field<Result>(name: string, type: number, convert: () => Result): Result | null {
    const found = this.lua.getField(name) === type ? convert() : null
    this.lua.pop()
    return found
  }

  private text(name: string): string | null {
    return this.field(name, luaTypes.string, () => this.lua.text(-1))
  }

  private tagged(depth: number): RedisValue | null {
    const { lua } = this
    const line = (name: string, kind: 'error' | 'status') => {
      const text = this.text(name)
      return text === null ? null : { kind, text: lineOf(text) }
    }
    return (
      line('err', 'error') ??
      line('ok', 'status') ??
      this.field<RedisValue>('double', luaTypes.number, () => ({
        kind: 'double',
        value: doubleText(lua.number(-1)),
      })) ??
      this.field<RedisValue>('big_number', luaTypes.string, () => ({
        kind: 'big-number',
        value: fromLatin1(toLatin1(lua.string(-1)).replace(/[\r\n]/g, ' ')),
      })) ??
      this.field('verbatim_string', luaTypes.table, () => this.verbatim()) ??
      this.field('map', luaTypes.table, () => this.collection('map', depth)) ??
      this.field('set', luaTypes.table, () => this.collection('set', depth))
    )
  }

  private verbatim(): RedisValue | null {
    const [format, text] = [this.text('format'), this.text('string')]
    if (format === null || text === null) return null
    return { kind: 'verbatim', value: fromLatin1(`${lineOf(format).padEnd(3).slice(0, 3)}:${text}`) }
  }

  private collection(kind: 'map' | 'set', depth: number): RedisValue {
    const { lua } = this
    const items: RedisValue[] = []
    for (lua.pushNil(); lua.next(); ) {
      lua.pushCopy(-2)
      items.push(this.read(depth + 1))
      if (kind === 'map') items.push(this.read(depth + 1))
      else lua.pop()
    }
    return { kind, items }
  }

  private array(depth: number): RedisValue {
    const { lua } = this
    const items: RedisValue[] = []
    for (lua.getItem(-1, 1); !lua.isAbsent(-1); lua.getItem(-1, items.length + 1))
      items.push(this.read(depth + 1))
    lua.pop()
    return { kind: 'array', items }
  }
}
