/** Server introspection commands for clients and tools. */

import { toLatin1 } from '../../base/lib/bytes.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { config } from './config-command.ts'
import { infoText } from './info.ts'
import { command } from './introspection/command.ts'
import { latency } from './latency-commands.ts'
import { container, describe, type OwnCommand, plain, type Run, unknownSubcommand } from './own-command.ts'
import { slowlog } from './slow-commands.ts'
import { array, integer, ok, text } from './values.ts'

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
    'COUNT DOCS GETKEYS GETKEYSANDFLAGS INFO LIST',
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
    describe('function -2 0 0 0', 'scripting', 'Lists or flushes functions; always empty'),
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
