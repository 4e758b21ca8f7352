/**
 * A consumer's membership in its group: heartbeats, automatic commits, rebalances and the limit on processing.
 *
 * A rebalance takes partitions away only between two deliveries and after a final commit, so no two members process the same
 * record at the same time. The exception is a member that has *lost* its partitions, because it was silent, was removed, or
 * exceeded the limit. The group rejects its commits.
 */
import type { Membership } from '../../base/api/groups/membership.ts'
import { isTransient } from '../../base/errors.ts'
import { rejectionOf } from '../core/call.ts'
import type { CallError } from '../core/call-error.ts'
import { publishRebalance, type RebalanceEvent } from '../core/diagnostics.ts'
import { type ConsumerContext, range, type SeekStep, type Source } from '../streams/source.ts'
import { GroupMember, type GroupOffset, isOut } from './member.ts'
import { recordStarts } from './start.ts'

/** Automatic commits use the same interval. */
export const heartbeatMs = 1_000
/** As Kafka's `max.poll.interval.ms`. */
const processingMsDefault = 300_000

type Share = readonly [source: Source, partitions: readonly number[]]

export class GroupSession {
  readonly member: GroupMember
  /** When the application took control, or null while the loop waits for records. */
  busySinceMs: number | null = null
  /** True while `onRevoke` runs. */
  isRevoking = false
  private readonly context: ConsumerContext
  private readonly sources: readonly Source[]
  private readonly group: string
  private readonly processingMsMax: number
  /** The latest assignment, to be applied between two deliveries. `out`: this member is no longer in the group. */
  private pending: Membership | 'out' | null = null
  /** The partitions that `onAssign` has yet to be called for. */
  private readonly received: Share[] = []
  /** Set from exceeding the limit until the member has joined again. */
  private overdue: CallError | null = null
  private turns: Promise<unknown> = Promise.resolve()
  private commits: Promise<unknown> = Promise.resolve()
  private beating: NodeJS.Timeout | undefined
  private watching: NodeJS.Timeout | undefined
  /** Heartbeats and the limit on processing continue until then, also while a closed consumer finishes its last delivery. */
  private isLeaving = false
  private hasLeft = false

  /** The sources must have been looked up. */
  constructor(context: ConsumerContext, sources: readonly Source[], group: string) {
    const { engine, requested, timeoutMs, signal } = context
    const { assign = 'sticky', processingTimeout = processingMsDefault } = requested
    this.context = context
    this.sources = sources
    this.group = group
    this.processingMsMax = processingTimeout
    this.member = new GroupMember(engine, { group, assign, streams: sources, timeoutMs, signal })
  }

  /** True if `settle` must run before the next delivery. */
  get isUnsettled(): boolean {
    return this.pending !== null || this.received.length > 0
  }

  /** False once the member has lost its partitions, until it has joined again. */
  get isMember(): boolean {
    return this.pending !== 'out'
  }

  async join(): Promise<void> {
    const { member, sources, context } = this
    await Promise.all(sources.map(source => recordStarts(member, source, range(0, source.count))))
    const joined = await member.join()
    if (context.isClosed()) return await member.leave()
    await this.receive(joined)
    // A consumer that is ready but never iterated must not keep its partitions either.
    this.busySinceMs = performance.now()
    this.beatSoon()
    this.watchProcessing()
  }

  /** Reports that a stream has gained partitions. A later heartbeat returns this member's share of them. */
  async extend(source: Source, count: number): Promise<void> {
    await recordStarts(this.member, source, range(0, count))
    await this.member.extend(source.id, count)
  }

  /** Carries out the pending rebalance. After a transient failure it stays pending. */
  async settle(): Promise<void> {
    if (this.pending !== null) await this.inTurn(() => this.adopt())
    for (const [source, partitions] of this.received.splice(0)) {
      if (this.pending === 'out' || this.context.isClosed()) return
      this.busySinceMs = performance.now()
      await this.context.requested.onAssign?.(partitions, source.name)
      this.busySinceMs = null
    }
  }

  /** Whether other live members read all partitions that this one does not. */
  isRestRead(): Promise<boolean> {
    const byId = new Map(this.sources.map(source => [source.id, source]))
    return this.member.isRestRead((id, partition) => byId.get(id)?.cursors.has(partition) === true)
  }

  /** Throws if the member cannot commit. */
  requireMembership(): void {
    if (this.overdue !== null) throw this.overdue
    if (!this.hasLeft) return
    const text = 'the consumer has left its group; commit inside the loop or in onRevoke'
    throw rejectionOf('COMMIT', 'CLOSED', text)
  }

