/** Which other nodes accept this node's credentials, as their responses to its heartbeats show. */
import { type Clock, sleep } from '../../base/lib/clock.ts'

/** `unknown`: the node did not respond, for a reason other than credentials. */
export type Verdict = 'accepted' | 'rejected' | 'unknown'

/** A node that has just started waits this long for its first responses before it reports on them. */
const firstResponseMsMax = 2_000

export class Admission {
  private readonly clock: Clock
  private readonly verdicts = new Map<string, Verdict>()

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Returns whether the verdict has changed. */
  note(address: string, verdict: Verdict): boolean {
    const before = this.verdicts.get(address)
    this.verdicts.set(address, verdict)
    return before !== verdict
  }

  /** Whether more of these peers reject this node than accept it. */
  async isLockedOut(addresses: readonly string[]): Promise<boolean> {
    const count = (verdict: Verdict | undefined) =>
      addresses.filter(address => this.verdicts.get(address) === verdict).length
    const endMs = this.clock.now() + firstResponseMsMax
    while (count(undefined) > 0 && count('accepted') === 0 && this.clock.now() < endMs)
      await sleep(this.clock, 10)
    return count('rejected') > count('accepted')
  }
}
