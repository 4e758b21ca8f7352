/**
 * Measures how much of a TCP connection's output the other end has received. Node.js reports only what the operating system has accepted.
 * Linux buffers megabytes, and accepts more only when a third of the buffer has been sent, so a slow reader would seem to read nothing for
 * minutes.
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

const handleOf = (socket: Socket) => (socket as { readonly _handle?: Handle | null })._handle

/** `socket` is the TCP socket, also under TLS. Outside Linux, what the operating system has accepted counts as taken. */
export function sendQueueOf(socket: Socket): SendQueue {
  const handle = handleOf(socket)
  if (handle == null) return { takenBytes: 0, queuedBytes: 0 }
  const result = new Int32Array(1)
  const queuedBytes = libc()?.ioctl(handle.fd, outputQueue, result) === 0 ? result[0]! : 0
  return { takenBytes: handle.bytesWritten - handle.writeQueueSize - queuedBytes, queuedBytes }
}

/** The socket option TCP_INFO, and the offsets of `tcpi_retransmits` and `tcpi_last_ack_recv` in its result. */
const tcpInfo = { level: 6, name: 11, bytes: 60, retransmitsAt: 2, sinceAckMsAt: 56 } as const
const unacknowledgedMsMin = 5_000

/**
 * Whether the other machine seems to be gone: TCP is retransmitting, and has received no acknowledgment for seconds. A machine whose
 * program does not read closes its window instead, and nothing is retransmitted. Outside Linux, this is always false.
 */
export function isUnacknowledged(socket: Socket): boolean {
  const handle = handleOf(socket)
  const { level, name, bytes, retransmitsAt, sinceAckMsAt } = tcpInfo
  const info = new Uint8Array(bytes)
  if (handle == null || libc()?.getsockopt(handle.fd, level, name, info, Uint32Array.of(bytes)) !== 0)
    return false
  return info[retransmitsAt]! > 0 && new Uint32Array(info.buffer, sinceAckMsAt, 1)[0]! >= unacknowledgedMsMin
}
