/**
 * Tracks the lag of all consumer groups. Computing it queries many shards, so a scrape never waits: it gets the cached
 * result and triggers a refresh.
 */
import { partitionLag, totalLag } from '../../../base/api/group-lag.ts'
import { type Bytes, toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { execute, plainCall } from '../../../cluster/node/ports.ts'
import type { Service } from '../../../cluster/node/service.ts'
import type { StreamDescription } from '../../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../../cluster/node/streams/streams.ts'

export interface GroupLag {
  readonly stream: string
  readonly group: string
  readonly records: number
}

export const lagLimits = {
  freshMs: 10_000,
  timeoutMs: 5_000,
  groupsInFlightMax: 16,
  /** Pairs of a group and a stream in `/metrics`. Those with the least lag are omitted, and counted. */
  seriesMax: 10_000,
} as const

type LagSource = Pick<Service, 'submit'> & { readonly streams: Pick<StreamService, 'list' | 'describe'> }

/** Returns null for a stream that no longer exists. */
type Describe = (streamId: string) => Promise<StreamDescription> | null

export class GroupLags {
  private readonly service: LagSource
  private readonly clock: Clock
  /** Keyed by the bytes of the group's name, as Latin-1. The keyspace limits the number of groups. */
  private byGroup = new Map<string, readonly GroupLag[]>()
  private sorted: readonly GroupLag[] = []
  private refreshedMs = Number.NEGATIVE_INFINITY
  private isRefreshing = false
  private hasGaps = false

  constructor(service: LagSource, clock: Clock) {
    this.service = service
    this.clock = clock
  }

  /** Returns the result of the last refresh, the largest lag first. */
  read(): readonly GroupLag[] {
    if (!this.isRefreshing && this.clock.now() - this.refreshedMs >= lagLimits.freshMs) void this.refresh()
    return this.sorted
  }

  /** Whether the result is recent and covers every group and partition. Only then does a missing lag mean that there is none. */
  get isComplete(): boolean {
    return !this.hasGaps && this.clock.now() - this.refreshedMs < 3 * lagLimits.freshMs
  }

  /**
   * Never rejects. A group whose shard is unavailable keeps its previous lag, and the others are still updated. A shard
   * without a leader has its own alerts.
   */
  async refresh(): Promise<void> {
    this.isRefreshing = true
    const groups = await this.list('GROUP.LIST').catch(() => null)
    const names = groups?.map(([name]) => name) ?? [...this.byGroup.keys()]
    let hasGaps = groups === null
    const describe = this.describer(() => {
      hasGaps = true
    })
    const found = new Map<string, readonly GroupLag[]>()
    await inParallel(names, lagLimits.groupsInFlightMax, async name => {
      const lags = await this.lagsOf(name, describe).catch(() => null)
      hasGaps ||= lags === null
      found.set(name, lags ?? this.byGroup.get(name) ?? [])
    })
    this.byGroup = found
    this.hasGaps = hasGaps
    this.sorted = names.flatMap(name => found.get(name)!).sort((a, b) => b.records - a.records)
    this.isRefreshing = false
    this.refreshedMs = this.clock.now()
  }

  /** Returns a function that describes each stream at most once. `onGap` is called if a partition does not respond. */
  private describer(onGap: () => void): Describe {
    const { streams } = this.service
    const names = new Map(streams.list().map(each => [String(each.id), each.name]))
    const described = new Map<string, Promise<StreamDescription>>()
    const describe = async (name: string) => {
      const description = await streams.describe(name)
      if (description.partitions.some(({ error }) => error !== null)) onGap()
      return description
    }
    return id => {
      const name = names.get(id)
      if (name === undefined) return null
      if (!described.has(id)) described.set(id, describe(name))
      return described.get(id)!
    }
  }

  private async lagsOf(name: string, describe: Describe): Promise<readonly GroupLag[]> {
    const group = Buffer.from(name, 'latin1')
    const committed = new Map(await this.list('GROUP.OFFSETS', group))
    const found: GroupLag[] = []
    for (const id of new Set([...committed.keys()].map(each => each.split(' ')[0]!))) {
      const description = await describe(id)
      if (description === null) continue
      const lags = description.partitions.map(part =>
        part.error === null
          ? partitionLag(part, Number(committed.get(`${id} ${part.partition}`) ?? 0))
          : null,
      )
      found.push({ stream: description.stream.name, group: toUtf8(group), records: totalLag(lags) })
    }
    return found
  }

  private async list(command: string, ...args: Bytes[]): Promise<[key: string, value: string][]> {
    const { reply } = await execute(this.service, plainCall(command, args, lagLimits.timeoutMs))
    if (reply.kind !== 'list') return []
    return reply.items.map(({ key, value }) => [toLatin1(key!), toLatin1(value!)])
  }
}
