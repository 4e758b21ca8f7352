/**
 * roundhouse.v1.Groups: the GROUP commands with the names of streams. It also does what a client of those commands must
 * remember to do: it records where the group starts, and reports added partitions. The node keeps no state, because
 * `GroupMember` carries it.
 */
import { randomUUID } from 'node:crypto'
import { parseMembership } from '../../base/api/groups/membership.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import {
  type GroupMember,
  type GroupMembership,
  type GroupOffset,
  type GroupStream,
  GroupsService,
  type JoinGroupRequest,
} from '../../base/gen/roundhouse/v1/groups.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import { execute, plainCall } from '../../cluster/node/ports.ts'
import type { Service } from '../../cluster/node/service.ts'
import { parseCall } from '../../core/commands/table.ts'
import { limits } from '../../core/keyspace/limits.ts'
import { rawMethods } from './method.ts'
import type { Serving } from './serving.ts'

const silentMsDefault = 15_000

export const groupsMethods = rawMethods(GroupsService)

export function groupsHandlers(serving: Serving) {
  const groupOf = (service: Service, name: string) =>
    new Group(service, name, serving.options.messageTimeoutMs)
  return serving.unaries(GroupsService, {
    join: (request, service) => groupOf(service, request.group).join(request),
    heartbeat(request, service) {
      const member = memberOf(request)
      return groupOf(service, member.group).heartbeat(member)
    },
    async commit(request, service) {
      const member = memberOf(request)
      await groupOf(service, member.group).commit(member, request.offsets)
      return {}
    },
    async leave(request, service) {
      const { group, id, generation } = memberOf(request)
      await groupOf(service, group).run('LEAVE', [id, generation])
      return {}
    },
  })
}

function memberOf({ member }: { readonly member?: GroupMember | undefined }): GroupMember {
  if (member === undefined)
    throw invalid('request without a member', 'the member that Join or Heartbeat returned')
  checkCount(member.streams)
  return member
}

function checkCount({ length }: readonly unknown[]): void {
  const max = limits.groupStreamsMax
  if (length < 1 || length > max) throw invalid(`number of streams ${length}`, `1 to ${max}`)
}

type Arguments = readonly (string | number | bigint)[]
type Items = readonly (readonly [key: string, value: string])[]

/** One group, as one caller may use it. */
class Group {
  private readonly service: Service
  private readonly name: string
  private readonly timeoutMs: number

  constructor(service: Service, name: string, timeoutMs: number) {
    this.service = service
    this.name = name
    this.timeoutMs = timeoutMs
  }

  async join({
    streams: names,
    memberId,
    timeoutMs,
    assign,
    from,
  }: JoinGroupRequest): Promise<GroupMembership> {
    if (!['', 'earliest', 'latest'].includes(from))
      throw invalid(`from ${JSON.stringify(from)}`, 'earliest or latest')
    checkCount(names)
    const streams: GroupStream[] = []
    for (const given of new Set(names)) {
      const { name, id, partitions } = await this.service.streams.current(given)
      streams.push({ name, id: BigInt(id), partitions })
    }
    const id = memberId || randomUUID()
    const reads = streams.flatMap(each => [each.id, each.partitions])
    const args = [id, timeoutMs || silentMsDefault, assign || 'sticky', ...reads]
    // An invalid request must not decide where the group starts.
    parseCall('GROUP.JOIN', this.bytesOf(args))
    for (const stream of streams) await this.offsets(stream, from === 'latest')
    return await this.membership(id, streams, await this.run('JOIN', args))
  }

  async heartbeat({ id, generation, streams: known }: GroupMember): Promise<GroupMembership> {
    const streams: GroupStream[] = []
    for (const stream of known) {
      const partitions = Math.max(
        stream.partitions,
        this.service.streams.known(Number(stream.id))?.partitions ?? 0,
      )
      if (partitions > stream.partitions) await this.run('EXTEND', [stream.id, partitions])
      streams.push({ ...stream, partitions })
    }
    return await this.membership(id, streams, await this.run('HEARTBEAT', [id, generation]))
  }

  async commit({ id, generation, streams }: GroupMember, offsets: readonly GroupOffset[]): Promise<void> {
    const ids = new Map(streams.map(each => [each.name, each.id]))
    const args = offsets.flatMap(({ stream, partition, offset }) => {
      if (ids.has(stream)) return [ids.get(stream)!, partition, offset]
      throw invalid(`stream ${JSON.stringify(stream)}`, 'one that the member has joined for')
    })
    if (args.length > 0) await this.run('COMMIT', [id, generation, ...args])
  }

  async run(command: string, args: Arguments): Promise<Items> {
    const { reply } = await execute(
      this.service,
      plainCall(`GROUP.${command}`, this.bytesOf(args), this.timeoutMs),
    )
    return reply.kind === 'list' ? reply.items.map(({ key, value }) => [toUtf8(key!), toUtf8(value!)]) : []
  }

  private bytesOf(args: Arguments): Bytes[] {
    return [this.name, ...args].map(each => fromUtf8(String(each)))
  }

  private async membership(id: string, streams: GroupStream[], reply: Items): Promise<GroupMembership> {
    const { generation, assigned: owned } = parseMembership(reply)
    const assigned: GroupOffset[] = []
    for (const stream of streams) {
      const partitions = owned.get(Number(stream.id)) ?? []
      if (partitions.length === 0) continue
      // Another member may have reported partitions that this node does not know yet.
      const count = Math.max(stream.partitions, partitions.at(-1)! + 1)
      const offsets = await this.offsets({ ...stream, partitions: count }, false)
      for (const partition of partitions)
        assigned.push({ stream: stream.name, partition, offset: BigInt(offsets.get(partition)!) })
    }
    return { member: { group: this.name, id, generation: BigInt(generation), streams }, assigned }
  }

  /**
   * Returns the group's offset in every partition, after recording a start where it has none. `isLatest` applies only to a group
   * that is new to the stream: the records of a partition that was added later are all unread.
   */
  private async offsets(stream: GroupStream, isLatest: boolean): Promise<ReadonlyMap<number, string>> {
    const { streams } = this.service
    const read = async () =>
      new Map(
        (await this.run('OFFSETS', [stream.id])).map(([key, offset]) => [Number(key.split(' ')[1]), offset]),
      )
    const before = await read()
    const starts: (bigint | number)[] = []
    for (let partition = 0; partition < stream.partitions; partition++) {
      if (before.has(partition)) continue
      const range = await streams.rangeOf(await streams.find(stream.name, partition, Number(stream.id)))
      starts.push(stream.id, partition, isLatest && before.size === 0 ? range.visibleEnd : range.start)
    }
    if (starts.length === 0) return before
    await this.run('START', starts)
    const after = await read()
    for (let partition = 0; partition < stream.partitions; partition++)
      if (!after.has(partition))
        throw new RoundhouseError('NOT_READY', { why: "the group's offsets are being reset" })
    return after
  }
}
