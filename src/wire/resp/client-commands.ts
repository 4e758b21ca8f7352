/** Connection commands, including the HELLO and AUTH handshake. */

import { isError } from '../../base/errors.ts'
import { toLatin1, toUtf8 } from '../../base/lib/bytes.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import type { RespClient } from './client.ts'
import {
  container,
  describe,
  type OwnCommand,
  plain,
  type Run,
  unknownSubcommand,
  wrongArity,
} from './own-command.ts'
import { redirectId, trackingSubcommands } from './tracking-commands.ts'
import { array, integer, ok, RespError, redisVersion, text } from './values.ts'

const noPassword =
  'ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?'

const hello: Run<RedisValue> = (client, args) => {
  let login: (() => Promise<void>) | null = null
  const [wanted] = args
  const version = wanted === undefined ? client.version : Number(toLatin1(wanted))
  if (!Number.isInteger(version))
    throw new RespError('ERR Protocol version is not an integer or out of range')
  if (version !== 2 && version !== 3) throw new RespError('NOPROTO unsupported protocol version')
  let name: string | null = null
  for (let i = 1; i < args.length; ) {
    const option = toLatin1(args[i]!).toUpperCase()
    if (option === 'SETNAME' && i + 1 < args.length) {
      name = nameOf(args[i + 1]!)
      i += 2
    } else if (option === 'AUTH' && i + 2 < args.length) {
      const [user, password] = args.slice(i + 1) as [Buffer, Buffer]
      login = () => logIn(client, user, password)
      i += 3
    } else throw new RespError(`ERR Syntax error in HELLO option '${toLatin1(args[i]!)}'`)
  }
  const start = () => switchProtocol(client, version, name)
  if (login === null) {
    client.principal.authorize('client', 'run commands')
    return start()
  }
  return login().then(start)
}

function switchProtocol(client: RespClient, version: 2 | 3, name: string | null): RedisValue {
  if (name !== null) client.clientName = name
  client.version = version
  const facts: readonly (readonly [string, RedisValue])[] = [
    ['server', text('redis')],
    ['version', text(redisVersion)],
    ['proto', integer(version)],
    ['id', integer(client.id)],
    ['mode', text(client.mode)],
    ...(client.mode === 'sentinel' ? [] : [['role', text('master')] as const]),
    ['modules', array([])],
  ]
  return { kind: 'map', items: facts.flatMap(([key, value]) => [text(key), value]) }
}

const wrongPassword = 'WRONGPASS invalid username-password pair or user is disabled.'

/** Without users, only `default` exists and it accepts any password, as with Redis's `nopass`. */
async function logIn(client: RespClient, user: Buffer, password: Buffer): Promise<void> {
  const { credentials } = client.connection
  if (!credentials.hasUsers) {
    if (toLatin1(user) !== 'default') throw new RespError(wrongPassword)
    return
  }
  try {
    const principal = await credentials.login(toUtf8(user), toUtf8(password))
    // The subscriptions were authorized for the previous user.
    client.subscriptions.clear()
    const isOtherUser = principal.key !== client.principal.key
    client.principal = principal
    if (isOtherUser) client.tracking?.changeUser()
  } catch (error) {
    throw isError(error, 'UNAUTHENTICATED') ? new RespError(wrongPassword) : error
  }
}

function nameOf(bytes: Buffer): string {
  const name = toUtf8(bytes)
  if (/[^!-~]/.test(name))
    throw new RespError('ERR Client names cannot contain spaces, newlines or special characters.')
  return name
}

