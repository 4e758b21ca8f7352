/**
 * Consumer groups under load. Each client is a member and occasionally sends requests that are no longer allowed. These
 * are violations:
 *
 * - Two members own one partition in one generation.
 * - A member commits after acknowledging that its partition was revoked.
 * - A committed offset decreases, or was never committed by any member.
 * - A generation repeats.
 * - A member is evicted before its timeout.
 */

import type { Membership } from '../../src/core/keyspace/groups/groups.ts'
import { readMembership } from '../core/commands/membership.ts'
import type { Client, Outcome } from './client.ts'
import { itemsOf } from './client.ts'
import type { SimCluster } from './sim-cluster.ts'

const streamId = '1'
const partitionCount = 4
const stepsMax = 4
const timeoutsMs = [1_500, 6_000, 30_000] as const
/** Timestamps may be half a second ahead of the median clock. */
const stampSlackMs = 700

interface Member {
  readonly group: Group
  readonly id: string
  timeoutMs: number
  /** The last membership that it received, or null if it must join. */
  membership: Membership | null
  /** The last generation that it definitely acknowledged. */
  acknowledged: number
  /** The start of its last accepted heartbeat, or NaN if it may have been evicted. */
  beatMs: number
}

interface Group {
  readonly name: string
  /** Whether the group is deleted occasionally. That resets its offsets but not its generations. */
  readonly isDeleted: boolean
  readonly members: Map<string, Member>
  /** The highest generation that any member received. */
  generation: number
  /** The member whose commits were accepted, by generation and partition. */
  readonly owners: Map<string, string>
  /** The generation and the member of the last accepted commit, by partition. */
  readonly last: Map<number, { readonly generation: number; readonly member: string }>
  /** The offsets that were acknowledged or read, and all that were ever sent, by partition. */
  readonly committed: Map<number, number>
  readonly started: Map<number, Set<number>>
}

export class ConsumerGroups {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  private readonly isTimely: boolean
  private readonly groups: readonly Group[]

  constructor(cluster: SimCluster, isTimely: boolean, violated: (text: string) => void) {
    this.cluster = cluster
    this.isTimely = isTimely
    this.violated = violated
    this.groups = [groupOf('g', false), groupOf('d', true)]
  }

  /** Performs a short sequence of member actions. */
  async act(client: Client): Promise<void> {
    const { random } = client
    const group = this.groups[random.next() < 0.7 ? 0 : 1]!
    for (let steps = 1 + random.below(stepsMax); steps > 0; steps--) await this.step(client, group)
  }

  private async step(client: Client, group: Group): Promise<void> {
    const { random } = client
    const member = this.memberOf(group, client)
    const draw = random.next()
    if (member.membership === null) {
      if (draw < 0.85) await this.join(client, member)
      else await this.check(client, group)
    } else if (draw < 0.25) await this.heartbeat(client, member, member.membership.generation)
    else if (draw < 0.7) await this.commit(client, member, member.membership)
    else if (draw < 0.8) await this.commitLate(client, member)
    else if (draw < 0.9) await this.check(client, group)
    else if (draw < 0.94) await this.leave(client, member)
    else if (draw < 0.97 && group.isDeleted) await this.delete(client, group)
    else await this.join(client, member)
  }

  private memberOf(group: Group, { name: id }: Client): Member {
    const known = group.members.get(id)
    if (known !== undefined) return known
    const member = { group, id, timeoutMs: 0, membership: null, acknowledged: 0, beatMs: Number.NaN }
    group.members.set(id, member)
    return member
  }

  private async join(client: Client, member: Member): Promise<void> {
    const { group, id } = member
    const before = group.generation
    const startedMs = this.cluster.world.nowMs
    const timeoutMs = timeoutsMs[client.random.below(timeoutsMs.length)]!
    member.beatMs = Number.NaN
    const args = [group.name, id, String(timeoutMs), 'sticky', streamId, String(partitionCount)]
    const outcome = await client.write('GROUP.JOIN', args)
    if (outcome.kind === 'done') {
      const membership = this.reported(group, outcome, before)
      if (membership.generation <= before)
        this.violated(
          `${group.name}: ${id} joined in generation ${membership.generation}, ${before} was there`,
        )
      Object.assign(member, { timeoutMs, membership, beatMs: startedMs, acknowledged: membership.generation })
      this.cluster.coverage.see('groupJoined')
    } else {
      // The group may or may not have been reset. The member must rejoin to find out.
      member.membership = null
      this.rejection(member, outcome, 'a join', startedMs)
    }
  }

