/**
 * How far the other end of a TCP connection has received its output. Node.js reports only what the operating system has accepted.
 * Linux buffers megabytes and accepts more once a third of them has left, so a slow reader would seem to take nothing for minutes.
 */
import type { Socket } from 'node:net'
import { libc } from './libc.ts'

export interface SendQueue {
  /** The bytes that have left since the connection was opened. */
  readonly takenBytes: number
  /** The bytes that the operating system has accepted and that have not left. */
  readonly queuedBytes: number
}

/** SIOCOUTQ: the bytes that the other end has not acknowledged. */
const outputQueue = 0x5411

/** The part of a socket's handle that Node.js itself uses to tell whether a write makes progress. */
interface Handle {
  readonly fd: number
  readonly bytesWritten: number
  readonly writeQueueSize: number
}

/** `socket` is the TCP socket, also under TLS. Outside Linux, what the operating system has accepted counts as taken. */
export function sendQueueOf(socket: Socket): SendQueue {
  const handle = (socket as { readonly _handle?: Handle | null })._handle
  if (handle == null) return { takenBytes: 0, queuedBytes: 0 }
  const result = new Int32Array(1)
  const queuedBytes = libc()?.ioctl(handle.fd, outputQueue, result) === 0 ? result[0]! : 0
  return { takenBytes: handle.bytesWritten - handle.writeQueueSize - queuedBytes, queuedBytes }
}
