/**
 * Fetches the offset ranges of a stream's partitions for many callers. `describe` covers the whole stream, so callers
 * share a call that has not been sent yet. A call that is already in flight is too old, because it may miss changes that
 * the caller has seen.
 */
import { type DescribeStreamResponse, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import type { Cluster } from './ports.ts'

export class StreamRanges {
  private readonly cluster: Cluster
  private readonly stream: string
  /** Settles with the call in flight, and never rejects. */
  private last: Promise<unknown> = Promise.resolve()
  /** The next call, which starts when that one has finished. */
  private next: Promise<DescribeStreamResponse> | null = null

  constructor(cluster: Cluster, stream: string) {
    this.cluster = cluster
    this.stream = stream
  }

  /** The stream and the ranges of all its partitions, read after this call was made. */
  all(): Promise<DescribeStreamResponse> {
    if (this.next !== null) return this.next
    const next = this.last.then(() => {
      this.next = null
      return this.cluster.call('read', StreamsClient, streams => streams.describe, { name: this.stream })
    })
    this.last = next.catch(() => {})
    this.next = next
    return next
  }
}
