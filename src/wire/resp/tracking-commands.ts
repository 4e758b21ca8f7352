/** CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO. The logic is in client-tracking.ts. */

import { fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { parseSafeInteger } from '../../core/commands/shared/integer.ts'
import { limits } from '../../core/keyspace/limits.ts'
import type { RespClient } from './client.ts'
import { ClientTracking } from './client-tracking.ts'
import type { Run } from './own-command.ts'
import type { TrackingMode, TrackingSettings } from './ports.ts'
import { array, bulk, integer, ok, RespError, text } from './values.ts'

/** Per connection. */
const prefixesMax = 256

function reject(message: string): never {
  throw new RespError(`ERR ${message}`)
}

const wordOf = (arg: Buffer | undefined): string => (arg === undefined ? '' : toLatin1(arg).toUpperCase())

const tracking: Run<RedisValue> = (client, [state, ...args]) => {
  if (state === undefined) reject("wrong number of arguments for 'client|tracking' command")
  const settings = parseSettings(client, args)
  if (wordOf(state) === 'OFF') {
    client.tracking?.close()
    return ok
  }
  if (wordOf(state) !== 'ON') reject('syntax error')
  const { mode = settings.mode, prefixes = [] } = client.tracking?.settings ?? {}
  if (mode !== settings.mode)
    reject(
      `You can't switch ${[mode, settings.mode].includes('bcast') ? 'BCAST mode on/off' : 'OPTIN/OPTOUT mode'} before disabling tracking for this client, and then re-enabling it with a different mode.`,
    )
  const merged = { ...settings, prefixes: mergePrefixes(prefixes, settings.prefixes) }
  client.tracking ??= new ClientTracking(client, merged)
  return client.tracking.configure(merged).then(() => ok)
}

function parseSettings(client: RespClient, args: readonly Buffer[]): TrackingSettings<RespClient> {
  const flags = new Set<string>()
  const prefixes: string[] = []
  let redirect: RespClient | null = null
  for (let i = 0; i < args.length; i++) {
    const word = wordOf(args[i])
    const hasValue = i + 1 < args.length
    if (word === 'PREFIX' && hasValue) prefixes.push(toLatin1(args[++i]!))
    else if (word === 'REDIRECT' && hasValue) {
      if (redirect !== null) reject('A client can only redirect to a single other client')
      redirect = redirectTarget(client, args[++i]!)
    } else if (['BCAST', 'OPTIN', 'OPTOUT', 'NOLOOP'].includes(word)) flags.add(word.toLowerCase())
    else reject('syntax error')
  }
  const [mode = 'default', other] = (['bcast', 'optin', 'optout'] as const).filter(each => flags.has(each))
  if (mode !== 'bcast' && prefixes.length > 0) reject('PREFIX option requires BCAST mode to be enabled')
  if (other !== undefined)
    reject(
      mode === 'bcast'
        ? 'OPTIN and OPTOUT are not compatible with BCAST'
        : "You can't specify both OPTIN mode and OPTOUT mode",
    )
  if (mode === 'bcast' && prefixes.length === 0) prefixes.push('')
  return { mode, prefixes, redirect, isNoLoop: flags.has('noloop') }
}

/** Another user's connection looks as if it did not exist, because a client may not send it messages. */
function redirectTarget({ dispatcher, principal }: RespClient, id: Buffer): RespClient {
  const target = dispatcher.clients.get(
    parseSafeInteger(id) ?? reject('value is not an integer or out of range'),
  )
  if (target?.principal.key !== principal.key) reject('The client ID you want redirect to does not exist')
  return target
}

function mergePrefixes(existing: readonly string[], given: readonly string[]): string[] {
  const added = given.filter(prefix => !existing.includes(prefix))
  if (existing.length + added.length > prefixesMax || added.some(({ length }) => length > limits.keyBytesMax))
    reject(`a client can track at most ${prefixesMax} prefixes of at most ${limits.keyBytesMax} bytes each`)
  for (const [i, prefix] of added.entries())
    for (const [description, others] of [
      ['an existing', existing],
      ['another provided', added.slice(i + 1)],
    ] as const) {
      const other = others.find(each => each.startsWith(prefix) || prefix.startsWith(each))
      if (other !== undefined)
        reject(
          `Prefix '${prefix}' overlaps with ${description} prefix '${other}'. Prefixes for a single client must not overlap.`,
        )
    }
  return [...existing, ...added]
}

const modeOfCaching: Readonly<Record<string, TrackingMode>> = { YES: 'optin', NO: 'optout' }

const caching: Run<RedisValue> = ({ tracking }, args) => {
  if (args.length !== 1) reject("wrong number of arguments for 'client|caching' command")
  if (tracking === null)
    reject(
      'CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled',
    )
  const word = wordOf(args[0])
  const mode = modeOfCaching[word] ?? reject('syntax error')
  if (tracking.settings.mode !== mode)
    reject(`CLIENT CACHING ${word} is only valid when tracking is enabled in ${mode.toUpperCase()} mode.`)
  tracking.isException = true
  return ok
}

/** -1 without tracking, and 0 without redirection. */
export function redirectId({ tracking }: RespClient): number {
  return tracking === null ? -1 : (tracking.settings.redirect?.id ?? 0)
}

function flagsOf(tracking: RespClient['tracking']): string[] {
  if (tracking === null) return ['off']
  const { mode, isNoLoop } = tracking.settings
  return [
    'on',
    ...(mode === 'default' ? [] : [mode]),
    ...(tracking.isException ? [mode === 'optin' ? 'caching-yes' : 'caching-no'] : []),
    ...(isNoLoop ? ['noloop'] : []),
    ...(tracking.isRedirectBroken ? ['broken_redirect'] : []),
  ]
}

const trackingInfo: Run<RedisValue> = client => {
  const { tracking } = client
  const prefixes = (tracking?.settings.prefixes ?? []).map(prefix => bulk(fromLatin1(prefix)))
  return {
    kind: 'map',
    items: [
      text('flags'),
      { kind: 'set', items: flagsOf(tracking).map(text) },
      text('redirect'),
      integer(redirectId(client)),
      text('prefixes'),
      array(prefixes),
    ],
  }
}

/** Subcommands of CLIENT, by their names in upper case. */
export const trackingSubcommands: ReadonlyMap<string, Run<RedisValue>> = new Map([
  ['TRACKING', tracking],
  ['CACHING', caching],
  ['GETREDIR', client => integer(redirectId(client))],
  ['TRACKINGINFO', trackingInfo],
])
