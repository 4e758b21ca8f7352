/**
 * Lets the process exit although a channel has a pending call. grpc-js references a socket for as long as it has any call
 * and has no option against that, so the channel gets credentials that intercept the references of its sockets.
 */
import { Socket } from 'node:net'
import { type Connect, ConnectorCredentials } from '../../base/net/grpc/connector-credentials.ts'

export class SocketRefs extends ConnectorCredentials {
  /** The number of sockets that the channel has connected. */
  connects = 0
  /** The sockets that grpc-js wants to keep the process alive. */
  private readonly referenced = new Set<Socket>()
  private isSuspended = false
  /** Called with each socket that the channel has connected. */
  onConnect: (socket: Socket) => void = () => {}

  /** While the references are suspended, no socket of the channel keeps the process alive. */
  suspend(isSuspended: boolean): void {
    if (isSuspended === this.isSuspended) return
    this.isSuspended = isSuspended
    for (const socket of this.referenced) this.apply(socket)
  }

  protected override wrap(connect: Connect): Connect {
    return async socket => {
      const connected = await connect(socket)
      this.connects++
      this.intercept(connected.socket)
      this.onConnect(connected.socket)
      return connected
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
