/**
 * CONFIG. GET reports the settings that clients check. SET changes only this node's slow log. For other settings
 * it accepts current or irrelevant values.
 */

import { databaseCount, parseEviction } from '../../base/api/databases.ts'
import { fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { parseSize } from '../../base/lib/units.ts'
import { slowLogLimits } from '../../cluster/node/slow-log/slow-log.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { Glob } from '../../core/commands/shared/glob.ts'
import { parseSafeInteger } from '../../core/commands/shared/integer.ts'
import type { RespClient } from './client.ts'
import { selectedDatabase } from './maxmemory.ts'
import { type Run, unknownSubcommand, wrongArity } from './own-command.ts'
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
  'set-max-listpack-entries',
  'set-max-listpack-value',
  'stream-node-max-bytes',
  'stream-node-max-entries',
])

/** Values that are the same on every node. */
const fixedSettings: Readonly<Record<string, string>> = {
  save: '',
  appendonly: 'yes',
  appendfsync: 'always',
  databases: String(databaseCount),
  timeout: '0',
  'locale-collate': 'C',
  'notify-keyspace-events': 'AKE',
}

function settingsOf(client: RespClient): Readonly<Record<string, string>> {
  const { connections, slowLog } = client.dispatcher
  const { maxBytes, eviction } = selectedDatabase(client)
  return {
    ...fixedSettings,
    maxmemory: String(maxBytes),
    'maxmemory-policy': eviction,
    maxclients: String(connections.limits.connectionsMax),
    'slowlog-log-slower-than': String(slowLog.thresholdUs),
    'slowlog-max-len': String(slowLog.entriesMax),
  }
}

/** The settings that SET changes: their range, and the field of the slow log. */
const adjustable = new Map<string, readonly [min: number, max: number, field: 'thresholdUs' | 'entriesMax']>([
  ['slowlog-log-slower-than', [-1, Number.MAX_SAFE_INTEGER, 'thresholdUs']],
  ['slowlog-max-len', [0, slowLogLimits.entriesMax, 'entriesMax']],
])

/** Applications enable notifications at startup. These event classes are always sent to subscribers. */
const enablesNotifications = (name: string, value: string) =>
  name === 'notify-keyspace-events' && /^[AKEg$lshzxetd]+$/.test(value)

/** The empty value is what a program writes back after it has saved the result of GET. */
const isLayout = (name: string, value: string) => layouts.has(name) && /^(-?\d+)?$/.test(value)

/** A value in the spelling of GET. */
function asReported(name: string, value: string): string {
  if (name === 'maxmemory') return String(parseSize(value) ?? value)
  return name === 'maxmemory-policy' ? (parseEviction(value) ?? value) : value
}

export const config: Run<RedisValue> = (client, [first, ...words]) => {
  const { dispatcher, principal } = client
  switch (toLatin1(first!).toUpperCase()) {
    case 'RESETSTAT':
      if (principal.may('monitor')) dispatcher.resetStats(principal.service.stats().keys_expired ?? 0)
      return ok
    case 'GET': {
      const globs = words.map(word => new Glob(toLatin1(word).toLowerCase()))
      const found = Object.entries(settingsOf(client)).filter(([name]) =>
        globs.some(glob => glob.matches(name)),
      )
      return { kind: 'map', items: found.flatMap(([name, value]) => [text(name), text(value)]) }
    }
    case 'SET':
      return set(client, words.map(toLatin1))
  }
  return unknownSubcommand('CONFIG', first)
}

/** Changes all of the settings or none. */
function set(client: RespClient, words: readonly string[]): RedisValue {
  const { dispatcher, principal } = client
  const settings = settingsOf(client)
  const changes: Partial<Record<'thresholdUs' | 'entriesMax', number>> = {}
  if (words.length < 2) wrongArity('config|set')
  if (words.length % 2 !== 0) throw new RespError('ERR syntax error')
  const names = words.filter((_, i) => i % 2 === 0)
  for (const name of names)
    if (!Object.hasOwn(settings, name.toLowerCase()) && !layouts.has(name.toLowerCase()))
      throw new RespError(`ERR Unknown option or number of arguments for CONFIG SET - '${name}'`)
  for (const [i, name] of names.entries()) {
    const setting = name.toLowerCase()
    const value = words[2 * i + 1]!
    const failed = `ERR CONFIG SET failed (possibly related to argument '${name}')`
    const range = adjustable.get(setting)
    if (range !== undefined) {
      principal.authorize('operate', 'configure the slow log')
      const [min, max, field] = range
      const number = parseSafeInteger(fromLatin1(value))
      if (number === undefined || number < min || number > max)
        throw new RespError(`${failed} - argument must be between ${min} and ${max} inclusive`)
      changes[field] = number
      continue
    }
    if (
      settings[setting] === asReported(setting, value) ||
      isLayout(setting, value) ||
      enablesNotifications(setting, value)
    )
      continue
    const hint = setting.startsWith('maxmemory') ? '; use "roundhouse database change"' : ''
    throw new RespError(`${failed} - can't set here${hint}`)
  }
  Object.assign(dispatcher.slowLog, changes)
  return ok
}
