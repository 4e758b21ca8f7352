/** SLOWLOG and LATENCY. */
import type { RedisValue } from '../../commands/redis/value.ts'
import { parseSafeInteger } from '../../commands/shared/integer.ts'
import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { type Run, unknownSubcommand, wrongArity } from './own-command.ts'
import { redacted } from './slow-log.ts'
import { array, bulk, integer, ok, RespError, text } from './values.ts'

const defaultCount = 10

export const slowlog: Run<RedisValue> = ({ dispatcher: { slowLog }, principal }, [first, given, ...more]) => {
  switch (toLatin1(first!).toUpperCase()) {
    case 'GET': {
      principal.authorize('monitor', 'read the slow log')
      const count = given === undefined ? defaultCount : parseSafeInteger(given)
      if (more.length > 0) wrongArity('slowlog|get')
      if (count === undefined || count < -1)
        throw new RespError('ERR count should be greater than or equal to -1')
      // The arguments are other users' keys, values and messages.
      const mayReadArguments = principal.may('inspect')
      const entries = slowLog.entries.toReversed().slice(0, count === -1 ? undefined : count)
      return array(
        entries.map(({ id, atSeconds, durationUs, words, address, clientName }) => {
          const shown = mayReadArguments || words.length === 1 ? words : [words[0]!, redacted]
          const command = array(shown.map(word => bulk(fromLatin1(word))))
          return array([
            ...[id, atSeconds, durationUs].map(integer),
            command,
            text(address),
            text(clientName),
          ])
        }),
      )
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

/** The only latency event: a command that reached the threshold of the slow log. */
const event = 'command'

export const latency: Run<RedisValue> = ({ dispatcher: { slowLog, stats }, principal }, [first, ...args]) => {
  const subcommand = toLatin1(first!).toUpperCase()
  const names = args.map(toLatin1)
  principal.authorize(subcommand === 'RESET' ? 'operate' : 'monitor', 'use the latency monitor')
  const last = slowLog.spikes.at(-1)
  switch (subcommand) {
    case 'LATEST':
      if (last === undefined) return array([])
      return array([
        array([text(event), ...[last.atSeconds, last.durationMs, slowLog.slowestMs].map(integer)]),
      ])
    case 'HISTORY': {
      const spikes = names[0] === event ? slowLog.spikes : []
      return array(
        spikes.map(({ atSeconds, durationMs }) => array([integer(atSeconds), integer(durationMs)])),
      )
    }
    case 'RESET':
      if (last === undefined || (names.length > 0 && !names.includes(event))) return integer(0)
      slowLog.spikes = []
      slowLog.slowestMs = 0
      return integer(1)
    case 'HISTOGRAM': {
      const wanted = new Set(names.map(name => name.toUpperCase()))
      const found = [...stats.commands].filter(([name]) => wanted.size === 0 || wanted.has(name))
      return map(
        found.flatMap(([name, stat]) => [
          text(name.toLowerCase()),
          map([
            text('calls'),
            integer(stat.timedCalls),
            text('histogram_usec'),
            map(stat.histogram().flat().map(integer)),
          ]),
        ]),
      )
    }
  }
  return unknownSubcommand('LATENCY', first)
}

const map = (items: readonly RedisValue[]): RedisValue => ({ kind: 'map', items })
