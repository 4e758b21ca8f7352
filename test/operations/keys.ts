/** Writes and reads keys of every type through Redis. A key's name ends with its type and a digit. */

import type { Redis } from 'ioredis'

type Command = [name: string, ...args: string[]]

interface KeyType {
  write(key: string, text: string): Command
  read(key: string): Command
  /** The reply to `read`, joined with commas. */
  reply(text: string): string
}

const types: Readonly<Record<string, KeyType>> = {
  string: { write: (key, text) => ['set', key, text], read: key => ['get', key], reply: text => text },
  hash: {
    write: (key, text) => ['hset', key, `a${text}`, '1', 'b', text],
    read: key => ['hvals', key],
    reply: text => `1,${text}`,
  },
  list: {
    write: (key, text) => ['rpush', key, text, 'last'],
    read: key => ['lrange', key, '0', '-1'],
    reply: text => `${text},last`,
  },
  set: { write: (key, text) => ['sadd', key, text], read: key => ['smembers', key], reply: text => text },
  zset: {
    write: (key, text) => ['zadd', key, '2', text, '1', 'first'],
    read: key => ['zrange', key, '0', '-1', 'withscores'],
    reply: text => `first,1,${text},2`,
  },
}

export const keyTypes = Object.keys(types)

const typeOf = (key: string) => types[/([a-z]+)\d$/.exec(key)?.[1] ?? ''] ?? types.string!
/** In 2100. */
const expiresAtMs = '4102444800000'

export const valueText = (reply: string, expiry: unknown = -1) => `${reply} (expires ${expiry})`

/** Returns the commands of a transaction that replaces the key, and the value that `readKeys` then returns. */
export function keyWrite(key: string, text: string, expires: boolean) {
  const { write, reply } = typeOf(key)
  return {
    commands: [['del', key], write(key, text), ...(expires ? [['pexpireat', key, expiresAtMs]] : [])],
    value: valueText(reply(text), expires ? expiresAtMs : -1),
  }
}

export async function readKeys(redis: Redis): Promise<Map<string, string>> {
  const keys = await redis.keys('*')
  const commands = keys.flatMap(key => [typeOf(key).read(key), ['pexpiretime', key]])
  const replies = (await redis.pipeline([...commands, ['dbsize']]).exec())!.map(([error, reply]) => {
    if (error !== null) throw error
    return reply
  })
  if (replies.at(-1) !== keys.length)
    throw new Error(`DBSIZE is ${replies.at(-1)}, and KEYS lists ${keys.length}`)
  return new Map(keys.map((key, i) => [key, valueText(String(replies[2 * i]), replies[2 * i + 1])]))
}
