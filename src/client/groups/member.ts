/**
 * One member of a consumer group: it receives its partitions from the group, sends heartbeats and commits offsets. The group's
 * shard assigns the partitions and removes silent members (keyspace/groups). The command formats are in commands/shared/groups.ts.
 */
import { randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { type Membership, parseMembership } from '../../base/api/groups/membership.ts'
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
  /** The streams that the member reads, with their current numbers of partitions. */
  readonly streams: readonly { readonly id: number; readonly count: number }[]
}

/** The next offset to read in a partition. */
export interface GroupOffset {
  readonly streamId: number
  readonly partition: number
  readonly offset: number
}

/** It replaces the committed offset, unless that is higher than `limit`. */
export interface OffsetMove extends GroupOffset {
  readonly limit: number | 'ANY'
}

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

type IsRead = (streamId: number, partition: number) => boolean

export class GroupMember {
  private readonly engine: Engine
  private readonly options: MemberOptions
  readonly id = `${hostname()}-${process.pid}-${randomBytes(4).toString('hex')}`
  /** The last accepted generation, which commits are made under. */
  generation = 0
  private joinedAtMs = 0
  /** GROUP.DESCRIBE needs the right to consume every stream. */
  private mayDescribe = true

  constructor(engine: Engine, options: MemberOptions) {
    this.engine = engine
    this.options = options
  }

  /** An existing member starts over. */
  async join(): Promise<Membership> {
    const { assign, streams } = this.options
    const reads = streams.flatMap(({ id, count }) => [id, count])
    const joined = membershipIn(await this.send('JOIN', this.id, silentMsMax, assign, ...reads))
    this.generation = joined.generation
    this.joinedAtMs = performance.now()
    return joined
  }

  /** Returns the current assignment. Call `accept` to acknowledge a new generation once the revoked partitions are committed. */
  async beat(): Promise<Membership> {
    return membershipIn(await this.send('HEARTBEAT', this.id, this.generation))
  }

  /** Reports that the stream has gained partitions. A later heartbeat returns this member's share of them. */
  async extend(streamId: number, partitions: number): Promise<void> {
    await this.send('EXTEND', streamId, partitions)
  }

  accept({ generation }: Membership): void {
    this.generation = generation
  }

  async commit(offsets: readonly GroupOffset[]): Promise<void> {
    if (offsets.length === 0 || this.generation === 0) return
    await this.send('COMMIT', this.id, this.generation, ...triples(offsets))
  }

  async move(moves: readonly OffsetMove[]): Promise<void> {
    if (moves.length > 0) await this.send('MOVE', ...this.moveCommand(moves).slice(2))
  }

  /** The same command, for a transaction. */
  moveCommand(moves: readonly OffsetMove[]): [command: string, group: string, ...args: (string | number)[]] {
    const args = moves.flatMap(({ streamId, partition, limit, offset }) => [
      streamId,
      partition,
      limit,
      offset,
    ])
    return ['GROUP.MOVE', this.options.group, this.id, this.generation, ...args]
  }

  /** Records a start for the partitions that have no offset. */
  async start(offsets: readonly GroupOffset[]): Promise<void> {
    await this.send('START', ...triples(offsets))
  }

  /** Returns the time of the group's oldest membership or offset in the stream, or null if it is unknown. */
  async activeSinceMs(streamId: number): Promise<number | null> {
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

  /** Returns the group's offsets in a stream, by partition. */
  async committed(streamId: number): Promise<ReadonlyMap<number, number>> {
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
  async isRestRead(isRead: IsRead): Promise<boolean> {
    const group = await this.describe()
    if (!this.mayDescribe) return this.isRestReadByTime(isRead)
    const members = group?.members ?? []
    const self = members.find(({ member }) => member === this.id)
    const isComing = self?.assigned.some(
      ({ stream, partitions }) => !partitions.every(each => isRead(stream, each)),
    )
    if (self === undefined || self.awaited.length > 0 || isComing) return false
    const holds = ({ assigned, revoked }: DescribedMember) =>
      [...assigned, ...revoked].some(({ stream }) => this.options.streams.some(({ id }) => id === stream))
    return members.every(each => each === self || !holds(each) || each.lastHeartbeatMs > self.joinedMs)
  }

  /** A member that cannot see the others' heartbeats waits until it would have received the partitions of a crashed one. */
  private isRestReadByTime(isRead: IsRead): boolean {
    const readsAll = this.options.streams.every(({ id, count }) =>
      Array.from({ length: count }).every((_, partition) => isRead(id, partition)),
    )
    if (readsAll) return true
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

  /** Rejects with CallError. */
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
      signal: name === 'LEAVE' || name === 'COMMIT' || name === 'HEARTBEAT' ? null : signal,
      // The last heartbeats, the final commit and LEAVE are sent while the client closes.
      isCleanup: true,
    })
    return response
  }
}

const triples = (offsets: readonly GroupOffset[]) =>
  offsets.flatMap(({ streamId, partition, offset }) => [streamId, partition, offset])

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

const membershipIn = (response: CommandResponse): Membership => parseMembership(pairsOf(response))
