/** Lets ioredis fail over between servers, as it does behind a load balancer or with Sentinel. */
import { connect, type Socket } from 'node:net'
import { AbstractConnector } from 'ioredis'

const disconnectMsMax = 2_000
const reconnectMs = 100

/** Returns ioredis options that call `portOf` for each connection attempt. The server is on 127.0.0.1. */
export function failoverOptions(portOf: () => number) {
  class Connector extends AbstractConnector {
    constructor() {
      super(disconnectMsMax)
    }

    async connect(): Promise<Socket> {
      const socket = connect(portOf(), '127.0.0.1')
      this.stream = socket
      return socket
    }
  }
  return { Connector, retryStrategy: () => reconnectMs, maxRetriesPerRequest: null }
}

export const portOfAddress = (address: string): number => Number(address.split(':')[1])
