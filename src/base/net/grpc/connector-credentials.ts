/** Credentials that add behavior to the connects of others. They are the only place where grpc-js reveals its sockets. */
import { ChannelCredentials, type experimental } from '@grpc/grpc-js'

export type Connect = experimental.SecureConnector['connect']

export abstract class ConnectorCredentials extends ChannelCredentials {
  private readonly credentials: ChannelCredentials

  constructor(credentials: ChannelCredentials) {
    super()
    this.credentials = credentials
  }

  /** `destroyed` aborts when grpc-js no longer needs the address. */
  protected abstract wrap(connect: Connect, destroyed: AbortSignal): Connect

  // grpc-js dictates these method names.

  override _isSecure(): boolean {
    return this.credentials._isSecure()
  }

  override _equals(other: ChannelCredentials): boolean {
    return other === this
  }

  override _createSecureConnector(
    ...args: Parameters<ChannelCredentials['_createSecureConnector']>
  ): experimental.SecureConnector {
    const connector = this.credentials._createSecureConnector(...args)
    const destroyed = new AbortController()
    return {
      connect: this.wrap(socket => connector.connect(socket), destroyed.signal),
      waitForReady: () => connector.waitForReady(),
      getCallCredentials: () => connector.getCallCredentials(),
      destroy: () => {
        destroyed.abort()
        connector.destroy()
      },
    }
  }
}