  commit(offsets: readonly GroupOffset[]): Promise<void> {
    return this.afterCommits(() => this.member.commit(offsets))
  }

  /** Moves the cursors. The group's offsets must not stay ahead of them, or another member would skip the records in between. */
  seek(targets: readonly SeekStep[]): Promise<void> {
    return this.afterCommits(async () => {
      this.requireMembership()
      const moves = targets
        .filter(({ source, cursor, offset }) => offset < source.deliveredTo(cursor.partition))
        .map(({ source, cursor: { partition }, offset }) => ({ streamId: source.id, partition, offset }))
      const streams = [...new Set(moves.map(({ streamId }) => streamId))]
      const committed = new Map(
        await Promise.all(streams.map(async id => [id, await this.member.committed(id)] as const)),
      )
      await this.member.move(
        moves
          .filter(
            ({ streamId, partition, offset }) => offset < (committed.get(streamId)!.get(partition) ?? 0),
          )
          .map(move => ({ ...move, limit: 'ANY' })),
      )
      for (const { cursor, offset } of targets) {
        cursor.moveTo(offset)
        if (cursor.committed !== null && cursor.committed > offset) cursor.committed = offset
      }
    })
  }

  /** `mayCommit` is false if it is unknown whether the last records were processed. */
  async leave(mayCommit: boolean): Promise<void> {
    this.isLeaving = true
    clearTimeout(this.beating)
    clearTimeout(this.watching)
    await this.turns
    const { isMember } = this
    const owned = this.shares(() => true)
    // The member leaves even if the callback fails, so that its partitions do not stay blocked.
    if (mayCommit && isMember) await this.inTurn(() => this.revoke(owned))
    this.hasLeft = true
    try {
      if (mayCommit && isMember) await this.autoCommit()
      await this.member.leave()
    } catch (error) {
      if (!isOut(error)) this.context.fail(error)
    }
    if (isMember) this.publish('revoked', owned)
  }

  // --- Heartbeats -------------------------------------------------------------------------------------------------------

  private beatSoon(): void {
    if (this.isLeaving) return
    this.beating = setTimeout(
      () => void this.inTurn(() => this.beat()).then(() => this.beatSoon()),
      heartbeatMs,
    )
  }

  /** Commits, sends a heartbeat and receives the current assignment. */
  private async beat(): Promise<void> {
    const { member, context } = this
    if (this.isLeaving || this.pending === 'out') return
    try {
      await this.autoCommit()
      const response = await member.beat()
      const isChanged = response.generation !== member.generation || this.additions(response).length > 0
      if (response.generation !== 0 && isChanged) this.pending = response
    } catch (error) {
      if (isOut(error)) this.lose()
      // Reading continues during a transient failure. If it lasts too long, the group removes this member.
      else if (!isTransient(error)) throw error
    }
    context.wake()
  }

  /** One timer serves all deliveries: it sleeps until the current one could be overdue. */
  private watchProcessing(): void {
    const { processingMsMax } = this
    if (this.isLeaving || processingMsMax === Number.POSITIVE_INFINITY) return
    const leftMs = () =>
      this.busySinceMs === null || this.pending === 'out'
        ? processingMsMax
        : this.busySinceMs + processingMsMax - performance.now()
    const check = async () => {
      if (leftMs() <= 0 && !this.isLeaving) await this.resign()
    }
    this.watching = setTimeout(
      () => void this.inTurn(check).then(() => this.watchProcessing()),
      Math.max(1, leftMs()),
    )
  }

  /** Hands the partitions to the other members, with the offsets of what was processed before the slow delivery. */
  private async resign(): Promise<void> {
    const text =
      `a record or batch took longer than processingTimeout (${this.processingMsMax} ms), so the consumer has left the ` +
      `group ${this.group}, which delivers it again; process less at a time, or raise the limit`
    this.pending = 'out'
    this.overdue = rejectionOf('CONSUME', 'PROCESSING_TIMEOUT', text)
    if (this.context.requested.onLost === undefined) this.context.fail(this.overdue)
    try {
      await this.autoCommit()
      await this.member.leave()
    } catch (error) {
      // The member sends no more heartbeats, so the group removes it anyway.
      if (!isOut(error) && !isTransient(error)) throw error
    }
    this.lose()
  }

