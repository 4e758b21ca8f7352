export const grpcLimits = {
  /** The size of a request. It exceeds the largest value (8 MiB) to leave space for batches. */
  requestBytesMax: 16 * 1024 * 1024,
  /** The size of any message. It also covers frames between nodes, in which one entry can be as large as a request. */
  messageBytesMax: 20 * 1024 * 1024,
  /**
   * Concurrent calls on one connection. Clients queue further calls. The limit rises with the number of long-lived calls, in steps of
   * `concurrentStreamsStep`.
   */
  concurrentStreamsMax: 1000,
  concurrentStreamsStep: 500,
  /** Requests per connection that are still running although their calls were canceled or timed out. */
  lingeringMax: 10_000,
  /**
   * The flow-control window of a connection and of each call. With the HTTP/2 default of 64 KiB, a pipelining producer
   * stalls at every fourth batch of 100 records.
   */
  receiveWindowBytes: 512 * 1024,
  /**
   * Requests in flight on one streaming call. Beyond this or `windowBytesMax`, reading pauses until responses are sent.
   */
  windowRequestsMax: 256,
  windowBytesMax: 8 * 1024 * 1024,
  /** How often the health status is refreshed for watchers. */
  healthRefreshMs: 500,
} as const
