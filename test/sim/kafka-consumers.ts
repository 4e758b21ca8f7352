/**
 * A group of Kafka's consumer protocol under load. Each client is a member, every other one a static one. Members are slow to release
 * partitions, fall silent and go on as zombies, and their earlier requests arrive again. These are violations:
 *
 * - Two members that the group still accepts both read a partition.
 * - A commit is accepted after one of a later owner of its partition.
 * - A member is removed before its timeouts.
 * - A response breaks the order in which Kafka reconciles a member (`misstepOf`).
 * - After healing, a new member does not get all partitions.
 */
import {
  epochs,
  type MemberStatus,
  type ReconcileResult,
} from '../../src/core/keyspace/groups/kafka/consumer-messages.ts'
import type { Outcome, Rejected } from '../../src/core/keyspace/groups/kafka/messages.ts'
import type { Client } from './client.ts'
import { GroupCommands } from './kafka-commands.ts'
import type { SimCluster } from './sim-cluster.ts'

const stream = 1
const partitionCount = 6
const stepsMax = 8
const sessionsMs = [1_500, 9_000] as const
const rebalanceMs = 4_000
const sentMax = 6
/** Timestamps may be half a second ahead of the median clock. */
const stampSlackMs = 700
/** The abandoned members of a run must be gone by then. */
const settleMsMax = 60_000

/** One process of a client. */
interface Member {
  readonly id: string
  readonly instance: string | null
  readonly sessionMs: number
  readonly assignor: 'range' | null
  epoch: number
  assigned: readonly number[]
  /** The partitions that it reads, with the epoch in which it received each. */
  readonly owned: Map<number, { readonly since: number }>
  /** The start of its last acknowledged heartbeat, or NaN if it may be removed for a revocation. */
  beatMs: number
  /** Sends one of its recent requests again. */
  readonly sent: ((client: Client) => Promise<unknown>)[]
}

export class KafkaConsumers {
  private readonly cluster: SimCluster
  private readonly isTimely: boolean
  private readonly violated: (text: string) => void
  private readonly commands: GroupCommands
  private readonly members = new Map<Client, Member>()
  /** The latest owner whose commit was accepted, by partition. */
  private readonly committers = new Map<number, { readonly id: string; readonly since: number }>()
  private serial = 0
  private isFinished = false

  constructor(cluster: SimCluster, isTimely: boolean, violated: (text: string) => void) {
    this.cluster = cluster
    this.isTimely = isTimely
    this.violated = text => violated(`Kafka consumers: ${text}`)
    this.commands = new GroupCommands(cluster, 'consumers', this.violated)
  }

  async act(client: Client): Promise<void> {
    const { random } = client
    for (let steps = 1 + random.below(stepsMax); steps > 0; steps--) {
      const member = this.members.get(client) ?? this.start(client)
      const draw = random.next()
      if (member.epoch === epochs.join || draw < 0.45) await this.heartbeat(client, member)
      else if (draw < 0.6) release(member)
      else if (draw < 0.75) await this.commit(client, member)
      else if (draw < 0.94) await member.sent[random.below(member.sent.length)]?.(client)
      else await this.stop(client, member, draw < 0.985)
    }
  }

  private start(client: Client, isStatic = client.name.charCodeAt(1) % 2 === 0): Member {
    const member = newMember(
      `${client.name}-${++this.serial}`,
      isStatic ? client.name : null,
      sessionsMs[client.random.below(sessionsMs.length)]!,
      client.random.next() < 0.2 ? 'range' : null,
    )
    this.members.set(client, member)
    return member
  }

  private async stop(client: Client, member: Member, leaves: boolean): Promise<void> {
    this.members.delete(client)
    member.owned.clear()
    const epoch = member.instance === null ? epochs.leave : epochs.leaveTemporarily
    if (leaves) await this.commands.write(client, 'RECONCILE', { ...requestOf(member), epoch })
  }

  /** Sends what a node sends for a heartbeat that changes something, or for one that does not. */
  private async heartbeat(client: Client, member: Member): Promise<void> {
    const { commands } = this
    const startedMs = this.cluster.world.nowMs
    const request = requestOf(member)
    let { epoch } = member
    const isListed = epoch === epochs.join || client.random.next() >= 0.2
    if (!isListed) {
      const members = [{ member: member.id, agoMs: 0 }]
      if ((await commands.write(client, 'RENEW', { members })) === undefined) return
    } else {
      const send = (sender: Client) => commands.write<ReconcileResult>(sender, 'RECONCILE', request)
      remember(member, send)
      const result = await send(client)
      if (result?.kind !== 'done') return this.rejected(member, result)
      epoch = result.epoch
    }
    const status = await this.statusOf(client, member, epoch)
    if (status?.kind !== 'member') return this.rejected(member, status)
    const misstep = misstepOf(member, isListed ? request.owned[0]!.partitions : null, status)
    if (misstep !== null) this.violated(misstep)
    member.epoch = status.epoch
    member.assigned = status.assigned![0]?.partitions ?? []
    // A late copy of a request can start a revocation at any time.
    member.beatMs = status.isRevoking ? Number.NaN : startedMs
    const gained = member.assigned.filter(partition => !member.owned.has(partition))
    for (const partition of gained) member.owned.set(partition, { since: status.epoch })
    for (const partition of gained) await this.checkOwners(client, member, partition)
  }

