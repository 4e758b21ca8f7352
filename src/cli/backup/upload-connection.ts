import { Metadata, type ServiceError } from '@grpc/grpc-js'
import { type Attempt, brokenOff, statusFailure } from '../../client/core/failure.ts'
import type { Security } from '../../client/core/tls.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { deferred } from '../../lib/deferred.ts'
import { dial } from '../../net/dial.ts'
import { statusDetailsKey } from '../../net/grpc/error-info.ts'
import { writeParts } from '../../net/grpc/frame.ts'
import { ClientConnection } from '../../net/http2/client-connection.ts'
import { errorCodes } from '../../net/http2/frame.ts'
import { requestBlock, statusIn } from '../../net/http2/grpc-call.ts'
import { type HeaderList, headerOf } from '../../net/http2/hpack.ts'

/** Responses are empty. */
const receiveWindowBytes = 64 * 1024

/**
 * A connection for unary calls with large requests and empty responses. It sends a request without copying it; the copies of
 * grpc-js, and collecting them, would cost more than the rest of an upload.
 */
export class UploadConnection {
  isClosed = false
  private readonly address: string
  private readonly security: Security
  private readonly connection = deferred<ClientConnection | null>()
  private readonly abortDial: () => void

  constructor(address: string, security: Security) {
    this.address = address
    this.security = security
    this.abortDial = dial(address, security.credentials, (_, socket) => {
      const options = { receiveWindowBytes, onSettings: () => {}, onClosed: () => this.close() }
      if (socket === null) this.close()
      else this.connection.resolve(new ClientConnection(socket, options))
    })
  }

  /** `parts` make up the request. A timeout closes the connection. */
  async call(path: string, parts: readonly Bytes[], timeoutMs: number): Promise<Attempt<null>> {
    const { address } = this
    const { credentials, authorization } = this.security
    const timer = setTimeout(() => this.close(), timeoutMs)
    const result = deferred<Attempt<null>>()
    const broke = () => result.resolve({ ok: false, failure: brokenOff(address, 'the connection broke') })
    const more = authorization === null ? [] : ['authorization', authorization]
    const stream = (await this.connection.promise)?.request(
      requestBlock(path, address, credentials._isSecure(), more),
      {
        headers: list => {
          const status = statusIn(list)
          if (status?.name === 'OK') result.resolve({ ok: true, response: null })
          else if (status !== null)
            result.resolve({ ok: false, failure: statusFailure(errorOf(list, status.text), address) })
        },
        data: () => {},
        complete: broke,
        closed: broke,
      },
    )
    if (stream == null) broke()
    else {
      writeParts(stream, parts)
      stream.finish(null)
    }
    return await result.promise.finally(() => clearTimeout(timer))
  }

  close(): void {
    this.isClosed = true
    this.abortDial()
    this.connection.resolve(null)
    void this.connection.promise.then(connection => connection?.destroy(errorCodes.none))
  }
}

function errorOf(list: HeaderList, details: string): ServiceError {
  const metadata = new Metadata()
  const rich = headerOf(list, statusDetailsKey)
  if (rich !== undefined) metadata.set(statusDetailsKey, Buffer.from(rich, 'base64'))
  return Object.assign(new Error(details), { code: Number(headerOf(list, 'grpc-status')), details, metadata })
}
