/**
 * Publishes messages at most once. Each channel has one request in flight, which keeps its messages in order and batches those
 * that are published meanwhile. A request is retried only if it certainly did not arrive.
 */
import { PubSubClient } from '../../base/gen/roundhouse/v1/pubsub.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { Aborts } from '../core/aborts.ts'
import { aborted, destroyedError, givenUp } from '../core/call.ts'
import type { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { type Deadline, deliver, unary } from '../core/pending-call.ts'

const name = 'PUBLISH'
const batchMessagesMax = 1_000
/** Only a single message may exceed this. */
const batchBytesMax = 1024 * 1024

const aborts = new Aborts()
const publishers = new WeakMap<Engine, Publisher>()

/** Resolves with the number of subscribers that received the message. Rejects with CallError. */
export function publish(
  engine: Engine,
  channel: Buffer,
  message: Buffer,
  deadline: Deadline,
): Promise<number> {
  const publisher = publishers.get(engine) ?? new Publisher(engine)
  publishers.set(engine, publisher)
  return publisher.publish(channel, message, deadline)
}

interface Queued {
  readonly message: Buffer
  readonly timeoutMs: number
  isSent: boolean
  isSettled: boolean
  onSettled: () => void
  settle(result: number | CallError): void
  /** Called when the client is destroyed. */
  destroy(): void
}

class Publisher {
  private readonly engine: Engine
  /** By channel, one character per byte. A channel has an entry while it has a request in flight. */
  private readonly queues = new Map<string, Fifo<Queued>>()

  constructor(engine: Engine) {
    this.engine = engine
  }

  publish(
    channel: Buffer,
    message: Buffer,
    { timeoutMs, signal, isContinuation }: Deadline,
  ): Promise<number> {
    const { engine } = this
    const bytes = channel.length + message.length
    return new Promise((resolve, reject) => {
      let unlisten = () => {}
      const progress = () =>
        ({
          access: 'write',
          undecided: null,
          isSent: queued.isSent,
          attempts: queued.isSent ? 1 : 0,
        }) as const
      const queued: Queued = {
        message,
        timeoutMs,
        isSent: false,
        isSettled: false,
        onSettled: () => {},
        settle(result) {
          if (queued.isSettled) return
          queued.isSettled = true
          queued.onSettled()
          unlisten()
          engine.leave(queued, bytes)
          if (typeof result === 'number') resolve(result)
          else reject(result)
        },
        destroy: () => queued.settle(destroyedError({ ...progress(), command: name })),
      }
      const rejection = engine.enter(queued, { name, bytes, signal, isContinuation })
      if (rejection !== null) throw rejection
      if (signal !== null)
        unlisten = aborts.listen(signal, () => queued.settle(aborted(name, signal, progress())))
      this.enqueue(channel, queued)
    })
  }

  private enqueue(channel: Buffer, queued: Queued): void {
    const id = channel.toString('latin1')
    const running = this.queues.get(id)
    const queue = running ?? new Fifo<Queued>()
    queue.push(queued)
    if (running !== undefined) return
    this.queues.set(id, queue)
    queueMicrotask(async () => {
      while (queue.length > 0) await this.send(channel, takeBatch(queue))
      this.queues.delete(id)
    })
  }

  private async send(channel: Buffer, batch: readonly Queued[]): Promise<void> {
    if (batch.length === 0) return
    // The request is canceled once no caller waits for it, so that it does not outlive a closed client.
    const abandoned = new AbortController()
    let waiting = batch.length
    for (const queued of batch) {
      queued.isSent = true
      queued.onSettled = () => {
        if (--waiting === 0) abandoned.abort()
      }
    }
    const outcome = await deliver(this.engine, {
      name,
      key: null,
      access: 'write',
      isRepeatable: false,
      deadlineMs: performance.now() + batch[0]!.timeoutMs,
      signal: abandoned.signal,
      send: unary(PubSubClient, each => each.publish, { channel, messages: batch.map(each => each.message) }),
    })
    for (const [i, queued] of batch.entries())
      queued.settle(outcome.ok ? (outcome.response.receivers[i] ?? 0) : givenUp(outcome.tried))
  }
}

/** Takes messages with the same timeout from the front of the queue, and drops those that were aborted. */
function takeBatch(queue: Fifo<Queued>): Queued[] {
  const batch: Queued[] = []
  let bytes = 0
  for (let next = queue.first; next !== undefined && batch.length < batchMessagesMax; next = queue.first) {
    bytes += next.message.length
    if (batch.length > 0 && (bytes > batchBytesMax || next.timeoutMs !== batch[0]!.timeoutMs)) break
    queue.shift()
    if (!next.isSettled) batch.push(next)
  }
  return batch
}
