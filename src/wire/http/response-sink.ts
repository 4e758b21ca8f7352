/**
 * Writes streaming responses for both HTTP versions. Bytes count toward the connection's memory until they are sent.
 */
import type { CallMemory } from '../shared/connections.ts'
import { sharedBytesMin } from '../shared/shared-messages.ts'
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
  const write = (bytes: Buffer) =>
    new Promise<void>(resolve => {
      if (signal.aborted) {
        resolve()
        return
      }
      memory.add(bytes.length)
      untaken.add(resolve)
      send(bytes, () => {
        memory.add(-bytes.length)
        untaken.delete(resolve)
        resolve()
      })
    })
  const writeShared = async (message: Buffer) => {
    let rest = message
    memory.holdShared(message)
    for (; rest.length > sharedBytesMin && !memory.mayCopyShared; rest = rest.subarray(sharedBytesMin))
      await write(rest.subarray(0, sharedBytesMin))
    memory.releaseShared(message)
    await write(rest)
  }
  return { signal, write: data => (typeof data === 'string' ? write(Buffer.from(data)) : writeShared(data)) }
}
