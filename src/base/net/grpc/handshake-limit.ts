/**
 * Closes a connection that is accepted but gets no response, as from a proxy without a backend. grpc-js would wait for the
 * handshakes of TLS and HTTP/2 forever, make no other attempt, and keep the socket even after its channel has closed.
 */
import type { Socket } from 'node:net'
import type { ChannelCredentials } from '@grpc/grpc-js'
import { type Connect, ConnectorCredentials } from './connector-credentials.ts'

/** As long as an established connection may take to respond to a keepalive ping. */
const handshakeMsMax = 5_000

export class HandshakeLimit extends ConnectorCredentials {
  private readonly limitMs: number

  constructor(credentials: ChannelCredentials, limitMs: number = handshakeMsMax) {
    super(credentials)
    this.limitMs = limitMs
  }

  protected override wrap(connect: Connect, destroyed: AbortSignal): Connect {
    return async socket => {
      let secured: Socket | null = null
      const stopWatching = () => {
        clearTimeout(timer)
        destroyed.removeEventListener('abort', closeIfSilent)
      }
      const closeIfSilent = () => {
        stopWatching()
        // What has arrived while the process was busy is read first. No call is sent before the server's first frame.
        setImmediate(() => {
          if (secured === null || secured.bytesRead === 0) (secured ?? socket).destroy()
        })
      }
      const timer = setTimeout(closeIfSilent, destroyed.aborted ? 0 : this.limitMs).unref()
      destroyed.addEventListener('abort', closeIfSilent)
      socket.once('close', stopWatching)
      const connected = await connect(socket)
      secured = connected.socket
      return connected
    }
  }
}
