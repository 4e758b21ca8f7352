/**
 * Frees the buffers of bulk transfers as soon as they are used. V8 counts a dead buffer as heap growth until it collects it, so
 * a transfer would otherwise cause a full collection every ten megabytes, which costs more than the transfer and delays clients.
 *
 * A freed buffer is detached: all its views become empty, so a late reader cannot see other data.
 */
import type { Bytes } from './bytes.ts'

/** Smaller buffers are left to the garbage collector. */
const disposableBytesMin = 16 * 1024

const marked = new WeakSet<ArrayBufferLike>()
let closedPort: InstanceType<typeof MessageChannel>['port1'] | null = null

/** Allows the last user of `bytes` to `dispose` of them. Does nothing for a part of a buffer, which may be shared. */
export function disposable<T extends Bytes>(bytes: T): T {
  if (bytes.length >= disposableBytesMin && bytes.length === bytes.buffer.byteLength) marked.add(bytes.buffer)
  return bytes
}

export function isDisposable(bytes: Bytes): boolean {
  return bytes.length >= disposableBytesMin && marked.has(bytes.buffer)
}

/** Frees the buffer of `bytes` if it is disposable. The operating system must not be reading or writing it. */
export function dispose(bytes: Bytes): void {
  if (bytes.length < disposableBytesMin || !marked.delete(bytes.buffer)) return
  if (closedPort === null) {
    closedPort = new MessageChannel().port1
    closedPort.close()
  }
  // A closed port detaches what it is given and drops the message. Node.js 20 has no `ArrayBuffer.prototype.transfer`.
  closedPort.postMessage(null, [bytes.buffer as ArrayBuffer])
}
