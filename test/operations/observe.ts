/** Reads a cluster's whole state as its clients see it, except for the audit stream and the offsets of the Kafka consumer. */

import { deepStrictEqual } from 'node:assert/strict'
import { StreamsClient } from '../../src/base/gen/roundhouse/v1/streams.ts'
import { pairsOf } from '../../src/client/groups/member.ts'
import { consumerGroup } from './consumer.ts'
import { eventually } from './fault.ts'
import { readKeys } from './keys.ts'
import { auditStream } from './setup.ts'
import type { Site } from './site.ts'
import { databases, geoNamespace, nameOf, type State, type StoredRecord, type Stream } from './state.ts'

/** No client may write meanwhile. */
export function observe(site: Site): Promise<State> {
  return eventually('the cluster cannot be read', async () => {
    const streams = await streamsOf(site)
    const values = await Promise.all([
      ...databases.map(each => keysOf(site, each)),
      geoObjectsOf(site),
      offsetsOf(site, streams),
    ])
    return { streams, values: new Map(values.flat()) }
  })
}

type Entries = (readonly [name: string, value: string])[]

async function keysOf(site: Site, database: number): Promise<Entries> {
  const keys = await readKeys(await site.redis('operator', database))
  return [...keys].map(([key, value]) => [nameOf({ kind: 'key', database, key }), value])
}

async function geoObjectsOf(site: Site): Promise<Entries> {
  const pairs = pairsOf(
    await site.node(site.addresses[0]!).run('GEO.WITHIN', [geoNamespace, 'BOX', '-80', '-170', '80', '170']),
  )
  return pairs.map(([id, position]) => [nameOf({ kind: 'geo', id }), position])
}

async function offsetsOf(site: Site, streams: State['streams']): Promise<Entries> {
  const nodes = site.node(site.addresses[0]!)
  const entries: Entries = []
  const groups = pairsOf(await nodes.run('GROUP.LIST', []))
  for (const [group] of groups.filter(([name]) => name !== consumerGroup))
    for (const [where, offset] of pairsOf(await nodes.run('GROUP.OFFSETS', [group]))) {
      const [id, partition] = where.split(' ').map(Number) as [number, number]
      const stream = [...streams].find(([, each]) => each.id === id)?.[0]
      if (stream !== undefined) entries.push([nameOf({ kind: 'offset', group, stream, partition }), offset])
    }
  return entries
}

async function streamsOf(site: Site): Promise<State['streams']> {
  // Each node has its own copy of the catalog. If all agree, they agree with the one that leads the meta shard.
  const [first, ...others] = await Promise.all(
    site.addresses.map(address => site.node(address).call('read', StreamsClient, each => each.list, {})),
  )
  for (const other of others) deepStrictEqual(other, first)
  const read = first!.streams
    .filter(({ name }) => name !== auditStream)
    .map(async ({ name, kafkaConfigs }) => [name, await streamOf(site, name, kafkaConfigs)] as const)
  return new Map(await Promise.all(read))
}

async function streamOf(
  site: Site,
  name: string,
  configs: Readonly<Record<string, string>>,
): Promise<Stream> {
  const client = await site.native()
  const records: (StoredRecord & { readonly partition: number })[] = []
  for await (const { partition, offset, timestampMs, key, value, headers } of client.consume(name))
    records.push({ partition, offset, timestampMs, key: key ?? '', value, header: headers[0]?.[1] ?? null })
  // The ranges are read last, because retention may delete records while they are read.
  const {
    id,
    parts,
    partitioner,
    compression = 'producer',
    retentionMs,
    compactAfterMs,
  } = await client.streams.describe(name)
  const partitions = parts.map(({ start, end, error }, index) => {
    if (start === null || end === null) throw new Error(`${name}/${index}: ${error}`)
    const own = records.filter(each => each.partition === index && each.offset >= start)
    return { start, end, records: own.map(({ partition: _, ...record }) => record) }
  })
  const messageBytesMax = configs['max.message.bytes'] ?? null
  return {
    id,
    partitions,
    settings: { partitioner, compression, retentionMs, compactAfterMs, messageBytesMax },
  }
}