  /** Checks the partition assignment that a member received. */
  private reported(group: Group, outcome: Outcome & { kind: 'done' }, before: number): Membership {
    const items = itemsOf(outcome.reply).map(({ key, value }) => [key ?? '', value ?? ''] as const)
    const membership = readMembership(items)
    if (membership.generation < before)
      this.violated(`${group.name}: generation ${membership.generation} after ${before}`)
    group.generation = Math.max(group.generation, membership.generation)
    return membership
  }

  private async heartbeat(client: Client, member: Member, generation: number): Promise<void> {
    const { group, id } = member
    const before = group.generation
    const startedMs = this.cluster.world.nowMs
    const outcome = await client.write('GROUP.HEARTBEAT', [group.name, id, String(generation)])
    if (outcome.kind !== 'done') {
      if (outcome.kind === 'unknown') member.beatMs = Number.NaN
      this.rejection(member, outcome, 'a heartbeat', startedMs)
      return
    }
    const membership = this.reported(group, outcome, before)
    member.acknowledged = Math.max(member.acknowledged, generation)
    member.membership = membership
    member.beatMs = startedMs
    if (membership.revoked.length > 0) this.cluster.coverage.see('partitionRevoked')
  }

  /** Usually commits a higher offset, and occasionally a late one that changes nothing. */
  private async commit(client: Client, member: Member, membership: Membership): Promise<void> {
    const { random } = client
    const mine = [...membership.assigned, ...membership.revoked]
    const partition = mine[random.below(Math.max(1, mine.length))]?.partition
    if (partition === undefined) return this.heartbeat(client, member, membership.generation)
    // Until the member has acknowledged the last response, it commits under the previous generation.
    const isNew = random.next() < 0.5
    const generation = isNew ? membership.generation : member.acknowledged
    await this.commitUnder(client, member, partition, generation, random.next() < 0.2)
  }

  private async commitUnder(
    client: Client,
    member: Member,
    partition: number,
    generation: number,
    isBack: boolean,
  ): Promise<void> {
    const { group, id } = member
    const known = group.committed.get(partition) ?? 0
    const offset = isBack ? client.random.below(known + 1) : known + 1 + client.random.below(5)
    const started = group.started.get(partition) ?? new Set()
    group.started.set(partition, started.add(offset))
    const lastBefore = group.last.get(partition)
    const acknowledgedBefore = member.acknowledged
    const startedMs = this.cluster.world.nowMs
    const args = [group.name, id, String(generation), streamId, String(partition), String(offset)]
    const outcome = await client.write('GROUP.COMMIT', args)
    if (outcome.kind !== 'done') {
      this.rejection(member, outcome, 'a commit', startedMs)
      return
    }
    const where = `${group.name}: a commit of partition ${partition} by ${id} under generation ${generation}`
    if (generation < acknowledgedBefore)
      this.violated(`${where} was taken, it had acknowledged ${acknowledgedBefore}`)
    if (lastBefore !== undefined && lastBefore.member !== id && lastBefore.generation > generation)
      this.violated(`${where} was taken after one by ${lastBefore.member} under ${lastBefore.generation}`)
    const partitionKey = `${generation} ${partition}`
    const owner = group.owners.get(partitionKey)
    if (owner !== undefined && owner !== id) this.violated(`${where} was taken, and one by ${owner} as well`)
    group.owners.set(partitionKey, id)
    if (generation >= (group.last.get(partition)?.generation ?? 0))
      group.last.set(partition, { generation, member: id })
    group.committed.set(partition, Math.max(group.committed.get(partition) ?? 0, offset))
    this.cluster.coverage.see('offsetCommitted')
  }

