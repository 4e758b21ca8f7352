/**
 * A minimal client that makes unary gRPC calls with pre-encoded messages over one connection to one node. Both sides of a
 * comparison use it, so only the servers differ. Calls to a killed node fail immediately and are not retried.
 */
import type { Security } from '../../client/core/tls.ts'
import { NodeConnection } from './node-connection.ts'

export type RawCallback = (failure: string | null, response: Buffer) => void

const nothing = Buffer.alloc(0)

export class RawClient {
  private readonly connection: NodeConnection

  constructor(address: string, security: Security) {
    this.connection = new NodeConnection(address, security)
  }

  send(path: string, message: Uint8Array, respond: RawCallback, msMax?: number): void {
    let response: Buffer = nothing
    const call = this.connection.call(path, {
      message: bytes => {
        response = bytes
      },
      end: failure => {
        clearTimeout(timer)
        respond(failure, failure === null ? response : nothing)
      },
    })
    const late = () => {
      call.cancel()
      respond(`DEADLINE_EXCEEDED: no response within ${msMax} ms`, nothing)
    }
    const timer = msMax === undefined ? undefined : setTimeout(late, msMax)
    call.send(message)
    call.finish()
  }

  /** Rejects with the server's error. */
  call(path: string, message: Uint8Array, msMax: number): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const end: RawCallback = (failure, response) =>
        failure === null ? resolve(response) : reject(new Error(failure))
      this.send(path, message, end, msMax)
    })
  }

  close(): void {
    this.connection.close()
  }
}
