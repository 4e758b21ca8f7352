/**
 * Tracks the lag of consumer groups. Computing it queries many shards, so a scrape never waits: it gets the cached
 * result and triggers a refresh.
 */
import { partitionLag, totalLag } from '../../../api/group-lag.ts'
import { toUtf8 } from '../../../lib/bytes.ts'
import type { Clock } from '../../../lib/clock.ts'
import { plainCall, type Service, type StreamDescription } from '../../../node/ports.ts'

export interface GroupLag {
  readonly stream: string
  readonly group: string
  readonly records: number
}

const lagLimits = { freshMs: 10_000, timeoutMs: 5_000, groupsMax: 100, streamsMax: 100 } as const

export class GroupLags {
  private readonly service: Service
  private readonly clock: Clock
  private found: readonly GroupLag[] = []
  private lookedMs = Number.NEGATIVE_INFINITY
  private isLooking = false

  constructor(service: Service, clock: Clock) {
    this.service = service
    this.clock = clock
  }

  /** Returns the result of the last refresh. */
  read(): readonly GroupLag[] {
    if (!this.isLooking && this.clock.now() - this.lookedMs >= lagLimits.freshMs) void this.look()
    return this.found
  }

  /** Never rejects. Unless all shards respond, the previous result stays in place. */
  async look(): Promise<void> {
    this.isLooking = true
    try {
      const names = (await this.list('GROUP.LIST')).slice(0, lagLimits.groupsMax).map(([name]) => name)
      const streams = new Map(this.service.streams.list().map(each => [String(each.id), each.name]))
      const described = new Map<string, StreamDescription>()
      const found: GroupLag[] = []
      for (const group of names) {
        const committed = new Map(await this.list('GROUP.OFFSETS', group))
        for (const id of new Set([...committed.keys()].map(each => each.split(' ')[0]!))) {
          const stream = streams.get(id)
          if (stream === undefined || described.size >= lagLimits.streamsMax) continue
          const description = described.get(stream) ?? (await this.service.streams.describe(stream))
          described.set(stream, description)
          const lags = description.partitions.map(part =>
            part.error === null
              ? partitionLag(part, Number(committed.get(`${id} ${part.partition}`) ?? 0))
              : null,
          )
          found.push({ stream, group, records: totalLag(lags) })
        }
      }
      this.found = found
    } catch {
      // A shard without a leader has its own alerts.
    } finally {
      this.isLooking = false
      this.lookedMs = this.clock.now()
    }
  }

  private async list(command: string, ...args: string[]): Promise<[key: string, value: string][]> {
    const call = plainCall(
      command,
      args.map(each => Buffer.from(each, 'latin1')),
      lagLimits.timeoutMs,
    )
    const { reply } = await this.service.execute(call)
    if (reply.kind !== 'list') return []
    return reply.items.map(({ key, value }) => [toUtf8(key!), toUtf8(value!)])
  }
}
