/** INFO. Every number is measured; one that is not known is left out. */
import { resultOr } from '../../base/lib/clock.ts'
import { execute, plainCall } from '../../cluster/node/ports.ts'
import type { RespClient } from './client.ts'
import { shardsCovered } from './cursors.ts'
import { keyCountsByDatabase } from './databases.ts'
import { type Facts, sections } from './info-sections.ts'

/** Clients send a plain INFO when they connect, so it must not wait long for a shard without a leader. */
const keyspaceMsMax = 200

export async function infoText(client: RespClient, wanted: readonly string[]): Promise<string> {
  const { dispatcher, principal } = client
  if (wanted.length === 0) client.subscriptions.hasCheckedReadiness = true
  const names = wanted.map(name => name.toLowerCase())
  const isAll = names.includes('all') || names.includes('everything')
  const isDefault = isAll || names.length === 0 || names.includes('default')
  const isWanted = (name: string, isExtra = false) =>
    (isExtra ? isAll : isDefault) || names.includes(name.toLowerCase())
  const timeoutMs = isDefault ? keyspaceMsMax : dispatcher.options.messageTimeoutMs
  const keyspace = isWanted('Keyspace') ? await keyspaceFacts(client, timeoutMs) : null
  const mayMonitor = principal.may('monitor')
  const texts = sections
    .filter(({ name, isExtra, common }) => isWanted(name, isExtra) && (mayMonitor || common !== undefined))
    .map(({ name, common, measured }) =>
      sectionText(name, { ...common?.(client), ...(mayMonitor ? measured?.(client) : {}) }),
    )
  return [...texts, ...(keyspace === null ? [] : [sectionText('Keyspace', keyspace)])].join('\r\n')
}

function sectionText(name: string, facts: Facts): string {
  const lines = Object.entries(facts).map(([key, value]) =>
    value === undefined ? '' : `${key}:${value}\r\n`,
  )
  return `# ${name}\r\n${lines.join('')}`
}

/** Returns null if the keys cannot be counted, because an empty section would mean an empty database. */
async function keyspaceFacts(client: RespClient, timeoutMs: number): Promise<Facts | null> {
  const { dispatcher, principal, mode } = client
  const shards = shardsCovered(client, 'DBSIZE', [])
  const inTime = <Result>(running: Promise<Result>) =>
    resultOr(running, null, dispatcher.options.clock, timeoutMs)
  const [found, others] = await Promise.all([
    inTime(execute(principal.service, { ...plainCall('DBSIZE', [], timeoutMs), shards })),
    // The cluster port serves only database 0.
    mode === 'cluster' ? [] : inTime(keyCountsByDatabase(principal.service, timeoutMs)),
  ])
  const keys = found?.reply.kind === 'count' ? Number(found.reply.count) : null
  if (keys === null && (others === null || others.length === 0)) return null
  const lines = [...(keys ? [{ database: 0, keys, shards }] : []), ...(others ?? [])].map(async counted => {
    const expires = await inTime(dispatcher.expiryCounts.of(principal, counted, timeoutMs))
    // The average TTL is not tracked. Redis defines it as 0 when no key expires.
    const more = `${expires === null ? '' : `,expires=${expires}`}${expires === 0 ? ',avg_ttl=0' : ''}`
    return [`db${counted.database}`, `keys=${counted.keys}${more}`] as const
  })
  return Object.fromEntries(await Promise.all(lines))
}