  private statusOf(client: Client, { id, instance }: Member, epoch: number) {
    const request = { member: id, instance, epoch, showsAssignment: true }
    return this.commands.read<MemberStatus | Rejected>(client, 'MEMBER', request)
  }

  /** An epoch that the group has once rejected is never accepted again, so both were members when both read the partition. */
  private async checkOwners(client: Client, member: Member, partition: number): Promise<void> {
    const other = [...this.members.values()].find(each => each !== member && each.owned.has(partition))
    if (other === undefined) return
    const reads = [member, other].map(each => [each, each.epoch] as const)
    for (const [each, epoch] of reads)
      if ((await this.statusOf(client, each, epoch))?.kind !== 'member') return
    this.violated(`partition ${partition} has two owners: ${other.id} and ${member.id}`)
  }

  private rejected(member: Member, result: Rejected | undefined): void {
    if (result === undefined || result.error === 'UNRELEASED_INSTANCE_ID') return
    const silentMs = this.cluster.world.nowMs - member.beatMs
    const timeoutMs = Math.min(member.sessionMs, rebalanceMs)
    if (result.error === 'UNKNOWN_MEMBER_ID' && this.isTimely && silentMs < timeoutMs - stampSlackMs)
      this.violated(`${member.id} is out ${Math.round(silentMs)} ms after a heartbeat, not ${timeoutMs} ms`)
    member.epoch = epochs.join
    member.owned.clear()
    member.beatMs = Number.NaN
  }

  private commit(client: Client, member: Member): Promise<void> {
    const { id, instance, epoch: generation } = member
    const owned = [...member.owned]
    const offsets = owned.map(([partition]) => ({ stream, partition, offset: ++this.serial, metadata: '' }))
    const send = async (sender: Client) => {
      const before = new Map(this.committers)
      const request = { member: id, instance, generation, offsets }
      const result = await this.commands.write<Outcome>(sender, 'COMMIT', request)
      if (result?.kind === 'rejected' && result.error === 'UNKNOWN_MEMBER_ID' && owned.length > 0)
        this.cluster.coverage.see('kafkaZombieFenced')
      for (const [partition, { since }] of result?.kind === 'done' ? owned : []) {
        const last = before.get(partition) ?? { id, since }
        if (last.id !== id && last.since > since)
          this.violated(`${id} has committed partition ${partition} after its next owner, ${last.id}`)
        if (last.id !== id) this.cluster.coverage.see('kafkaPartitionMoved')
        if (since >= (this.committers.get(partition)?.since ?? 0))
          this.committers.set(partition, { id, since })
      }
    }
    remember(member, send)
    return send(client)
  }

  async finish(client: Client): Promise<void> {
    if (this.serial === 0 || this.isFinished || !this.isTimely) return
    this.isFinished = true
    const { world } = this.cluster
    const member = this.start(client, false)
    for (const untilMs = world.nowMs + settleMsMax; member.assigned.length < partitionCount; ) {
      // A shard at its session limit accepts no new session.
      if (/^(SESSION_FULL|LEVEL_TOO_LOW)/.test(client.lastFailure)) return
      if (world.nowMs > untilMs) return this.violated(`a new member has only [${member.assigned}] at the end`)
      release(member)
      await this.heartbeat(client, member)
      await new Promise<void>(resolve => world.at(400, resolve))
    }
  }
}

type Run = (command: string, ...args: string[]) => Promise<{ readonly text: string }>

/** A group whose members act in a given order. `missteps` collects what `misstepOf` finds. */
function scripted(run: Run, group: string) {
  const missteps: string[] = []
  const send = async <Result>(name: string, request: object): Promise<Result> =>
    JSON.parse((await run(`GROUP.KAFKA.${name}`, group, JSON.stringify(request))).text)
  const heartbeat = async (member: Member) => {
    const { id, instance } = member
    const { epoch } = await send<{ epoch: number }>('RECONCILE', requestOf(member))
    const status = await send<MemberStatus>('MEMBER', { member: id, instance, epoch, showsAssignment: true })
    const misstep = misstepOf(member, [...member.owned.keys()], status)
    if (misstep !== null) missteps.push(misstep)
    member.epoch = status.epoch
    member.assigned = status.assigned![0]?.partitions ?? []
    for (const partition of member.assigned) member.owned.set(partition, { since: status.epoch })
  }
  return { send, heartbeat, missteps }
}

