/**
 * Writes streaming responses for both HTTP versions. Bytes count toward the connection's memory until they are sent.
 */
import type { CallMemory } from '../shared/connections.ts'
import type { ResponseSink } from './exchange.ts'

/** `send` calls back once the kernel has accepted the bytes, which may never happen. */
export function sinkOf(
  signal: AbortSignal,
  memory: CallMemory,
  send: (bytes: Buffer, onTaken: () => void) => void,
): ResponseSink {
  /** Pending writes, which are resolved if the client disconnects. */
  const untaken = new Set<() => void>()
  signal.addEventListener('abort', () => {
    for (const resolve of untaken) resolve()
  })
  return {
    signal,
    write: text =>
      new Promise<void>(resolve => {
        if (signal.aborted) {
          resolve()
          return
        }
        const bytes = Buffer.from(text)
        memory.add(bytes.length)
        untaken.add(resolve)
        send(bytes, () => {
          memory.add(-bytes.length)
          untaken.delete(resolve)
          resolve()
        })
      }),
  }
}
