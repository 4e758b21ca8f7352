/**
 * What all partitions of a stream hold, for many callers that ask about one each: `describe` answers for the whole stream,
 * so callers share one call as long as it has not been sent. One that is under way already is too old: what a caller has
 * seen happen since may not be in it.
 */
import { type StreamPartition, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import type { Nodes } from '../core/connection.ts'

export class StreamRanges {
  private readonly nodes: Nodes
  private readonly stream: string
  /** Settles with the call that is under way; never rejects. */
  private last: Promise<unknown> = Promise.resolve()
  /** Begins when that one has ended. */
  private next: Promise<readonly StreamPartition[]> | null = null

  constructor(nodes: Nodes, stream: string) {
    this.nodes = nodes
    this.stream = stream
  }

  /** Of all partitions, as they are later than now. */
  all(): Promise<readonly StreamPartition[]> {
    if (this.next !== null) return this.next
    const next = this.last.then(() => {
      this.next = null
      return this.describe()
    })
    this.last = next.catch(() => {})
    this.next = next
    return next
  }

  private async describe(): Promise<readonly StreamPartition[]> {
    const request = { name: this.stream }
    return (await this.nodes.ask('read', StreamsClient, streams => streams.describe, request)).partitions
  }
}