  /** The cursors stay until the delivery in hand has ended, so that a commit of them fails instead of doing nothing. */
  private lose(): void {
    this.pending = 'out'
    const owned = this.shares(() => true)
    this.publish('lost', owned)
    const { requested, fail, wake } = this.context
    // It is not awaited, so that it can close the consumer.
    const notify = async ([source, partitions]: Share) => requested.onLost?.(partitions, source.name)
    for (const share of owned) notify(share).catch(fail)
    wake()
  }

  // --- Rebalances -------------------------------------------------------------------------------------------------------

  private async adopt(): Promise<void> {
    const { pending } = this
    if (pending === null || this.context.isClosed()) return
    try {
      await (pending === 'out' ? this.rejoin() : this.rebalance(pending))
      this.pending = null
    } catch (error) {
      if (isOut(error)) this.lose()
      else if (!isTransient(error)) throw error
    }
  }

  /** The records since the last commit are delivered again. */
  private async rejoin(): Promise<void> {
    this.release(this.shares(() => true))
    this.received.length = 0
    const joined = await this.member.join()
    this.overdue = null
    await this.receive(joined)
  }

  private async rebalance(now: Membership): Promise<void> {
    const going = this.shares((id, partition) => now.assigned.get(id)?.includes(partition) !== true)
    if (going.length > 0) {
      // Both commits precede `accept`: only the old generation may commit the revoked partitions.
      await this.revoke(going)
      await this.autoCommit()
      this.release(going)
      this.publish('revoked', going)
      // The heartbeat hands the revoked partitions to the members that wait for them.
      void this.inTurn(() => this.beat())
    }
    this.member.accept(now)
    await this.receive(now)
  }

  private async receive(membership: Membership): Promise<void> {
    for (const share of this.additions(membership)) {
      const [source, partitions] = share
      // An operator may have deleted offsets since the member recorded the starts.
      await source.open(partitions, await recordStarts(this.member, source, partitions))
      this.received.push(share)
      this.publish('assigned', [share])
    }
  }

  private async revoke(shares: readonly Share[]): Promise<void> {
    this.isRevoking = true
    try {
      for (const [source, partitions] of shares)
        await this.context.requested.onRevoke?.(partitions, source.name)
    } finally {
      this.isRevoking = false
    }
  }

  private release(shares: readonly Share[]): void {
    for (const [source, partitions] of shares) for (const each of partitions) source.release(each)
  }

  /** Selects among the partitions that the member reads. */
  private shares(isSelected: (streamId: number, partition: number) => boolean): Share[] {
    return this.sources
      .map(
        (source): Share => [source, [...source.cursors.keys()].filter(each => isSelected(source.id, each))],
      )
      .filter(([, partitions]) => partitions.length > 0)
  }

  /** The assigned partitions that the member does not read yet. */
  private additions({ assigned }: Membership): Share[] {
    return this.sources
      .map(
        (source): Share => [
          source,
          (assigned.get(source.id) ?? []).filter(each => !source.cursors.has(each)),
        ],
      )
      .filter(([, partitions]) => partitions.length > 0)
  }

  private publish(kind: RebalanceEvent['kind'], shares: readonly Share[]): void {
    const { id: member, generation } = this.member
    for (const [{ name: stream }, partitions] of shares)
      publishRebalance({ kind, group: this.group, member, generation, stream, partitions })
  }

  // --- Order ------------------------------------------------------------------------------------------------------------

  private async autoCommit(): Promise<void> {
    if (this.context.requested.autoCommit === false) return
    await this.afterCommits(async () => {
      // The abort may have cut the last delivery short.
      if (this.context.signal?.aborted === true) return
      const moved = this.sources.flatMap(({ id: streamId, cursors }) =>
        [...cursors.values()]
          .filter(({ processed, committed }) => processed !== null && processed !== committed)
          .map(cursor => ({ cursor, streamId, partition: cursor.partition, offset: cursor.processed! })),
      )
      await this.member.commit(moved)
      for (const { cursor, offset } of moved) cursor.committed = offset
    })
  }

  /** Changes offsets one request at a time, so that an earlier commit cannot undo a seek. */
  private afterCommits(work: () => Promise<void>): Promise<void> {
    const next = this.commits.then(work)
    this.commits = next.catch(() => {})
    return next
  }

  /** Changes the membership one step at a time. A failure ends the loop. */
  private inTurn(work: () => Promise<void>): Promise<void> {
    const next = this.turns.then(work).catch(this.context.fail)
    this.turns = next
    return next
  }
}
