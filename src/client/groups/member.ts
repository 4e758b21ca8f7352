/**
 * One member of a consumer group: it gets its partitions from the group, sends heartbeats, and commits what was read. What
 * partitions are given to whom, and when one that is silent is taken out, is decided in the group's shard
 * (keyspace/groups.ts); the forms of the commands stand in commands/shared/groups.ts.
 */
import { randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import type { CommandResponse } from '../../gen/clusterpb/cluster.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import type { Deadline } from '../core/pending-call.ts'

/** A silent member is taken out after this. */
const silentMsMax = 15_000

export interface MemberOptions extends Deadline {
  readonly group: string
  readonly assign: 'sticky' | 'range'
  readonly streamId: number
  /** How many the stream has. */
  readonly partitions: number
}

/** By partition. */
export type Offsets = ReadonlyMap<number, number>

interface Held {
  readonly stream: number
  readonly partitions: readonly number[]
}

/** As GROUP.DESCRIBE tells it, as far as it matters here. */
interface DescribedMember {
  readonly member: string
  readonly joinedMs: number
  readonly lastHeartbeatMs: number
  readonly assigned: readonly Held[]
  readonly revoked: readonly Held[]
  readonly awaited: readonly Held[]
}

export class GroupMember {
  private readonly engine: Engine
  private readonly options: MemberOptions
  private readonly id = `${hostname()}-${process.pid}-${randomBytes(4).toString('hex')}`
  /** The last one that was accepted: what is committed belongs to it. */
  generation = 0

  constructor(engine: Engine, options: MemberOptions) {
    this.engine = engine
    this.options = options
  }

  /** Begins anew where it is a member already. */
  async join(): Promise<Membership> {
    const { assign, streamId, partitions } = this.options
    const joined = membershipIn(await this.send('JOIN', this.id, silentMsMax, assign, streamId, partitions))
    this.generation = joined.generation
    return joined
  }

  /** What the group says now. A new generation is acknowledged by `accept`, once all that goes is committed. */
  async beat(): Promise<Membership> {
    return membershipIn(await this.send('HEARTBEAT', this.id, this.generation))
  }

  accept({ generation }: Membership): void {
    this.generation = generation
  }

  async commit(offsets: Offsets): Promise<void> {
    if (offsets.size === 0 || this.generation === 0) return
    const all = [...offsets].flatMap(([partition, next]) => [this.options.streamId, partition, next])
    await this.send('COMMIT', this.id, this.generation, ...all)
  }

  async committed(): Promise<Offsets> {
    const { streamId } = this.options
    const pairs = pairsOf(await this.send('OFFSETS', streamId))
    return new Map(pairs.map(([key, offset]) => [Number(key.split(' ')[1]), Number(offset)]))
  }

  async leave(): Promise<void> {
    if (this.generation !== 0) await this.send('LEAVE', this.id, this.generation)
  }

  /**
   * Whether others read all that this one does not (`isRead`: a partition that it does). One that crashed holds its partitions
   * until it is taken out: who holds some must have shown since this one joined that it lives.
   */
  async isRestRead(isRead: (partition: number) => boolean): Promise<boolean> {
    const { response } = await this.send('DESCRIBE')
    if (response?.$case !== 'value') return false
    const { members } = JSON.parse(response.value.toString()) as { members: readonly DescribedMember[] }
    const self = members.find(({ member }) => member === this.id)
    const isComing = self?.assigned.some(({ partitions }) => !partitions.every(isRead))
    if (self === undefined || self.awaited.length > 0 || isComing) return false
    const holds = ({ assigned, revoked }: DescribedMember) =>
      [...assigned, ...revoked].some(({ stream }) => stream === this.options.streamId)
    return members.every(each => each === self || !holds(each) || each.lastHeartbeatMs > self.joinedMs)
  }

  /** All of them may be repeated. Rejects with CallError. */
  private async send(name: string, ...args: readonly (string | number)[]): Promise<CommandResponse> {
    const { group, timeoutMs, signal } = this.options
    const bytes = [group, ...args].map(each => Buffer.from(String(each)))
    const { response } = await this.engine.execute({
      ...{ command: `GROUP.${name}`, args: bytes, keys: bytes.slice(0, 1), timeoutMs },
      access: name === 'OFFSETS' || name === 'DESCRIBE' ? 'read' : 'write',
      ...{ isStale: false, isOrdered: false, signal: name === 'LEAVE' || name === 'COMMIT' ? null : signal },
      // It leaves also while the client closes.
      isLast: true,
    })
    return response
  }
}

/** The group counts it out. */
export function isOut(error: unknown): boolean {
  const codes = ['NO_SUCH_MEMBER', 'NO_SUCH_GROUP', 'STALE_GENERATION']
  return error instanceof CallError && codes.includes(error.code)
}

/** The items of a list by key and value. */
export function pairsOf({ response }: CommandResponse): [key: string, value: string][] {
  if (response?.$case !== 'list') return []
  return response.value.list.map(({ key, value }) => [key ?? '', value?.toString() ?? ''])
}

export interface Membership {
  /** 0: it was applied, but what it answered is not known any more. */
  readonly generation: number
  readonly assigned: readonly number[]
}

/** `generation` → its number, `assigned` → the stream's id and ranges of its partitions: `7 0-3,5`. */
function membershipIn(response: CommandResponse): Membership {
  const pairs = new Map(pairsOf(response))
  const [, ranges] = pairs.get('assigned')?.split(' ') ?? []
  const assigned = (ranges?.split(',') ?? []).flatMap(range => {
    const [from, to = from] = range.split('-').map(Number)
    return Array.from({ length: to! - from! + 1 }, (_, i) => from! + i)
  })
  return { generation: Number(pairs.get('generation') ?? 0), assigned }
}
