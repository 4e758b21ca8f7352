/** How answers without an end are written, by either version: counted for the connection until the client has taken them. */
import type { CallMemory } from '../shared/connections.ts'
import type { Outlet } from './exchange.ts'

/** `send` tells when the system has the bytes, or never. */
export function outletOf(
  signal: AbortSignal,
  memory: CallMemory,
  send: (bytes: Buffer, onTaken: () => void) => void,
): Outlet {
  /** Writes that nobody needs to wait for once the client is gone. */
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
