import { notReady } from '../../../base/errors.ts'
import { type Deferred, deferred } from '../../../base/lib/deferred.ts'
import { type PublishPosition, PublishTicket } from './publish-ticket.ts'

/** The weight of the latest reply in `readBytes`. */
const latestWeight = 1 / 8

/** The tickets of a call that may use any shard. There can be thousands of shards, so it has one only where a call has followed it. */
type Reservation = Map<number, Ticket>

/**
 * Gives the calls of one client stream their positions on each shard. Calls on different shards run concurrently.
 *
 * A call starts once its predecessors on the shard have settled, and takes the calls that wait behind it along in its bundle
 * (bundle.ts). Two kinds of calls need not wait at all:
 * - Plain writes to a locally led shard. The replica's queue and the Raft log preserve their order. If one
 *   must be sent again, those behind it are withdrawn, as in a bundle.
 * - Consecutive reads of one replica, because this stream changes nothing between them. The replica
 *   usually serves them in order. A read that has overtaken another is repeated (ordered-reads.ts).
 *
 * No call overtakes one that is being retried.
 */
export class CallOrder {
  /** The moving average of the replies to reads that have had to wait. */
  readBytes = 0
  /** The size of the latest reply to a write that has had to wait and returns data. */
  returnedBytes = 0
  /** The calls that wait for memory for their replies. */
  reserving = 0
  /** The number of positions that messages have taken. */
  messages = 0
  private readonly queues = new QueueTable()
  private nextPublish = new PublishTicket()
  private reservation: Reservation | null = null

  noteReadBytes(bytes: number): void {
    this.readBytes += (bytes - this.readBytes) * latestWeight
  }

  writesInFlight(shard: number): number {
    return this.queues.get(shard)?.others ?? 0
  }

  /** The caller must leave the ticket. */
  enterPublish(): PublishTicket {
    this.messages++
    return this.followAll()
  }

  /** Like `enterPublish`, for a call that also needs a shard. */
  followAll(): PublishTicket {
    const publishing = this.nextPublish
    this.nextPublish = publishing.close()
    return publishing
  }

  /**
   * Holds up the later calls in every shard, until `leaveAll`. The caller must first wait for a PublishTicket that it has
   * just taken. It then follows all earlier reservations, so a call needs to wait only for the latest one.
   */
  enterAll(): Reservation {
    this.reservation = new Map()
    return this.reservation
  }

  leaveAll(reservation: Reservation): void {
    if (this.reservation === reservation) this.reservation = null
    for (const ticket of reservation.values()) ticket.leave()
  }

  /** `term` is the leader's term for a write to a locally led shard, and null for any other call. */
  enter(shard: number, term: number | null, isRead = false, isAtFollower = false): Ticket {
    const { reservation } = this
    if (reservation !== null && !reservation.has(shard))
      reservation.set(shard, this.append(shard, null, false, false))
    return this.append(shard, term, isRead, isAtFollower)
  }

  private append(shard: number, term: number | null, isRead: boolean, isAtFollower: boolean): Ticket {
    let queue = this.queues.get(shard)
    if (queue === null) {
      queue = {
        shard,
        table: this.queues,
        sibling: null,
        term,
        isAtFollower,
        last: null,
        blocking: 0,
        others: 0,
        lastOther: null,
        revision: 0,
        unversioned: 0,
        retries: 0,
      }
      this.queues.add(queue)
    }
    // A proposal from an earlier term may still be lost, and its retry would then land after this write.
    const isBlocking = term === null || term !== queue.term || queue.blocking > 0
    queue.term = term
    const isSameReplica = isAtFollower === queue.isAtFollower
    queue.isAtFollower = isAtFollower
    // A read that changes the replica waits like a write. After a write, it waits anyway.
    const isAfterWrite = queue.others > 0 && queue.lastOther === queue.last
    return new Ticket(queue, isBlocking, isRead && (isSameReplica || isAfterWrite), this.nextPublish)
  }
}

type Publisher = { enterPublish(): PublishPosition }

/** Calls `publish`, which must pass its messages on before it returns, when the client's earlier calls have settled. */
export async function publishInOrder<Result>(
  call: { readonly order?: Publisher | undefined; readonly signal?: AbortSignal | undefined },
  publish: () => Promise<Result>,
): Promise<Result> {
  const publishing = call.order?.enterPublish()
  try {
    if (publishing?.previous != null) {
      await publishing.previous
      // The earlier writes of a caller that has gone may have been dropped. HTTP creates its signal on first use, which is costly.
      if (call.signal?.aborted === true) throw notReady('the caller has gone')
    }
    // The ticket is left here, before the subscribers are counted.
    return publish()
  } finally {
    publishing?.leave()
  }
}

/** Holds the position that the first attempt of a call takes, for its further attempts. Its owner leaves it. */
export class KeptTicket {
  ticket: Ticket | null = null

  leave(): void {
    this.ticket?.leave()
    this.ticket = null
  }
}

/** The queue of calls on one shard, starting at the oldest unsettled one. */
interface ShardQueue {
  readonly shard: number
  readonly table: QueueTable
  /** The next queue in the same bucket of the table. */
  sibling: ShardQueue | null
  /** The term of the last call. */
  term: number | null
  /** Whether the last call was a read at the local follower. */
  isAtFollower: boolean
  last: Ticket | null
  /** In-flight calls that no write may overtake. */
  blocking: number
  /** In-flight calls that no read may overtake: all non-reads. A read waits for `lastOther` and its predecessors. */
  others: number
  lastOther: Ticket | null
  /** The highest revision of the shard that a settled read has seen. */
  revision: number
  /** The number of settled reads that have seen an unknown revision. */
  unversioned: number
  retries: number
}

