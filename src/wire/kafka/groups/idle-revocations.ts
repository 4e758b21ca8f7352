/**
 * Recognizes a revocation of partitions that their member never took. A client reports its partitions only when they change, so it
 * would never confirm such a revocation, and the partitions would have no reader until the member was removed.
 *
 * Kafka releases them in the heartbeat whose list lacks them. That heartbeat may be a late copy, so here they are released by the
 * next one on the same connection, which proves that the member has received the revocation and still has nothing to report.
 */
import type { StreamPartitions } from '../../../core/keyspace/groups/kafka/consumer-messages.ts'

const rememberedMembersMax = 100

/** The state of one connection. */
export class IdleRevocations {
  /** By group and member, the epoch whose revocation leaves the member nothing to do. */
  private readonly epochs = new Map<string, number>()

  /** Called with a response that has a revocation. Returns true if it assigns everything that the request has listed. */
  note(member: string, epoch: number, owned: StreamPartitions, assigned: StreamPartitions): boolean {
    const kept = new Map(assigned.map(({ stream, partitions }) => [stream, new Set(partitions)]))
    const isIdle = owned.every(({ stream, partitions }) =>
      partitions.every(each => kept.get(stream)?.has(each)),
    )
    if (isIdle) this.epochs.set(member, epoch)
    if (this.epochs.size > rememberedMembersMax) this.epochs.delete(this.epochs.keys().next().value!)
    return isIdle
  }

  /** Called with every heartbeat. Returns true if it confirms the revocation even without a list. */
  take(member: string, epoch: number): boolean {
    const isIdle = this.epochs.get(member) === epoch
    this.epochs.delete(member)
    return isIdle
  }
}
