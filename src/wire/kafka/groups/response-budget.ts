import { KafkaError } from '../errors.ts'

export const groupResponseLimits = {
  /** The group that reaches this size is the last one that a response describes. */
  bytesMax: 16 * 1024 * 1024,
  /** Counted for each member or offset, besides its text and bytes. */
  itemBytes: 128,
}

/** Limits a response about many groups, each of which can have megabytes. */
export class ResponseBudget {
  private bytes = 0

  /** Throws an error after which clients ask for the group again. */
  check(): void {
    if (this.bytes >= groupResponseLimits.bytesMax)
      throw new KafkaError('COORDINATOR_LOAD_IN_PROGRESS', 'the response is full')
  }

  spend(...parts: readonly ({ readonly length: number } | null | undefined)[]): void {
    this.bytes += groupResponseLimits.itemBytes
    for (const part of parts) this.bytes += part?.length ?? 0
  }
}
