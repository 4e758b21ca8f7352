/**
 * Sends transactions to one node on StreamAtomic calls that stay open, which costs a third of a unary call each. A
 * transaction may wait for a lock, so each stream carries one at a time and none waits behind another.
 */
import { CommandClient } from '../../base/api/command-service.ts'
import type { AtomicRequest, AtomicResponse } from '../../base/gen/clusterpb/cluster.ts'
import { CommandStream } from './command-stream.ts'
import { type Attempt, brokenOff, type Failure, inBandFailure } from './failure.ts'
import type { NodeConnection } from './node-connection.ts'

/** Further transactions are unary calls. */
const streamsMax = 64

type AtomicStream = CommandStream<AtomicRequest, AtomicResponse>

/** An error in one operation fails all of them. */
export function failureIn({ responses }: AtomicResponse): Failure | null {
  const failed = responses.find(({ error, code }) => error !== '' || code !== '')
  return failed === undefined ? null : inBandFailure(failed)
}

export class AtomicStreams {
  private readonly address: string
  private readonly all = new Set<AtomicStream>()
  private idle: AtomicStream[] = []

  constructor(address: string) {
    this.address = address
  }

  /** Resolves with null if nothing was sent. The caller then makes a unary one. */
  send(
    connection: NodeConnection,
    request: AtomicRequest,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<Attempt<AtomicResponse> | null> {
    const stream = this.idle.pop() ?? this.open(connection)
    if (stream === null) return Promise.resolve(null)
    return new Promise(resolve => {
      const end = (attempt: Attempt<AtomicResponse> | null) => {
        clearTimeout(timer)
        signal.removeEventListener('abort', onAbort)
        resolve(attempt)
      }
      const abandon = (reason: string) => {
        end({ ok: false, failure: brokenOff(this.address, reason) })
        stream.close()
      }
      const onAbort = () => abandon('it was aborted')
      const timer = setTimeout(abandon, timeoutMs, 'no response in time')
      signal.addEventListener('abort', onAbort)
      stream.send({ ...request, timeoutMs: request.timeoutMs ?? Math.ceil(timeoutMs) }, attempt => {
        if (!stream.isRetired) this.idle.push(stream)
        end(attempt)
      })
    })
  }

  /** Stops using the streams, for example because their connection is abandoned. Pending calls may still finish. */
  retire(): void {
    for (const stream of this.all) stream.retire()
  }

  close(): void {
    for (const stream of this.all) stream.close()
  }

  private open(connection: NodeConnection): AtomicStream | null {
    if (this.all.size >= streamsMax) return null
    const stream: AtomicStream = new CommandStream(
      connection.stub(CommandClient).streamAtomic(),
      this.address,
      failureIn,
      () => {
        this.idle = this.idle.filter(each => each !== stream)
      },
    )
    connection.started()
    this.all.add(stream)
    stream.onGone = () => {
      connection.ended()
      this.all.delete(stream)
    }
    return stream
  }
}
