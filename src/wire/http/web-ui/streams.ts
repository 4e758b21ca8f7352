/** The stream routes of the web UI. Identical requests within a second share one response, so extra tabs cost nothing. */

import { partitionLag } from '../../../base/api/group-lag.ts'
import type { GroupView, StreamSummary, StreamView } from '../../../base/api/json/stream-view.ts'
import { parsePartitioner } from '../../../base/api/streams/partitioner.ts'
import { toUtf8 } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { execute, plainCall } from '../../../cluster/node/ports.ts'
import type { Service } from '../../../cluster/node/service.ts'
import type { StreamDescription } from '../../../cluster/node/streams/ports.ts'
import type { DescribedGroup } from '../../../core/commands/groups/group-describe.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import type { ProtocolOptions } from '../../shared/options.ts'
import { json } from '../exchange.ts'
import type { Route } from '../service.ts'
import { nameOf } from '../streams.ts'

const sharedMs = 900
/** The stream list queries at most this many partitions; streams that do not fit are listed without sizes. */
const partitionsMax = 256
const groupsMax = 50

export function streamUiRoutes({ clock, messageTimeoutMs }: ProtocolOptions): readonly Route[] {
  const shared = new Shared(clock)

  const list = async ({ streams }: Service): Promise<StreamSummary[]> => {
    let requestCount = 0
    return Promise.all(
      streams.list().map(async stream => {
        if (requestCount + stream.partitions > partitionsMax) return summaryOf(stream, null)
        requestCount += stream.partitions
        // A stream that was just deleted is listed without sizes until the next update.
        return summaryOf(stream, await streams.describe(stream.name).catch(() => null))
      }),
    )
  }

  const call = async (service: Service, command: string, arg: string) => {
    const call = plainCall(command, [Buffer.from(arg)], messageTimeoutMs)
    return (await execute(service, call)).reply
  }

  const groupsOf = async (
    service: Service,
    { stream, partitions }: StreamDescription,
  ): Promise<Pick<StreamView, 'groups' | 'groupCount'>> => {
    const listed = await call(service, 'GROUP.LIST', String(stream.id))
    const names = listed.kind === 'list' ? listed.items.map(({ key }) => toUtf8(key!)) : []
    const groups = await Promise.all(
      names.slice(0, groupsMax).map(async name => {
        // The group may have been deleted since it was listed.
        const reply = await call(service, 'GROUP.DESCRIBE', name).catch(() => null)
        if (reply?.kind !== 'value') return []
        return [groupView(name, JSON.parse(toUtf8(reply.value)) as DescribedGroup, stream.id, partitions)]
      }),
    )
    const shown = groups.flat()
    return { groups: shown, groupCount: shown.length + Math.max(0, names.length - groupsMax) }
  }

  const view = async (service: Service, name: string): Promise<StreamView> => {
    const description = await service.streams.describe(name)
    return {
      ...summaryOf(description.stream, description),
      id: description.stream.id,
      parts: description.partitions.map(
        ({ replicas: _, hiddenRecords: __, timestampMs: lastMs, ...part }) => ({
          ...part,
          lastMs,
        }),
      ),
      // Reading a stream does not imply the right to see its groups, and their shard may have no leader.
      ...(await groupsOf(service, description).catch(() => ({ groups: null, groupCount: 0 }))),
    }
  }

  return [
    {
      method: 'GET',
      path: '/page/streams',
      summary: 'All streams, for the web UI',
      need: 'client',
      serve: async ({ principal: { key, service } }) =>
        json(await shared.get(JSON.stringify([key]), () => list(service))),
    },
    {
      method: 'GET',
      path: '/page/streams/:name',
      summary: 'A stream with its partitions and groups, for the web UI',
      need: 'client',
      serve: async ({ principal: { key, service } }, [part]) => {
        const name = nameOf(part!)
        return json(await shared.get(JSON.stringify([key, name]), () => view(service, name)))
      },
    },
  ]
}

function summaryOf(
  { name, partitions, partitioner, retentionMs, retentionBytes, createdMs, compactAfterMs }: StreamRecord,
  description: StreamDescription | null,
): StreamSummary {
  const parts = description?.partitions ?? []
  const isKnown = parts.length > 0 && parts.every(({ error }) => error === null)
  return {
    name,
    partitions,
    retentionMs,
    retentionBytes,
    createdMs,
    partitioner: parsePartitioner(partitioner),
    isCompacted: compactAfterMs !== undefined,
    records: isKnown ? parts.reduce((sum, each) => sum + each.records, 0) : null,
    bytes: isKnown ? parts.reduce((sum, each) => sum + each.bytes, 0) : null,
  }
}

function groupView(
  name: string,
  { state, members, offsets }: DescribedGroup,
  stream: number,
  partitions: StreamDescription['partitions'],
): GroupView {
  return {
    name,
    state,
    members: members.map(({ member }) => member),
    parts: partitions.map(({ partition, start, end, error }) => {
      const isOwner = ({ assigned }: DescribedGroup['members'][number]) =>
        assigned.some(each => each.stream === stream && each.partitions.includes(partition))
      const row = offsets.find(each => each.stream === stream && each.partition === partition)
      return {
        committed: row?.offset ?? null,
        lag: error === null ? partitionLag({ start, end }, row?.offset ?? null) : null,
        member: members.find(isOwner)?.member ?? null,
      }
    }),
  }
}

class Shared {
  private readonly clock: Clock
  private readonly results = new Map<string, { readonly atMs: number; readonly value: Promise<unknown> }>()

  constructor(clock: Clock) {
    this.clock = clock
  }

  get<Value>(key: string, create: () => Promise<Value>): Promise<Value> {
    const nowMs = this.clock.now()
    for (const [old, { atMs }] of this.results) if (nowMs - atMs >= sharedMs) this.results.delete(old)
    const found = this.results.get(key)
    if (found !== undefined) return found.value as Promise<Value>
    const value = create()
    this.results.set(key, { atMs: nowMs, value })
    return value
  }
}
