import { type Deferred, deferred } from '../../../base/lib/deferred.ts'

/** The position of messages among the calls of their client. Its owner must leave it. */
export type PublishPosition = Pick<PublishTicket, 'previous' | 'leave'>

/**
 * The position of a call that publishes messages. It is reached when the client's earlier calls have settled in all shards, and
 * its earlier messages have been passed on. Only later tickets of this kind wait for it.
 */
export class PublishTicket {
  /** The unsettled calls since the previous ticket, plus one until that ticket has been reached and left. */
  private awaited = 0
  private reached: Deferred<void> | null = null
  private next: PublishTicket | null = null
  private hasLeft = false

  /** The promise to await before publishing, or null if the ticket is reached. */
  get previous(): Promise<void> | null {
    if (this.awaited === 0) return null
    this.reached ??= deferred<void>()
    return this.reached.promise
  }

  /** Returns the ticket that waits for the calls from now on. */
  close(): PublishTicket {
    this.next = new PublishTicket()
    this.next.addAwaited()
    return this.next
  }

  addAwaited(): void {
    this.awaited++
  }

  removeAwaited(): void {
    let ticket: PublishTicket | null = this
    while (ticket !== null && --ticket.awaited === 0) {
      ticket.reached?.resolve()
      ticket = ticket.hasLeft ? ticket.next : null
    }
  }

  /** Further calls have no effect. */
  leave(): void {
    if (this.hasLeft) return
    this.hasLeft = true
    if (this.awaited === 0) this.next!.removeAwaited()
  }
}
