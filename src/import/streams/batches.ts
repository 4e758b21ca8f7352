/**
 * Batches the messages of a streaming call: each batch holds everything that arrived while the consumer processed the
 * previous one. Once `bytesMax` bytes are buffered, the call is paused, and HTTP/2 flow control slows the sender.
 */
import type { ClientReadableStream } from '@grpc/grpc-js'

/** Yields every message received before the call ended, then throws the call's error, if any. */
export async function* batchesOf<Message>(
  call: ClientReadableStream<Message>,
  bytesOf: (message: Message) => number,
  bytesMax: number,
): AsyncGenerator<readonly Message[]> {
  let waiting: Message[] = []
  let bytes = 0
  let isOver = false
  let failure = null as Error | null
  let wake = () => {}
  call.on('data', (message: Message) => {
    waiting.push(message)
    bytes += bytesOf(message)
    if (bytes >= bytesMax) call.pause()
    wake()
  })
  call.on('error', error => {
    failure = error
    wake()
  })
  call.on('end', () => {
    isOver = true
    wake()
  })
  for (;;) {
    const some = waiting
    waiting = []
    bytes = 0
    if (some.length > 0) {
      call.resume()
      yield some
    } else if (failure !== null) throw failure
    else if (isOver) return
    else
      await new Promise<void>(resolve => {
        wake = resolve
      })
  }
}
