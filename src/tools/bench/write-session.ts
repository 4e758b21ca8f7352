/** The session of one slot. A slot's writes are sequential, so each write acknowledges all earlier sequence numbers. */
import { sessionId } from '../../base/api/sessions.ts'

export class WriteSession {
  private readonly id = sessionId(Date.now())
  private sequence = 0n

  stamp(request: { session: Buffer; sequence: bigint; ackedBelow: bigint }): void {
    this.sequence += 1n
    request.session = this.id
    request.sequence = this.sequence
    request.ackedBelow = this.sequence
  }

  /** Returns null if the plan does not use sessions. */
  static forSlots(hasSessions: boolean, slots: number): readonly WriteSession[] | null {
    return hasSessions ? Array.from({ length: slots }, () => new WriteSession()) : null
  }
}
