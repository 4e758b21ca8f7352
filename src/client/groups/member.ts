/**
 * One member of a consumer group: it receives its partitions from the group, sends heartbeats and commits offsets. The group's
 * shard assigns the partitions and removes silent members (keyspace/groups). The command formats are in commands/shared/groups.ts.
 */
import { randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import type { CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import type { Deadline } from '../core/pending-call.ts'

/** The group removes a member that is silent for this long. */
const silentMsMax = 15_000
/** After this long, a sweep at the default interval has removed such a member. */
const removalMsMax = 2 * silentMsMax

export interface MemberOptions extends Deadline {
  readonly group: string
  readonly assign: 'sticky' | 'range'
  readonly streamId: number
  /** The number of partitions in the stream. */
  readonly partitions: number
}

/** The next offset to read, by partition. */
export type Offsets = ReadonlyMap<number, number>

interface Held {
  readonly stream: number
  readonly partitions: readonly number[]
}

/** The fields of GROUP.DESCRIBE that the client uses. */
interface DescribedGroup {
  readonly members: readonly DescribedMember[]
  readonly offsets: readonly { readonly stream: number; readonly committedMs: number }[]
}

interface DescribedMember {
  readonly member: string
  readonly joinedMs: number
  readonly lastHeartbeatMs: number
  readonly reads: readonly { readonly stream: number }[]
  readonly assigned: readonly Held[]
  readonly revoked: readonly Held[]
  readonly awaited: readonly Held[]
}

export class GroupMember {
  private readonly engine: Engine
  private readonly options: MemberOptions
  private readonly id = `${hostname()}-${process.pid}-${randomBytes(4).toString('hex')}`
  /** The last accepted generation, which commits are made under. */
  generation = 0
  private partitions: number
  private joinedAtMs = 0
  /** GROUP.DESCRIBE needs the right to consume every stream. */
  private mayDescribe = true

  constructor(engine: Engine, options: MemberOptions) {
    this.engine = engine
    this.options = options
    this.partitions = options.partitions
  }

  /** An existing member starts over. */
  async join(): Promise<Membership> {
    const { assign, streamId } = this.options
    const joined = membershipIn(
      await this.send('JOIN', this.id, silentMsMax, assign, streamId, this.partitions),
    )
    this.generation = joined.generation
    this.joinedAtMs = performance.now()
    return joined
  }

  /** Returns the current assignment. Call `accept` to acknowledge a new generation once the revoked partitions are committed. */
  async beat(): Promise<Membership> {
    return membershipIn(await this.send('HEARTBEAT', this.id, this.generation))
  }

  /** Reports that the stream has gained partitions. A later heartbeat returns this member's share of them. */
  async extend(partitions: number): Promise<void> {
    this.partitions = partitions
    await this.send('EXTEND', this.options.streamId, partitions)
  }

  accept({ generation }: Membership): void {
    this.generation = generation
  }

  async commit(offsets: Offsets): Promise<void> {
    if (offsets.size === 0 || this.generation === 0) return
    await this.send('COMMIT', this.id, this.generation, ...this.triples(offsets))
  }

  /** Records a start for the partitions that have no offset. */
  async start(offsets: Offsets): Promise<void> {
    await this.send('START', ...this.triples(offsets))
  }

  /** Returns the time of the group's oldest membership or offset in the stream, or null if it is unknown. */
  async activeSinceMs(): Promise<number | null> {
    const { streamId } = this.options
    const group = await this.describe().catch(error => {
      if (hasCode(error, 'NO_SUCH_GROUP')) return null
      throw error
    })
    if (group === null) return null
    const members = group.members.filter(({ reads }) => reads.some(({ stream }) => stream === streamId))
    const offsets = group.offsets.filter(({ stream }) => stream === streamId)
    const times = [...members.map(each => each.joinedMs), ...offsets.map(each => each.committedMs)]
    return times.length === 0 ? null : Math.min(...times)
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
   * Whether live members read all the partitions that this one does not (`isRead` selects its own). A crashed member keeps its
   * partitions until it is removed, so each other owner must have sent a heartbeat since this member joined.
   */
  async isRestRead(isRead: (partition: number) => boolean): Promise<boolean> {
    const group = await this.describe()
    if (!this.mayDescribe) return this.isRestReadByTime(isRead)
    const members = group?.members ?? []
    const self = members.find(({ member }) => member === this.id)
    const isComing = self?.assigned.some(({ partitions }) => !partitions.every(isRead))
    if (self === undefined || self.awaited.length > 0 || isComing) return false
    const holds = ({ assigned, revoked }: DescribedMember) =>
      [...assigned, ...revoked].some(({ stream }) => stream === this.options.streamId)
    return members.every(each => each === self || !holds(each) || each.lastHeartbeatMs > self.joinedMs)
  }

  /** A member that cannot see the others' heartbeats waits until it would have received the partitions of a crashed one. */
  private isRestReadByTime(isRead: (partition: number) => boolean): boolean {
    if (Array.from({ length: this.partitions }, (_, partition) => partition).every(isRead)) return true
    return performance.now() - this.joinedAtMs > removalMsMax
  }

  /** Returns null if the caller may not describe groups. */
  private async describe(): Promise<DescribedGroup | null> {
    if (!this.mayDescribe) return null
    try {
      const { response } = await this.send('DESCRIBE')
      return response?.$case === 'value' ? JSON.parse(response.value.toString()) : null
    } catch (error) {
      if (!hasCode(error, 'DENIED')) throw error
      this.mayDescribe = false
      return null
    }
  }

  private triples(offsets: Offsets): number[] {
    return [...offsets].flatMap(([partition, next]) => [this.options.streamId, partition, next])
  }

  /** Every group command is safe to retry. Rejects with CallError. */
  private async send(name: string, ...args: readonly (string | number)[]): Promise<CommandResponse> {
    const { group, timeoutMs, signal } = this.options
    const bytes = [group, ...args].map(each => Buffer.from(String(each)))
    const { response } = await this.engine.execute({
      command: `GROUP.${name}`,
      args: bytes,
      keys: bytes.slice(0, 1),
      timeoutMs,
      access: name === 'OFFSETS' || name === 'DESCRIBE' ? 'read' : 'write',
      isStale: false,
      isOrdered: false,
      signal: name === 'LEAVE' || name === 'COMMIT' ? null : signal,
      // The final commit and LEAVE are sent while the client closes.
      isCleanup: true,
    })
    return response
  }
}

/** Whether the error means that the group has removed this member. */
export function isOut(error: unknown): boolean {
  return hasCode(error, 'NO_SUCH_MEMBER', 'NO_SUCH_GROUP', 'STALE_GENERATION')
}

function hasCode(error: unknown, ...codes: readonly string[]): boolean {
  return error instanceof CallError && codes.includes(error.code)
}

/** The items of a list reply as key-value pairs. */
export function pairsOf({ response }: CommandResponse): [key: string, value: string][] {
  if (response?.$case !== 'list') return []
  return response.value.list.map(({ key, value }) => [key ?? '', value?.toString() ?? ''])
}

export interface Membership {
  /** 0 if the command was applied but its reply was lost. */
  readonly generation: number
  readonly assigned: readonly number[]
}

/** Reads `generation`, and `assigned`, which holds the stream's ID and ranges of partitions: `7 0-3,5`. */
function membershipIn(response: CommandResponse): Membership {
  const pairs = new Map(pairsOf(response))
  const [, ranges] = pairs.get('assigned')?.split(' ') ?? []
  const assigned = (ranges?.split(',') ?? []).flatMap(range => {
    const [from, to = from] = range.split('-').map(Number)
    return Array.from({ length: to! - from! + 1 }, (_, i) => from! + i)
  })
  return { generation: Number(pairs.get('generation') ?? 0), assigned }
}
