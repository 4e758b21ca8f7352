/** `import kafka://HOST:PORT`: copies the topics of a running Kafka, and the offsets of its consumer groups. */
import { setMaxListeners } from 'node:events'
import type { VanishedRule } from '../../../backup/import/follow/vanished.ts'
import { Brokers } from '../../../backup/import/kafka/brokers.ts'
import type { KafkaSecurity } from '../../../backup/import/kafka/connection.ts'
import type { Login } from '../../../backup/import/kafka/sasl.ts'
import { KafkaSource } from '../../../backup/import/kafka/source.ts'
import type { Filter } from '../../../backup/restore/filter.ts'
import { fetchStatus } from '../core/calls.ts'
import { parseNodes } from '../core/connection.ts'
import { type Input, type Shell, UsageError } from '../core/shell.ts'
import { sourceTlsOf } from '../core/tls.ts'
import { followOrCompare } from './import-follow.ts'

const portDefault = 9092

export async function importKafka(url: string, input: Input, shell: Shell): Promise<number> {
  const [, secure, hosts = ''] = /^kafka(s?):\/\/([^@/?#]+)\/?$/i.exec(url) ?? []
  // The message omits the URL, which may contain a password.
  if (secure === undefined)
    throw new UsageError([
      'invalid URL: expected kafka://HOST[:PORT][,HOST[:PORT]…], or kafkas:// for TLS; to log in, set ROUNDHOUSE_FROM_USER and ROUNDHOUSE_FROM_PASSWORD; to select a topic, use --stream',
    ])
  for (const flag of ['database', 'exclude-database', 'keys', 'as'])
    if (input.options[flag] !== undefined) throw new UsageError([`--${flag} does not apply to Kafka`])
  const withPorts = hosts.split(',').map(host => (/:\d+$/.test(host) ? host : `${host}:${portDefault}`))
  const seeds = parseNodes(withPorts.join(','), 'source')
  const security: KafkaSecurity = {
    tls: sourceTlsOf(input) ?? (secure === '' ? null : { chainPem: null, keyPem: null, caPem: null }),
    login: loginOf(input, shell),
  }
  const closed = new AbortController()
  try {
    return await followOrCompare(
      input,
      shell,
      async ({ nodes: target, signal: interrupted, filter, ledgerOf, log }) => {
        const signal = AbortSignal.any([interrupted, closed.signal])
        // Each connection has a listener.
        setMaxListeners(0, signal)
        const brokers = new Brokers(seeds, security, signal)
        await Promise.all([brokers.refresh(), target.connected()])
        const voters = (await fetchStatus(target)).shards[0]?.voters.length ?? 1
        return new KafkaSource({
          brokers,
          target,
          signal,
          ledgerOf,
          log,
          majority: Math.floor(voters / 2) + 1,
          isSelected: selectionOf(input, filter),
          overwrites: input.options.overwrite === true,
          vanished: (input.options.vanished ?? 'stop') as VanishedRule,
        })
      },
    )
  } finally {
    closed.abort()
  }
}

/** The prefixes that select the keys of other sources select topics. */
function selectionOf({ options }: Input, filter: Filter): (topic: string) => boolean {
  const hasOnlyNames = options.stream !== undefined && options.prefix === undefined
  return topic =>
    (filter.key(Buffer.from(topic), 0) !== null && !hasOnlyNames) || filter.stream(topic) !== null
}

function loginOf({ options }: Input, { env }: Shell): Login | null {
  const { ROUNDHOUSE_FROM_USER: user = '', ROUNDHOUSE_FROM_PASSWORD: password = '' } = env
  const mechanism = options['from-sasl-mechanism'] as Login['mechanism'] | undefined
  if (user === '' && password === '' && mechanism === undefined) return null
  // There is no default, because PLAIN would reveal a password that is meant for SCRAM.
  if (user === '' || password === '' || mechanism === undefined)
    throw new UsageError([
      'to log in to Kafka, set ROUNDHOUSE_FROM_USER, ROUNDHOUSE_FROM_PASSWORD and --from-sasl-mechanism (PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512)',
    ])
  return { mechanism, user, password }
}
