/** The memory of one response, from its first part until the pipeline has its bytes. */
import type { Clock } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import { budgetLimits } from '../shared/request-budget.ts'
import { memoryLineLimits, Reservation } from './memory-lines.ts'

/** Unwinds a handler whose response does not fit now. */
class NoMemory extends Error {
  readonly bytes: number

  constructor(bytes: number) {
    super('the response does not fit')
    this.bytes = bytes
  }
}

export class ResponseMemory {
  private readonly connection: Pick<Connection, 'startCall'>
  private readonly clock: Clock
  private reservation: Reservation | null = null
  private records: CallMemory | null = null
  private recordBytes = 0

  constructor(connection: Pick<Connection, 'startCall'>, clock: Clock) {
    this.connection = connection
    this.clock = clock
  }

  /**
   * Called as soon as a handler knows that its response has at least this size. If that does not fit, it throws, which drops what the
   * handler has read, and `build` calls the handler again later. So its API must be `isWide`, and must not catch the error.
   */
  expect(bytes: number): void {
    if (bytes <= memoryLineLimits.smallBytesMax) return
    this.reservation ??= new Reservation(this.clock, 'responses')
    if (!this.reservation.tryRaise(bytes)) throw new NoMemory(bytes)
  }

  /** Counts the records that a fetch has read so far. The budget of reads has admitted them, but counts them only during the read. */
  hold(bytes: number): void {
    if (bytes <= Math.max(this.recordBytes, budgetLimits.smallBytes)) return
    this.records ??= this.connection.startCall()
    this.records.add(bytes - this.recordBytes)
    this.recordBytes = bytes
  }

  /** Calls `handle` until its response fits. Returns null if the connection has closed meanwhile. */
  async build<Response>(
    handle: () => Response | Promise<Response>,
    closedSignal: AbortSignal,
  ): Promise<Response | null> {
    for (let bytes = 0; ; ) {
      try {
        return await handle()
      } catch (error) {
        if (!(error instanceof NoMemory)) throw error
        // Doubling limits the repetitions of a response that turns out larger each time.
        bytes = Math.max(error.bytes, 2 * bytes)
      }
      await this.reservation!.renew(bytes)
      await turnBudgetOf(this.clock).pause('a large Kafka response')
      if (closedSignal.aborted) return null
    }
  }

  release(): void {
    this.reservation?.release()
    this.records?.close()
  }
}
