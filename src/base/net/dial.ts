/**
 * Opens a socket for HTTP/2 the way gRPC does, but without a gRPC channel: TCP, then TLS with the current certificates
 * if the credentials require it.
 */
import { connect, type Socket } from 'node:net'
import type { ChannelCredentials } from '@grpc/grpc-js'
import { splitAddress } from './address.ts'
import { lookupNode } from './names.ts'

/**
 * Calls `done` once, with a socket or an error (ECONNREFUSED means that no process is listening). Returns a function
 * that aborts the dial, in which case `done` is not called.
 */
export function dial(
  address: string,
  credentials: ChannelCredentials,
  done: (error: NodeJS.ErrnoException | null, socket: Socket | null) => void,
): () => void {
  const socket = connect({ ...splitAddress(address), autoSelectFamily: true, lookup: lookupNode })
  let isOver = false
  const fail = (error: NodeJS.ErrnoException) => {
    if (isOver) return
    isOver = true
    socket.destroy()
    done(error, null)
  }
  // This listener is never removed: without one, a later error would crash the process.
  socket.on('error', fail)
  socket.once('connect', () => {
    socket.setNoDelay()
    const connector = credentials._createSecureConnector({ scheme: 'dns', path: address }, {})
    connector.connect(socket).then(
      secured => {
        if (isOver) return
        isOver = true
        done(null, secured.socket)
      },
      (error: unknown) => fail(error instanceof Error ? error : new Error(String(error))),
    )
  })
  return () => {
    isOver = true
    socket.destroy()
  }
}
