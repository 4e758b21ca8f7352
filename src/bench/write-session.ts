/** Writes of one slot carry it: they go one after another, so all below a sequence is acknowledged. */
import { sessionId } from '../api/sessions.ts'

export class WriteSession {
  private readonly id = sessionId(Date.now())
  private sequence = 0n

  stamp(request: { session: Buffer; sequence: bigint; ackedBelow: bigint }): void {
    this.sequence += 1n
    request.session = this.id
    request.sequence = this.sequence
    request.ackedBelow = this.sequence
  }

  /** null: the plan has none. */
  static forSlots(hasSessions: boolean, slots: number): readonly WriteSession[] | null {
    return hasSessions ? Array.from({ length: slots }, () => new WriteSession()) : null
  }
}
