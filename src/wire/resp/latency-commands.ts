/** LATENCY. */

import { toLatin1 } from '../../base/lib/bytes.ts'
import { groupBy } from '../../base/lib/lists.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { type Run, unknownSubcommand } from './own-command.ts'
import { array, integer, text } from './values.ts'

/** The only latency event: a call that reached the threshold of the slow log. */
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
      // The name of a command stands for its subcommands.
      const byName = groupBy([...stats.subcommands], ([name]) => name.split('|')[0]!)
      const plain = [...stats.commands].filter(
        ([name, { timedCalls }]) => timedCalls > 0 && !byName.has(name),
      )
      const timed = [...stats.subcommands, ...plain]
      for (const entry of timed) if (!byName.has(entry[0])) byName.set(entry[0], [entry])
      const wanted = [...new Set(names.map(name => name.toUpperCase()))].flatMap(
        name => byName.get(name) ?? [],
      )
      const found = names.length === 0 ? timed : [...new Set(wanted)]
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
