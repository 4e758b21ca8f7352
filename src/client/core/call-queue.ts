/**
 * A queue holds calls that must be applied in the order they were made: the writes to one shard, and the reads after
 * them. Normally they are all in flight together, because a node preserves the order of a stream. When one needs a
 * retry, the queue waits until all others have returned and then sends only the oldest. Once a leader has responded to
 * it, the rest are sent together again.
 *
 * oldest → [ in flight | in flight | waiting | waiting ]
 *
 * The calls in flight share one stream and form a chain (`CommandRequest.chain`), so the node starts none behind one that it rejects.
 */
export class CallQueue<Member extends { isWaiting: boolean }> {
  readonly shard: number
  /** The stream of the calls in flight. */
  stream: object | null = null
  /** In the order of the calls. */
  private readonly members = new Set<Member>()
  private inFlight = 0
  private waiting = 0
  private isCareful = false

  constructor(shard: number) {
    this.shard = shard
  }

  get size(): number {
    return this.members.size
  }

  /** Whether the call that is being sent follows others that are in flight. */
  get isPipelining(): boolean {
    return this.inFlight > 1
  }

  isDetour(stream: object | null): boolean {
    return this.inFlight > 0 && (stream === null || stream !== this.stream)
  }

  add(member: Member): void {
    this.members.add(member)
  }

  /** Removes the call from the queue in any state. */
  remove(member: Member, wasAttempting: boolean): void {
    if (wasAttempting) this.inFlight--
    this.wake(member)
    this.members.delete(member)
  }

  /**
   * Returns false if the call has to wait. `isAlone` means that its route does not preserve order, so no call may
   * follow it.
   */
  mayGo(member: Member, isAlone: boolean): boolean {
    if (isAlone) this.isCareful = true
    const [oldest] = this.members
    if (this.isCareful && (this.inFlight > 0 || member !== oldest)) {
      if (!member.isWaiting) this.waiting++
      member.isWaiting = true
      return false
    }
    this.wake(member)
    this.inFlight++
    return true
  }

  /** The call failed and will be retried. It waits, and so do all the others. */
  requeue(member: Member): void {
    this.inFlight--
    this.isCareful = true
    if (!member.isWaiting) this.waiting++
    member.isWaiting = true
  }

  /** A leader has responded to the call that was sent alone, so calls may be sent together again. */
  trust(): void {
    if (this.inFlight <= 1) this.isCareful = false
  }

  /** Returns the waiting calls that may be sent now. */
  next(): readonly Member[] {
    if (this.waiting === 0) return []
    if (!this.isCareful) return [...this.members].filter(member => member.isWaiting)
    const [oldest] = this.members
    return this.inFlight === 0 && oldest !== undefined ? [oldest] : []
  }

  private wake(member: Member): void {
    if (member.isWaiting) this.waiting--
    member.isWaiting = false
  }
}
