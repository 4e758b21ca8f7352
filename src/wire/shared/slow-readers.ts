/**
 * Closes the connections that take nothing, for every protocol and for other nodes. It runs only while the node is short of memory
 * for replies (node/routing/reply-budget.ts), so a client that pauses and harms no other stays connected.
 *
 * A connection is *behind* if it has unsent responses, and its socket or its flow control accepts no more. It makes progress if it
 * takes output, or if it sends input, as a blocking client does until the end of its pipeline.
 */
import type { Socket } from 'node:net'
import { sendQueueOf } from '../../base/system/send-queue.ts'
import { type Readers, replyLimits } from '../../cluster/node/routing/reply-budget.ts'

/** Less traffic, such as that of keep-alive pings, is no progress. */
const progressBytesMin = 1024

/** The output of a protocol that has its own flow control. */
export interface FlowControl {
  /** Whether a stream has output for which the client has granted no window. */
  readonly isHoldingOutput: boolean
  /** The bytes that were held back and then sent. */
  readonly resumedBytes: number
}

/** What is reviewed of a connection (connections.ts). */
interface Reader {
  readonly socket: Socket
  /** Has the TCP socket, also under TLS. */
  readonly accepted: { readonly socket: Socket }
  readonly unsentBytes: number
  readonly flowControl: FlowControl | null
}

/** The counters of a connection at its last review. */
interface Progress {
  readonly socketBytes: number
  readonly resumedBytes: number
  /** For how long it has made no progress, and its traffic in that time. */
  readonly stalledMs: number
  readonly movedBytes: number
}

export class SlowReaders<Connection extends Reader> implements Readers {
  private readonly connections: () => Iterable<Connection>
  private readonly stalledMsMax: number
  private readonly close: (connection: Connection, reason: string) => void
  private behind = new WeakMap<Connection, Progress>()

  constructor(
    connections: () => Iterable<Connection>,
    stalledMsMax: number,
    close: (connection: Connection, reason: string) => void,
  ) {
    this.connections = connections
    this.stalledMsMax = stalledMsMax
    this.close = close
  }

  /** For how long the connection had made no progress at the last review. */
  stalledMsOf(connection: Connection): number {
    return this.behind.get(connection)?.stalledMs ?? 0
  }

  /** Time counts in reviews, so a pause of this node does not count against its clients. */
  review(elapsedMs: number): number {
    const behind = new WeakMap<Connection, Progress>()
    let bytes = 0
    for (const connection of this.connections()) {
      const { unsentBytes, socket, flowControl } = connection
      if (unsentBytes < replyLimits.largeBytes) continue
      if (socket.writableLength === 0 && flowControl?.isHoldingOutput !== true) continue
      bytes += unsentBytes
      const progress = progressOf(connection, this.behind.get(connection), elapsedMs)
      behind.set(connection, progress)
      if (progress.stalledMs >= this.stalledMsMax)
        this.close(
          connection,
          `it has read no response for ${this.stalledMsMax} ms while the node was short of memory for replies`,
        )
    }
    this.behind = behind
    return bytes
  }
}

function progressOf(connection: Reader, before: Progress | undefined, elapsedMs: number): Progress {
  const { socket, accepted, flowControl } = connection
  const { takenBytes, queuedBytes } = sendQueueOf(accepted.socket)
  const socketBytes = takenBytes + socket.bytesRead
  const resumedBytes = flowControl?.resumedBytes ?? 0
  const afresh = { socketBytes, resumedBytes, stalledMs: 0, movedBytes: 0 }
  if (before === undefined) return afresh
  // If only flow control holds the output back, the traffic of the other streams says nothing about it.
  const isSocketBehind = socket.writableLength > 0 || queuedBytes >= progressBytesMin
  const movedBytes =
    before.movedBytes +
    (isSocketBehind ? socketBytes - before.socketBytes : resumedBytes - before.resumedBytes)
  if (movedBytes >= progressBytesMin) return afresh
  return { socketBytes, resumedBytes, stalledMs: before.stalledMs + elapsedMs, movedBytes }
}