const bucketCount = 64

/** The queues by shard. Most calls add one and remove it again, for which a Map would reallocate its table each time. */
class QueueTable {
  private readonly buckets = new Array<ShardQueue | null>(bucketCount).fill(null)

  get(shard: number): ShardQueue | null {
    let queue = this.buckets[shard % bucketCount] ?? null
    while (queue !== null && queue.shard !== shard) queue = queue.sibling
    return queue
  }

  add(queue: ShardQueue): void {
    const bucket = queue.shard % bucketCount
    queue.sibling = this.buckets[bucket] ?? null
    this.buckets[bucket] = queue
  }

  remove(queue: ShardQueue): void {
    const bucket = queue.shard % bucketCount
    let before = this.buckets[bucket] ?? null
    if (before === queue) this.buckets[bucket] = queue.sibling
    while (before !== null && before.sibling !== queue) before = before.sibling
    if (before !== null) before.sibling = queue.sibling
  }
}

/** A call's position in its queue. Promises are allocated only for calls that have to wait. */
export class Ticket {
  /** The promise to await before starting, or null if the call may start now. */
  readonly previous: Promise<void> | null
  next: Ticket | null = null
  /** The LocatedCall while it waits for `previous` or for a retry. An earlier call may add it to its bundle (bundle.ts). */
  waiting: object | null = null
  private readonly queue: ShardQueue
  private readonly publishing: PublishTicket
  /** Null once all predecessors have settled. */
  private before: Ticket | null
  private isBlocking: boolean
  private isOther = false
  private hasLeft = false
  private passed: Deferred<void> | null = null
  /** Whether the latest attempt cannot have overtaken a predecessor. */
  private hasStartedInOrder = false
  /** `queue.unversioned` when the latest attempt started. */
  private unversioned = 0
  /** Set while a read has a result and waits for its predecessors. */
  private held: Deferred<void> | null = null
  private isRepeated = false

  constructor(queue: ShardQueue, isBlocking: boolean, isRead: boolean, publishing: PublishTicket) {
    this.queue = queue
    this.publishing = publishing
    publishing.addAwaited()
    this.isBlocking = isBlocking
    this.before = queue.last
    if (this.before !== null) this.before.next = this
    queue.last = this
    if (isBlocking) queue.blocking++
    const awaited = !isRead ? this.before : queue.others > 0 ? queue.lastOther : null
    this.previous = isBlocking && awaited !== null ? awaited.whenPassed() : null
    if (!isRead) this.stopReads()
    this.startAttempt()
  }

  /** Whether the call has had to wait before its first attempt, or waits now. */
  get hasWaited(): boolean {
    return this.previous !== null || this.waiting !== null
  }

  /** Whether all predecessors have settled. */
  get isFirst(): boolean {
    return this.before === null
  }

  startAttempt(isInBundle = false): void {
    this.hasStartedInOrder = isInBundle || this.isFirst
    this.unversioned = this.queue.unversioned
  }

  /** Whether a read that saw this revision is known to follow all its predecessors. Null is an unknown revision. */
  isInOrder(revision: number | null): boolean {
    if (this.hasStartedInOrder) return true
    if (this.before !== null || revision === null) return false
    return revision >= this.queue.revision && this.unversioned === this.queue.unversioned
  }

  /** Records the revision of a read whose result is returned. */
  noteRead(revision: number | null): void {
    if (revision === null) this.queue.unversioned++
    else if (revision > this.queue.revision) this.queue.revision = revision
  }

  /** Resolves when all predecessors have settled, or when one of them is repeated. Null if they have settled. */
  hold(): Promise<void> | null {
    if (this.before === null) return null
    this.held = deferred<void>()
    return this.held.promise
  }

  /**
   * Prepares to repeat a read. The held reads behind it are repeated with it, because one round trip each would be slow.
   * That happens once per read, and new reads wait meanwhile, so that the queue returns to order.
   */
  repeat(): void {
    this.isRepeated = true
    if (!this.isOther) this.stopReads()
    if (this.before !== null) return
    for (let ticket = this.next; ticket !== null && !ticket.isRepeated; ticket = ticket.next)
      ticket.held?.resolve()
  }

  /**
   * Returns `Write.isWithdrawn` for a write that starts before its predecessors have settled. A leader can reject one of them and
   * stay in office, while this write still waits there for a lock, for its rows or for space in the log.
   */
  withdrawal(): () => boolean {
    const { queue } = this
    const { retries } = queue
    return () => queue.retries !== retries
  }

  /** Prepares a retry, which must wait for all predecessors and may no longer be overtaken. */
  retry(): Promise<void> | null {
    this.queue.retries++
    if (!this.isBlocking) this.queue.blocking++
    this.isBlocking = true
    if (!this.isOther) this.stopReads()
    return this.before?.whenPassed() ?? null
  }

  /** Marks the call as settled. */
  leave(): void {
    this.hasLeft = true
    this.publishing.removeAwaited()
    if (this.isBlocking) this.queue.blocking--
    if (this.isOther) this.queue.others--
    if (this.before !== null) return
    let ticket: Ticket | null = this
    while (ticket?.hasLeft) {
      const next: Ticket | null = ticket.next
      ticket.passed?.resolve()
      ticket.before = ticket.next = null
      ticket = next
    }
    if (ticket === null) this.queue.table.remove(this.queue)
    else {
      ticket.before = null
      ticket.held?.resolve()
    }
  }

  private stopReads(): void {
    this.isOther = true
    this.queue.others++
    this.queue.lastOther = this.queue.last
  }

  /** Resolves when this call and all its predecessors have settled. */
  private whenPassed(): Promise<void> {
    this.passed ??= deferred<void>()
    return this.passed.promise
  }
}
