import { Metadata, type ServiceError } from '@grpc/grpc-js'
import { clusterHeader } from '../../../base/api/cluster-header.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import { dial } from '../../../base/net/dial.ts'
import { BulkReader } from '../../../base/net/grpc/bulk-reader.ts'
import { statusDetailsKey } from '../../../base/net/grpc/error-info.ts'
import { writeParts } from '../../../base/net/grpc/frame.ts'
import { ClientConnection } from '../../../base/net/http2/client-connection.ts'
import { errorCodes } from '../../../base/net/http2/frame.ts'
import { requestBlock, statusIn } from '../../../base/net/http2/grpc-call.ts'
import { type HeaderList, headerOf } from '../../../base/net/http2/hpack.ts'
import { type Attempt, brokenOff, statusFailure } from '../../../client/core/failure.ts'
import type { Nodes } from '../core/connection.ts'

/** Holds the chunks of all shards that a backup reads at a time. */
const receiveWindowBytes = 8 * 1024 * 1024
const responseBytesMax = 4 * 1024 * 1024

type Caller = Pick<Nodes, 'security' | 'identity'>

/** One connection to each node that is called. */
export class BulkConnections {
  private readonly caller: Caller
  private readonly connections = new Map<string, BulkConnection>()

  constructor(caller: Caller) {
    this.caller = caller
  }

  /** Replaces a connection that has failed. */
  to(address: string): BulkConnection {
    if (this.connections.get(address)?.isClosed !== false)
      this.connections.set(address, new BulkConnection(address, this.caller))
    return this.connections.get(address)!
  }

  close(): void {
    for (const connection of this.connections.values()) connection.close()
  }
}

/**
 * A connection for unary calls with large messages. It sends a request without copying it, and returns a response in one
 * disposable buffer (lib/disposable.ts). The copies of grpc-js, and collecting them, would cost more than the rest of a transfer.
 */
class BulkConnection {
  isClosed = false
  private readonly address: string
  private readonly caller: Caller
  private readonly connection = deferred<ClientConnection | null>()
  private readonly abortDial: () => void

  constructor(address: string, caller: Caller) {
    this.address = address
    this.caller = caller
    this.abortDial = dial(address, caller.security.credentials, (_, socket) => {
      const options = {
        receiveWindowBytes,
        isInputTransient: true,
        onSettings: () => {},
        onClosed: () => this.close(),
      }
      if (socket === null) this.close()
      else this.connection.resolve(new ClientConnection(socket, options))
    })
  }

  /** `parts` make up the request. A timeout closes the connection. */
  async call(path: string, parts: readonly Bytes[], timeoutMs: number): Promise<Attempt<Buffer>> {
    const { address } = this
    const { credentials, authorization } = this.caller.security
    const clusterId = this.caller.identity.id
    const timer = setTimeout(() => this.close(), timeoutMs)
    const result = deferred<Attempt<Buffer>>()
    const reader = new BulkReader(responseBytesMax, () => new RangeError())
    const broke = () => result.resolve({ ok: false, failure: brokenOff(address, 'the connection broke') })
    const more = authorization === null ? [] : ['authorization', authorization]
    if (clusterId !== null) more.push(clusterHeader, clusterId)
    const stream = (await this.connection.promise)?.request(
      requestBlock(path, address, credentials._isSecure(), more),
      {
        headers: list => {
          const status = statusIn(list)
          if (status?.name === 'OK') result.resolve(responseIn(reader, address))
          else if (status !== null)
            result.resolve({ ok: false, failure: statusFailure(errorOf(list, status.text), address) })
        },
        data: bytes => reader.push(bytes),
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

function responseIn(reader: BulkReader, address: string): Attempt<Buffer> {
  try {
    const response = reader.next()
    if (response !== null) return { ok: true, response }
  } catch {
    // It is compressed or too large.
  }
  return { ok: false, failure: brokenOff(address, 'the response is missing or unreadable') }
}

function errorOf(list: HeaderList, details: string): ServiceError {
  const metadata = new Metadata()
  const rich = headerOf(list, statusDetailsKey)
  if (rich !== undefined) metadata.set(statusDetailsKey, Buffer.from(rich, 'base64'))
  return Object.assign(new Error(details), { code: Number(headerOf(list, 'grpc-status')), details, metadata })
}
