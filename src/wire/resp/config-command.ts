/**
 * CONFIG. GET reports the settings that clients check. SET changes nothing, and accepts only current or irrelevant
 * values.
 */
import { databaseCount } from '../../api/databases.ts'
import type { RedisValue } from '../../commands/redis/reply.ts'
import { Glob } from '../../commands/shared/glob.ts'
import { toLatin1 } from '../../lib/bytes.ts'
import { type Run, unknownSubcommand } from './own-command.ts'
import { ok, RespError, text } from './values.ts'

/**
 * Redis's memory layout settings for small collections. They have no effect here, so SET accepts them and GET omits
 * them.
 */
const layouts: ReadonlySet<string> = new Set([
  ...['hash', 'zset'].flatMap(type =>
    ['listpack', 'ziplist'].flatMap(form => [`${type}-max-${form}-entries`, `${type}-max-${form}-value`]),
  ),
  'hll-sparse-max-bytes',
  'list-max-listpack-size',
  'list-max-ziplist-size',
  'list-compress-depth',
  'set-max-intset-entries',
])

/** The values that CONFIG GET returns. They cannot be changed at run time. */
const settings: Readonly<Record<string, string>> = {
  save: '',
  appendonly: 'yes',
  appendfsync: 'always',
  maxmemory: '0',
  'maxmemory-policy': 'noeviction',
  databases: String(databaseCount),
  timeout: '0',
  'notify-keyspace-events': 'AKE',
}

/** Applications enable notifications at startup. These event classes are always sent to subscribers. */
const enablesNotifications = (name: string, value: string) =>
  name === 'notify-keyspace-events' && /^[AKEg$lshzxetd]+$/.test(value)

/** The empty value is what a program writes back after it has saved the result of GET. */
const isLayout = (name: string, value: string) => layouts.has(name) && /^(-?\d+)?$/.test(value)

export const config: Run<RedisValue> = ({ dispatcher, principal }, [first, ...words]) => {
  switch (toLatin1(first!).toUpperCase()) {
    case 'RESETSTAT':
      if (principal.may('monitor')) dispatcher.commandCount = 0
      return ok
    case 'GET': {
      const globs = words.map(word => new Glob(toLatin1(word).toLowerCase()))
      const found = Object.entries(settings).filter(([name]) => globs.some(glob => glob.matches(name)))
      return { kind: 'map', items: found.flatMap(([name, value]) => [text(name), text(value)]) }
    }
    case 'SET':
      return set(words.map(toLatin1))
  }
  return unknownSubcommand('CONFIG', first)
}

function set(words: readonly string[]): RedisValue {
  if (words.length < 2) throw new RespError("ERR wrong number of arguments for 'config|set' command")
  if (words.length % 2 !== 0) throw new RespError('ERR syntax error')
  const names = words.filter((_, i) => i % 2 === 0)
  for (const name of names)
    if (!Object.hasOwn(settings, name.toLowerCase()) && !layouts.has(name.toLowerCase()))
      throw new RespError(`ERR Unknown option or number of arguments for CONFIG SET - '${name}'`)
  for (const [i, name] of names.entries()) {
    const setting = name.toLowerCase()
    const value = words[2 * i + 1]!
    if (settings[setting] === value || isLayout(setting, value) || enablesNotifications(setting, value))
      continue
    throw new RespError(`ERR CONFIG SET failed (possibly related to argument '${name}') - can't set here`)
  }
  return ok
}
