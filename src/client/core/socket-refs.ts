/**
 * Lets the process exit although a channel has a pending call. grpc-js references a socket for as long as it has any call
 * and has no option against that, so the channel gets credentials that intercept the references of its sockets.
 */
import { Socket } from 'node:net'
import { ChannelCredentials } from '@grpc/grpc-js'

type CreateConnector = ChannelCredentials['_createSecureConnector']

export class SocketRefs extends ChannelCredentials {
  private readonly credentials: ChannelCredentials
  /** The sockets that grpc-js wants to keep the process alive. */
  private readonly referenced = new Set<Socket>()
  private isSuspended = false

  constructor(credentials: ChannelCredentials) {
    super()
    this.credentials = credentials
  }

  /** While the references are suspended, no socket of the channel keeps the process alive. */
  suspend(isSuspended: boolean): void {
    if (isSuspended === this.isSuspended) return
    this.isSuspended = isSuspended
    for (const socket of this.referenced) this.apply(socket)
  }

  override _isSecure(): boolean {
    return this.credentials._isSecure()
  }

  override _equals(other: ChannelCredentials): boolean {
    return other === this
  }

  override _createSecureConnector(...args: Parameters<CreateConnector>): ReturnType<CreateConnector> {
    const connector = this.credentials._createSecureConnector(...args)
    return {
      connect: async socket => {
        const connected = await connector.connect(socket)
        this.intercept(connected.socket)
        return connected
      },
      waitForReady: () => connector.waitForReady(),
      getCallCredentials: () => connector.getCallCredentials(),
      destroy: () => connector.destroy(),
    }
  }

  private intercept(socket: Socket): void {
    socket.ref = () => {
      this.referenced.add(socket)
      return this.apply(socket)
    }
    socket.unref = () => {
      this.referenced.delete(socket)
      return this.apply(socket)
    }
    socket.once('close', () => this.referenced.delete(socket))
  }

  private apply(socket: Socket): Socket {
    const { ref, unref } = Socket.prototype
    return (this.referenced.has(socket) && !this.isSuspended ? ref : unref).call(socket)
  }
}