  /** Commits for a partition that the member has released, like a process that was paused in mid-commit. */
  private async commitLate(client: Client, member: Member): Promise<void> {
    const { acknowledged } = member
    if (acknowledged < 2) return
    const generation = 1 + client.random.below(acknowledged - 1)
    const partition = client.random.below(partitionCount)
    await this.commitUnder(client, member, partition, generation, false)
  }

  private async leave(client: Client, member: Member): Promise<void> {
    const { group, id, membership } = member
    member.membership = null
    member.beatMs = Number.NaN
    const args = [group.name, id, ...(membership === null ? [] : [String(membership.generation)])]
    const outcome = await client.write('GROUP.LEAVE', args)
    this.rejection(member, outcome, 'a leave', this.cluster.world.nowMs)
  }

  private async delete(client: Client, group: Group): Promise<void> {
    for (const member of group.members.values()) member.beatMs = Number.NaN
    const outcome = await client.write('GROUP.DELETE', [group.name, 'FORCE'])
    for (const member of group.members.values()) member.beatMs = Number.NaN
    if (outcome.kind === 'rejected' && outcome.error !== null) this.unexpected(outcome, 'a delete')
  }

  /** Checks that a rejection is one that a member must expect. The member then rejoins in any case. */
  private rejection(member: Member, outcome: Outcome, description: string, startedMs: number): void {
    if (outcome.kind !== 'rejected' || outcome.error === null) return
    const { code, message } = outcome.error
    const { beatMs, timeoutMs, group, id } = member
    const { world, coverage } = this.cluster
    if (code === 'STALE_GENERATION') {
      coverage.see('commitFenced')
      return
    }
    if (code !== 'NO_SUCH_MEMBER' && code !== 'NO_SUCH_GROUP') {
      this.unexpected(outcome, description)
      return
    }
    // The timeout counts from its last heartbeat, by the log clock.
    const silentMs = world.nowMs - beatMs
    const isEarly = !Number.isNaN(beatMs) && beatMs <= startedMs && silentMs < timeoutMs - stampSlackMs
    // A deleted group loses all of its members, and a delete without a response may take effect later.
    if (isEarly && this.isTimely && !group.isDeleted)
      this.violated(
        `${group.name}: ${id} is out ${Math.round(silentMs)} ms after a heartbeat, its time-out is ${timeoutMs} ms: ${message}`,
      )
    if (!Number.isNaN(beatMs)) coverage.see('memberTakenOut')
    member.membership = null
    member.beatMs = Number.NaN
  }

  private unexpected({ error }: Outcome & { kind: 'rejected' }, description: string): void {
    const { code, message } = error!
    if (!code.startsWith('SESSION_') && code !== 'UNKNOWN_COMMAND')
      this.violated(`${description}: ${message}`)
  }

  /** Checks that committed offsets have not decreased and were committed by some member. */
  private async check(client: Client, group: Group): Promise<void> {
    const before = new Map(group.committed)
    const outcome = await client.read('GROUP.OFFSETS', [group.name])
    if (outcome.kind !== 'done') return
    const seen = new Map<number, number>()
    for (const { key, value } of itemsOf(outcome.reply)) seen.set(Number(key?.split(' ')[1]), Number(value))
    for (const [partition, offset] of seen)
      if (group.started.get(partition)?.has(offset) !== true)
        this.violated(`${group.name}: ${offset} is committed of partition ${partition}, by nobody`)
    if (group.isDeleted) return
    for (const [partition, offset] of before)
      if ((seen.get(partition) ?? -1) < offset)
        this.violated(
          `${group.name}: ${seen.get(partition)} is committed of partition ${partition}, it was ${offset}`,
        )
    for (const [partition, offset] of seen)
      group.committed.set(partition, Math.max(group.committed.get(partition) ?? 0, offset))
  }

  /** After healing, checks through this client's node that the committed offsets are present. */
  async finish(client: Client): Promise<void> {
    for (const group of this.groups) await this.check(client, group)
  }
}

function groupOf(name: string, isDeleted: boolean): Group {
  return {
    name,
    isDeleted,
    members: new Map(),
    generation: 0,
    owners: new Map(),
    last: new Map(),
    committed: new Map(),
    started: new Map(),
  }
}
