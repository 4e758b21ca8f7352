import type { Duplex } from 'node:stream'

const noBytes = Buffer.alloc(0)

/**
 * Writes to a socket, and returns true if the operating system has taken the bytes at once, as it usually does. Otherwise
 * `onTaken` runs later. A write with a callback would cost a further tick each time.
 */
export function writeAtOnce(socket: Duplex, bytes: Buffer, onTaken: (error?: Error | null) => void): boolean {
  // TLS never completes a write at once.
  if ('encrypted' in socket || socket.writableLength > 0) {
    socket.write(bytes, onTaken)
    return false
  }
  socket.write(bytes)
  if (socket.writableLength === 0 && socket.writable) return true
  // Writes complete in order, so an empty one reports the end of the one before it.
  socket.write(noBytes, onTaken)
  return false
}