const client: Run<RedisValue> = (client, [first, ...args]) => {
  const { principal, library } = client
  const subcommand = toLatin1(first!).toUpperCase()
  switch (subcommand) {
    case 'ID':
      return integer(client.id)
    case 'GETNAME':
      return client.clientName === '' ? { kind: 'null' } : text(client.clientName)
    case 'SETNAME':
      if (args.length !== 1) wrongArity('client|setname')
      client.clientName = nameOf(args[0]!)
      return ok
    case 'SETINFO': {
      const [option, value] = args
      if (option === undefined || value === undefined || args.length > 2) wrongArity('client|setinfo')
      const part = toLatin1(option).toUpperCase()
      if (part !== 'LIB-NAME' && part !== 'LIB-VER')
        throw new RespError(`ERR Unrecognized option '${toLatin1(option)}'`)
      library[part === 'LIB-NAME' ? 'name' : 'version'] = nameOf(value)
      return ok
    }
    case 'INFO':
      return text(`${lineOf(client)}\n`)
    case 'LIST':
      principal.authorize('monitor', 'list clients')
      return text(
        listed(client, args.map(toLatin1))
          .map(each => `${lineOf(each)}\n`)
          .join(''),
      )
    case 'KILL':
      principal.authorize('operate', 'end connections')
      return kill(client, args.map(toLatin1))
    case 'REPLY': {
      const wanted = toLatin1(args[0] ?? Buffer.alloc(0)).toLowerCase()
      if (wanted !== 'on' && wanted !== 'off' && wanted !== 'skip') throw new RespError('ERR syntax error')
      if (wanted !== 'skip' || client.replies !== 'off') client.replies = wanted
      return ok
    }
    case 'UNBLOCK':
      principal.authorize('operate', 'unblock clients')
      return unblock(client, args.map(toLatin1))
    case 'MAINT_NOTIFICATIONS': {
      // Only the cluster port sends any. Its one notification has no use for the options that may follow.
      if (client.mode !== 'cluster') break
      const wanted = toLatin1(args[0] ?? Buffer.alloc(0)).toLowerCase()
      if (wanted !== 'on' && wanted !== 'off') throw new RespError('ERR syntax error')
      client.wantsMaintenancePushes = wanted === 'on'
      return ok
    }
    case 'NO-EVICT':
    case 'NO-TOUCH': {
      if (args.length !== 1) wrongArity(`client|${subcommand.toLowerCase()}`)
      const wanted = toLatin1(args[0]!).toLowerCase()
      if (wanted !== 'on' && wanted !== 'off') throw new RespError('ERR syntax error')
      client[subcommand === 'NO-TOUCH' ? 'isNoTouch' : 'isNoEvict'] = wanted === 'on'
      return ok
    }
  }
  return trackingSubcommands.get(subcommand)?.(client, args) ?? unknownSubcommand('CLIENT', first)
}

const openConnections = ({ dispatcher }: RespClient): RespClient[] => [...dispatcher.clients.values()]

const typeOf = ({ subscriptions }: RespClient): string => (subscriptions.isEmpty ? 'normal' : 'pubsub')

const secondsSince = ({ dispatcher }: RespClient, ms: number): number =>
  Math.floor((dispatcher.options.clock.now() - ms) / 1_000)

/** `[TYPE type | ID id [id …]]` */
function listed(client: RespClient, [filter, ...values]: readonly string[]): RespClient[] {
  if (filter === undefined) return openConnections(client)
  if (filter.toUpperCase() === 'TYPE' && values.length === 1) {
    const type = values[0]!.toLowerCase()
    if (!clientTypes.includes(type)) throw new RespError(`ERR Unknown client type '${values[0]}'`)
    return openConnections(client).filter(each => typeOf(each) === type)
  }
  if (filter.toUpperCase() !== 'ID' || values.length === 0) throw new RespError('ERR syntax error')
  if (values.some(id => !/^\d+$/.test(id))) throw new RespError('ERR Invalid client ID')
  const ids = [...new Set(values.map(Number))].sort((a, b) => a - b)
  return ids.flatMap(id => client.dispatcher.clients.get(id) ?? [])
}

function unblock(
  { dispatcher }: RespClient,
  [id, reason = 'TIMEOUT', ...more]: readonly string[],
): RedisValue {
  if (id === undefined || more.length > 0) wrongArity('client|unblock')
  if (!['TIMEOUT', 'ERROR'].includes(reason.toUpperCase()))
    throw new RespError('ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR')
  if (!/^-?\d+$/.test(id)) throw new RespError('ERR value is not an integer or out of range')
  const error =
    reason.toUpperCase() === 'ERROR'
      ? new RespError('UNBLOCKED client unblocked via CLIENT UNBLOCK')
      : undefined
  return integer(dispatcher.clients.get(Number(id))?.unblock(error) === true ? 1 : 0)
}

function lineOf(client: RespClient): string {
  const { connection, id, clientName, library, version, subscriptions, transaction } = client
  const flags = [
    subscriptions.isEmpty ? '' : 'P',
    transaction === null ? '' : 'x',
    client.isBlocked ? 'b' : '',
    client.tracking === null ? '' : 't',
    client.isNoEvict ? 'e' : '',
    client.isNoTouch ? 'T' : '',
  ]
  const facts = {
    id,
    addr: connection.from,
    laddr: `${connection.socket.localAddress}:${connection.socket.localPort}`,
    // Clients require the fields that are constant here. No space is reserved for input, and all output is counted in `omem`.
    fd: -1,
    name: clientName,
    age: secondsSince(client, client.sinceMs),
    idle: secondsSince(client, client.lastCommandMs),
    flags: flags.join('') || 'N',
    db: client.database,
    sub: subscriptions.names('channel').size,
    psub: subscriptions.names('pattern').size,
    ssub: subscriptions.count('sharded'),
    multi: transaction?.length ?? -1,
    watch: client.watched.size,
    qbuf: client.pipeline.inputBytes,
    'qbuf-free': 0,
    'argv-mem': 0,
    'multi-mem': 0,
    rbs: 0,
    rbp: 0,
    obl: 0,
    oll: 0,
    omem: client.pipeline.bufferedBytes,
    'tot-mem': connection.bytes,
    events: connection.socket.writableLength > 0 ? 'rw' : 'r',
    cmd: client.lastCommand.toLowerCase(),
    user: client.user,
    redir: redirectId(client),
    resp: version,
    'lib-name': library.name,
    'lib-ver': library.version,
  }
  return Object.entries(facts)
    .map(([name, value]) => `${name}=${value}`)
    .join(' ')
}

