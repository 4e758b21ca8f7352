/** SLOWLOG. Clients parse the entries of GET by position, so where the time went has a subcommand of its own. */
import { slowParts } from '../../base/api/slow-calls.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import type { SlowCall } from '../../cluster/node/slow-log/ports.ts'
import { type SlowEntry, slowLogLimits } from '../../cluster/node/slow-log/slow-log.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { parseSafeInteger } from '../../core/commands/shared/integer.ts'
import { visibleSlowCalls } from '../admin/slow-log.ts'
import { type Run, unknownSubcommand, wrongArity } from './own-command.ts'
import { redacted, truncated } from './slow-words.ts'
import { array, bulk, integer, ok, RespError, text } from './values.ts'

const defaultCount = 10

export const slowlog: Run<RedisValue> = ({ dispatcher: { slowLog }, principal }, [first, ...args]) => {
  switch (toLatin1(first!).toUpperCase()) {
    case 'GET': {
      principal.authorize('monitor', 'read the slow log')
      // The arguments are other users' keys, values and messages.
      const mayReadArguments = principal.may('inspect')
      const entries = slowLog.entries.toReversed().slice(0, countOf('get', args))
      return array(entries.map(entry => entryOf(entry, mayReadArguments)))
    }
    case 'EXPLAIN': {
      principal.authorize('monitor', 'read the slow log')
      const query = { node: principal.service.nodeId, limit: countOf('explain', args) }
      return principal
        .administer(visibleSlowCalls, query)
        .then(({ calls }) => array(calls.map(explanationOf)))
    }
    case 'LEN':
      principal.authorize('monitor', 'read the slow log')
      return integer(slowLog.entries.length)
    case 'RESET':
      principal.authorize('operate', 'reset the slow log')
      slowLog.entries = []
      return ok
  }
  return unknownSubcommand('SLOWLOG', first)
}

function countOf(subcommand: string, [given, ...more]: readonly Bytes[]): number {
  const count = given === undefined ? defaultCount : parseSafeInteger(given)
  if (more.length > 0) wrongArity(`slowlog|${subcommand}`)
  if (count === undefined || count < -1)
    throw new RespError('ERR count should be greater than or equal to -1')
  return count === -1 ? slowLogLimits.entriesMax : count
}

const word = (latin1: string) => bulk(fromLatin1(latin1))

/** A call of another protocol has only its key, and the protocol as the client's name. */
function entryOf(entry: SlowEntry, mayReadArguments: boolean): RedisValue {
  const { id, timeMs, durationUs, command, subject, client, protocol, redis } = entry
  // Whoever may read all keys may still lack the right to know a stream.
  const isNamed = subject !== null && subject.kind !== 'stream'
  const words = redis?.words ?? (isNamed ? [command, truncated(fromLatin1(subject.name))] : [command])
  const shown = mayReadArguments || words.length === 1 ? words : [command, redacted]
  return array([
    ...[id, Math.floor(timeMs / 1_000), durationUs].map(integer),
    array(shown.map(word)),
    text(client),
    text(redis?.clientName ?? protocol),
  ])
}

function explanationOf(call: SlowCall): RedisValue {
  const { subject, shard } = call
  const fields: [string, RedisValue][] = [
    ['id', integer(call.id)],
    ['time_ms', integer(call.timeMs)],
    ['protocol', text(call.protocol)],
    ['client', text(call.client)],
    ['command', text(call.command)],
    ['database', integer(subject?.database ?? 0)],
    ['key', word(subject?.name ?? '')],
    ['error', text(call.error)],
    ['duration_us', integer(call.durationUs)],
    ...slowParts.map((part): [string, RedisValue] => [`${part}_us`, integer(call.partsUs[part])]),
    ['cause', text(call.cause)],
    ['cause_node', text(call.causeNode)],
    ['shard', shard === null ? { kind: 'null' } : integer(shard)],
    ['reason', text(call.reason)],
  ]
  return { kind: 'map', items: fields.flatMap(([name, value]) => [text(name), value]) }
}
