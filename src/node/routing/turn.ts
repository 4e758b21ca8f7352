import { type Deferred, deferred } from '../../lib/deferred.ts'

/**
 * The position of a call that publishes messages. It is reached when the client's earlier calls have settled in all shards, and
 * its earlier messages have been passed on. Only later turns wait for it.
 */
export class Turn {
  /** The unsettled calls since the previous turn, plus one until that turn has been reached and left. */
  private awaited = 0
  private reached: Deferred<void> | null = null
  private next: Turn | null = null
  private hasLeft = false

  /** The promise to await before publishing, or null if the turn is reached. */
  get previous(): Promise<void> | null {
    if (this.awaited === 0) return null
    this.reached ??= deferred<void>()
    return this.reached.promise
  }

  /** Returns the turn that waits for the calls from now on. */
  close(): Turn {
    this.next = new Turn()
    this.next.addAwaited()
    return this.next
  }

  addAwaited(): void {
    this.awaited++
  }

  removeAwaited(): void {
    let turn: Turn | null = this
    while (turn !== null && --turn.awaited === 0) {
      turn.reached?.resolve()
      turn = turn.hasLeft ? turn.next : null
    }
  }

  /** Further calls have no effect. */
  leave(): void {
    if (this.hasLeft) return
    this.hasLeft = true
    if (this.awaited === 0) this.next!.removeAwaited()
  }
}