const killFilters = ['ID', 'ADDR', 'LADDR', 'SKIPME', 'TYPE', 'USER', 'MAXAGE']
const clientTypes = ['normal', 'pubsub', 'master', 'replica', 'slave']

/** `KILL address`, or a list of filters that must all match. */
function kill(client: RespClient, args: readonly string[]): RedisValue {
  const others = openConnections(client)
  if (args.length === 0) wrongArity('client|kill')
  if (args.length === 1) {
    const found = others.find(({ connection }) => connection.from === args[0])
    if (found === undefined) throw new RespError('ERR No such client')
    found.pipeline.abandon()
    return ok
  }
  const filters = new Map<string, string>()
  for (let i = 0; i < args.length; i += 2) {
    const name = args[i]!.toUpperCase()
    const value = args[i + 1]
    if (value === undefined || !killFilters.includes(name)) throw new RespError('ERR syntax error')
    if (name === 'ID' && !/^0*[1-9]\d*$/.test(value))
      throw new RespError('ERR client-id should be greater than 0')
    if (name === 'TYPE' && !clientTypes.includes(value.toLowerCase()))
      throw new RespError(`ERR Unknown client type '${value}'`)
    if (name === 'MAXAGE' && !/^0*[1-9]\d*$/.test(value))
      throw new RespError('ERR maxage should be greater than 0')
    if (name === 'SKIPME' && !['yes', 'no'].includes(value.toLowerCase()))
      throw new RespError('ERR syntax error')
    filters.set(name, ['TYPE', 'SKIPME'].includes(name) ? value.toLowerCase() : value)
  }
  const fits = (name: string, value: string) => (filters.get(name) ?? value) === value
  const found = others.filter(each => {
    const { socket, from } = each.connection
    const isSpared = each === client && filters.get('SKIPME') !== 'no'
    const isLocal = fits('LADDR', `${socket.localAddress}:${socket.localPort}`)
    const isOfType = fits('TYPE', typeOf(each))
    const isOld = secondsSince(each, each.sinceMs) >= Number(filters.get('MAXAGE') ?? 0)
    const isNamed = fits('ID', String(each.id)) && fits('ADDR', from) && fits('USER', each.user)
    return !isSpared && isLocal && isOfType && isNamed && isOld
  })
  for (const each of found) each.pipeline.abandon()
  return integer(found.length)
}

const flags = 'noscript loading stale fast no_auth'
const of = (line: string, summary: string) => describe(line, 'connection', summary)

export const clientCommands: readonly OwnCommand[] = [
  { info: of(`hello -1 0 0 0 ${flags}`, 'Selects RESP2 or RESP3'), run: hello },
  plain(of(`auth -2 0 0 0 ${flags}`, 'Authenticates the connection'), (client, args) => {
    if (args.length > 2) throw new RespError('ERR syntax error')
    if (args.length === 1 && !client.connection.credentials.hasUsers) throw new RespError(noPassword)
    // A password without a user name is for the user `default`.
    const [user, password] =
      args.length === 1 ? [Buffer.from('default'), args[0]!] : (args as [Buffer, Buffer])
    return logIn(client, user, password).then(() => ok)
  }),
  {
    info: of(`quit -1 0 0 0 ${flags}`, 'Closes the connection'),
    run: client => {
      client.end()
      return ok
    },
  },
  {
    info: of(`reset 1 0 0 0 ${flags}`, 'Resets the connection'),
    run: client => {
      client.reset()
      return { kind: 'status', text: 'RESET' }
    },
  },
  container(
    of('client -2 0 0 0', 'Names, lists and closes connections, and controls client-side caching'),
    'CACHING GETNAME GETREDIR ID INFO KILL LIST NO-EVICT NO-TOUCH REPLY SETINFO SETNAME TRACKING TRACKINGINFO UNBLOCK',
    client,
  ),
]