/** The range of a member shifts, and shifts again while it is slow to release. Returns what went wrong, or null. */
export async function shiftRanges(run: Run): Promise<string | null> {
  const { send, heartbeat, missteps } = scripted(run, 'shifting')
  const [a, b, c, d] = [...'abcd'].map(id => newMember(id, null, sessionsMs[1], 'range'))
  const settle = async (...members: Member[]) => {
    for (let round = 0; round < 5; round++)
      for (const member of members) {
        release(member)
        await heartbeat(member)
      }
  }
  await settle(a!, b!, c!)
  await send('RECONCILE', { ...requestOf(a!), epoch: epochs.leave })
  for (const member of [b!, b!, d!, b!, b!]) await heartbeat(member)
  await settle(b!, c!, d!)
  const shares = [b!, c!, d!].map(({ assigned }) => assigned.join('')).join()
  return missteps[0] ?? (shares === '01,23,45' ? null : `the members end with the partitions ${shares}`)
}

/**
 * A heartbeat and a commit from a member's first epoch arrive while it is losing partitions, and after it has lost them. Random
 * members rarely keep a request for that long. Returns what went wrong, or null.
 */
export async function delayRequests(run: Run): Promise<string | null> {
  const { send, heartbeat } = scripted(run, 'late')
  const first = newMember('first', null, sessionsMs[1], null)
  const second = newMember('second', null, sessionsMs[1], null)
  await heartbeat(first)
  const oldHeartbeat = { ...requestOf(first), owned: [] }
  const offsets = first.assigned.map(partition => ({ stream, partition, offset: 1, metadata: '' }))
  const oldCommit = { member: first.id, instance: null, generation: first.epoch, offsets }
  await heartbeat(second)
  await heartbeat(first)
  await send('RECONCILE', oldHeartbeat)
  await heartbeat(second)
  if (second.assigned.length > 0) return `the partitions [${second.assigned}] have two owners`
  release(first)
  await heartbeat(first)
  await heartbeat(second)
  if (second.assigned.length === 0) return 'the released partitions did not move'
  const { kind } = await send<Outcome>('COMMIT', oldCommit)
  return kind === 'rejected' ? null : 'a former owner has committed a partition'
}

/**
 * Kafka's coordinator knows three states of a member: stable, with unrevoked partitions, and waiting for unreleased ones. Clients rely on
 * the steps between them. `listed` is what the heartbeat has reported, if anything. Returns the rule that the response breaks, or null.
 */
function misstepOf(member: Member, listed: readonly number[] | null, status: MemberStatus): string | null {
  const { id, epoch, assigned: before, owned } = member
  if (epoch === epochs.join) return status.isRevoking ? `${id} must revoke partitions as it joins` : null
  const after = status.assigned![0]?.partitions ?? []
  const gains = after.some(partition => !before.includes(partition))
  const loses = before.some(partition => !after.includes(partition))
  const unrevoked = [...owned.keys()].filter(partition => !before.includes(partition))
  const step = `${id} went from [${before}] in epoch ${epoch} to [${after}] in epoch ${status.epoch}`
  if (status.epoch < epoch) return `${step}: the epoch has fallen`
  if (status.epoch === epoch && (gains || loses)) return `${step}: one epoch has two assignments`
  if (gains && loses) return `${step}: a grant came with a revocation`
  if (loses && !status.isRevoking) return `${step}: the group does not wait for the confirmation`
  // The late copy of a join returns all partitions to the member.
  const keepsUnrevoked = unrevoked.some(partition => !after.includes(partition))
  if (keepsUnrevoked && (gains || loses)) return `${step}: it had not yet released [${unrevoked}]`
  if (keepsUnrevoked && !status.isRevoking) return `${step}: [${unrevoked}] were released without it`
  const hasConfirmed = listed?.every(partition => before.includes(partition)) === true
  return hasConfirmed && !loses && status.isRevoking ? `${step}: its confirmation was ignored` : null
}

function newMember(
  id: string,
  instance: string | null,
  sessionMs: number,
  assignor: Member['assignor'],
): Member {
  const epoch = epochs.join
  return {
    id,
    instance,
    sessionMs,
    assignor,
    epoch,
    assigned: [],
    owned: new Map(),
    beatMs: Number.NaN,
    sent: [],
  }
}

function release({ owned, assigned }: Member): void {
  for (const partition of owned.keys()) if (!assigned.includes(partition)) owned.delete(partition)
}

function remember({ sent }: Member, send: Member['sent'][number]): void {
  if (sent.push(send) > sentMax) sent.shift()
}

function requestOf({ id, instance, epoch, owned, sessionMs, assignor }: Member) {
  const settings = {
    clientId: id,
    host: '',
    rack: null,
    user: null,
    sessionMs,
    rebalanceMs,
    topics: ['t'],
    pattern: '',
    assignor,
  }
  const subscription = { settings, reads: [{ stream, partitions: partitionCount }], replaced: [] }
  return {
    member: id,
    instance,
    epoch,
    subscription: epoch === epochs.join ? subscription : null,
    owned: [{ stream, partitions: [...owned.keys()] }],
    allowed: [],
  }
}
