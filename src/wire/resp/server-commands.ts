/** Server introspection commands for clients and tools. */

import { toLatin1 } from '../../base/lib/bytes.ts'
import { categoriesOf, type RedisCommandInfo, redisInfo } from '../../core/commands/redis/facts.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { Glob } from '../../core/commands/shared/glob.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { commands } from '../../core/commands/table.ts'
import { config } from './config-command.ts'
import { infoText } from './info.ts'
import { latency } from './latency-commands.ts'
import {
  container,
  describe,
  type OwnCommand,
  ownKeysOf,
  plain,
  type Run,
  unknownSubcommand,
} from './own-command.ts'
import { slowlog } from './slow-commands.ts'
import { array, bulk, integer, ok, RespError, text } from './values.ts'

const command: Run<RedisValue> = ({ dispatcher }, [first, ...args]) => {
  const all = (): RedisCommandInfo[] => [
    ...[...commands.values()].flatMap(each => redisInfo(each) ?? []),
    ...[...dispatcher.own.values()].map(({ info }) => info),
  ]
  const find = (name: Buffer) => {
    const lower = toLatin1(name).toLowerCase()
    return all().find(each => each.name === lower)
  }
  switch (first === undefined ? '' : toLatin1(first).toUpperCase()) {
    case '':
      return array(all().map(entryOf))
    case 'COUNT':
      return integer(all().length)
    case 'INFO': {
      const found = args.length === 0 ? all() : args.map(find)
      return array(found.map(info => (info === undefined ? { kind: 'null-array' } : entryOf(info))))
    }
    case 'LIST':
      return array(
        all()
          .filter(listed(args.map(toLatin1)))
          .map(({ name }) => text(name)),
      )
    case 'DOCS': {
      const found = args.length === 0 ? all() : args.flatMap(name => find(name) ?? [])
      return { kind: 'map', items: found.flatMap(info => [text(info.name), docsOf(info)]) }
    }
    case 'GETKEYS': {
      const [name = Buffer.alloc(0), ...rest] = args
      const upper = toLatin1(name).toUpperCase()
      const own = dispatcher.own.get(upper)
      const found = commands.get(upper)
      if (own === undefined && found?.redis === undefined)
        throw new RespError('ERR Invalid command specified')
      const keys = own === undefined ? keysOf(found!, rest) : ownKeysOf(own.info, rest)
      if (keys.length === 0) throw new RespError('ERR The command has no key arguments')
      return array(keys.map(bulk))
    }
  }
  return unknownSubcommand('COMMAND', first)
}

/** `[FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`. Throws RespError. */
function listed(words: readonly string[]): (info: RedisCommandInfo) => boolean {
  if (words.length === 0) return () => true
  const [by, kind, value, ...more] = words
  if (by!.toUpperCase() === 'FILTERBY' && value !== undefined && more.length === 0)
    switch (kind!.toUpperCase()) {
      case 'MODULE':
        return () => false
      case 'ACLCAT':
        return info => categoriesOf(info).includes(`@${value.toLowerCase()}`)
      case 'PATTERN': {
        const glob = new Glob(value.toLowerCase())
        return ({ name }) => glob.matches(name)
      }
    }
  throw new RespError('ERR syntax error')
}

function entryOf(info: RedisCommandInfo): RedisValue {
  const words = (all: readonly string[]): RedisValue => ({
    kind: 'set',
    items: all.map(each => ({ kind: 'status', text: each })),
  })
  const { name, arity, flags, firstKey, lastKey, keyStep } = info
  const numbers = [firstKey, lastKey, keyStep].map(integer)
  const lists = [words(categoriesOf(info)), array([]), array([]), array([])]
  return array([text(name), integer(arity), words(flags), ...numbers, ...lists])
}

function docsOf({ summary, since, group }: RedisCommandInfo): RedisValue {
  const facts = { summary, ...(since === '' ? {} : { since }), group }
  return { kind: 'map', items: Object.entries(facts).flatMap(each => each.map(text)) }
}

const acl: Run<RedisValue> = ({ principal, connection, user }, [first]) => {
  const userNames = connection.credentials.userNames?.() ?? null
  switch (toLatin1(first!).toUpperCase()) {
    case 'WHOAMI':
      return text(user)
    case 'USERS':
      principal.authorize('monitor', 'list users')
      return array((userNames ?? ['default']).map(text))
    case 'LIST':
      if (userNames === null) return array([text('user default on nopass ~* &* +@all')])
      principal.authorize('monitor', 'list users')
      // Access rules cannot be expressed in Redis's notation, and password hashes are never shown.
      return array(userNames.map(name => text(`user ${name} on`)))
  }
  return unknownSubcommand('ACL', first)
}

/** Functions are not supported, so LIST is empty and FLUSH does nothing. */
const functions: Run<RedisValue> = (_, [first]) => {
  switch (toLatin1(first!).toUpperCase()) {
    case 'LIST':
      return array([])
    case 'FLUSH':
      return ok
  }
  return unknownSubcommand('FUNCTION', first)
}

/** Libraries list the modules to find out which extensions they can use. */
const modules: Run<RedisValue> = (_, [first]) =>
  toLatin1(first!).toUpperCase() === 'LIST' ? array([]) : unknownSubcommand('MODULE', first)

const of = (line: string, summary: string) => describe(line, 'server', summary)

export const serverCommands: readonly OwnCommand[] = [
  container(
    of('command -1 0 0 0 loading stale', 'Describes the commands'),
    'COUNT DOCS GETKEYS INFO LIST',
    command,
  ),
  container(of('config -2 0 0 0', 'Returns the settings that clients check'), 'GET RESETSTAT SET', config),
  plain(of('info -1 0 0 0 loading stale', 'Describes the server'), async (client, sections) =>
    text(await infoText(client, sections.map(toLatin1))),
  ),
  plain(of('time 1 0 0 0 loading stale fast', 'Returns the server time'), ({ dispatcher }) => {
    const nowMs = dispatcher.options.clock.wall()
    return array([text(String(Math.floor(nowMs / 1000))), text(String((nowMs % 1000) * 1000))])
  }),
  container(of('acl -2 0 0 0', 'Returns the current user and lists users'), 'LIST USERS WHOAMI', acl),
  container(
    of('function -2 0 0 0 noscript', 'Lists or flushes functions; always empty'),
    'FLUSH LIST',
    functions,
  ),
  container(of('module -2 0 0 0', 'Lists modules; always empty'), 'LIST', modules),
  container(
    of('slowlog -2 0 0 0', 'Returns, explains or resets the slow calls of this node'),
    'EXPLAIN GET LEN RESET',
    slowlog,
  ),
  container(
    of('latency -2 0 0 0', 'Returns latency spikes and histograms'),
    'HISTOGRAM HISTORY LATEST RESET',
    latency,
  ),
  // Every acknowledged write is already on disk.
  {
    info: of('save 1 0 0 0 admin noscript no_multi', 'No-op: acknowledged writes are already on disk'),
    run: () => ok,
  },
  plain(of('bgsave -1 0 0 0 admin noscript', 'No-op, like SAVE'), () => ({
    kind: 'status',
    text: 'Background saving started',
  })),
  plain(of('lastsave 1 0 0 0 loading stale fast', 'Returns the current time'), ({ dispatcher }) =>
    integer(Math.floor(dispatcher.options.clock.wall() / 1000)),
  ),
]
