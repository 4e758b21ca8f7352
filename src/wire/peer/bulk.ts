/**
 * Fetches snapshot chunks from one peer, over a dedicated StreamCommand call on a dedicated connection. Responses
 * arrive in request order, so a queue of pending requests is the only state. An error or timeout on the stream fails
 * all pending requests; their callers retry and resume where they stopped.
 *
 * The stream leaves no garbage: it frees each response at once, and its chunks are disposable too (lib/disposable.ts).
 */

import { crc32 } from '@node-rs/crc32'
import { isErrorCode, outcomeUnknown, RemoteError, RoundhouseError } from '../../base/errors.ts'
import { CommandRequest, CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { type Deferred, deferred } from '../../base/lib/deferred.ts'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import { BulkReader } from '../../base/net/grpc/bulk-reader.ts'
import { writeMessage } from '../../base/net/grpc/frame.ts'
import { decodeMessage, encodeMessage } from '../../base/net/grpc/proto-io.ts'
import type { Stream } from '../../base/net/http2/stream.ts'
import type { Transfer } from '../../cluster/node/ports.ts'
import { encodedBytesMax } from '../../core/commands/machine/call-codec.ts'
import { writeTransfer } from './call-codec.ts'
import { type CallHeaders, type Destination, PeerConnection } from './connection.ts'

const path = '/clusterpb.ClusterNode/StreamCommand'
/** Allows 400 MB/s at a round-trip time of 20 ms. */
const receiveWindowBytes = 8 * 1024 * 1024

export interface BulkStreamOptions extends Destination, CallHeaders {
  /** Called once, when the stream can deliver no more chunks. */
  readonly onEnd: () => void
}

interface Waiting {
  readonly transfer: Transfer
  readonly chunk: Deferred<Bytes>
  readonly cancelTimeout: () => void
}

export class BulkStream {
  private readonly options: BulkStreamOptions
  private readonly connection: PeerConnection
  private stream: Stream | null = null
  private readonly waiting: Waiting[] = []
  private readonly reader = new BulkReader(encodedBytesMax, () =>
    broken(this.options.address, 'a response is compressed or too large'),
  )
  private requestedAtMs = 0

  constructor(options: BulkStreamOptions) {
    this.options = options
    this.connection = new PeerConnection(options, {
      receiveWindowBytes,
      isInputTransient: true,
      onConnected: () => this.connected(),
      onClosed: reason => {
        this.finish(this.connection.unreachable(reason))
        options.onEnd()
      },
    })
  }

  /** Time since the last request, or 0 while a request is pending. */
  get idleMs(): number {
    return this.waiting.length > 0 ? 0 : this.options.clock.now() - this.requestedAtMs
  }

  /** Must not be called after `onEnd`. */
  fetch(transfer: Transfer, timeoutMs: number): Promise<Bytes> {
    const { clock, address } = this.options
    this.requestedAtMs = clock.now()
    const chunk = deferred<Bytes>()
    const cancelTimeout = clock.after(timeoutMs, () => {
      const what = `${transfer.snapshot}/${transfer.part} at ${transfer.position} from ${address}`
      this.finish(new RoundhouseError('DEADLINE', { afterMs: timeoutMs, what }))
    })
    this.waiting.push({ transfer, chunk, cancelTimeout })
    this.send(transfer)
    return chunk.promise
  }

  close(why = 'the stream was closed'): void {
    this.connection.close(why)
  }

  private connected(): void {
    this.stream = this.connection.open(path, this.options, {
      onData: bytes => this.received(bytes),
      onEnd: reason => this.close(reason),
    })
    for (const { transfer } of this.waiting) this.send(transfer)
  }

  private send(transfer: Transfer): void {
    if (this.stream !== null)
      writeMessage(this.stream, encodeMessage(CommandRequest, writeTransfer(transfer)))
  }

  private received(bytes: Buffer): void {
    try {
      this.reader.push(bytes)
      for (let response = this.reader.next(); response !== null; response = this.reader.next()) {
        this.settle(response)
        dispose(response)
      }
    } catch (error) {
      this.finish(error as Error)
    }
  }

  private settle(response: Buffer): void {
    const { address } = this.options
    const next = this.waiting.shift()
    if (next === undefined) throw broken(address, 'unsolicited response')
    next.cancelTimeout()
    try {
      next.chunk.resolve(disposable(chunkIn(response, next.transfer, address)))
    } catch (error) {
      next.chunk.reject(error as Error)
    }
  }

  private finish(error: Error): void {
    for (const { chunk, cancelTimeout } of this.waiting.splice(0)) {
      cancelTimeout()
      chunk.reject(error)
    }
    this.close()
  }
}

/** Returns a copy of the verified chunk in a response from `address`. Throws CORRUPT, or the error that the response reports. */
export function chunkIn(bytes: Buffer, { part, position, length }: Transfer, address: string): Bytes {
  const { error, code, response, id } = decode(bytes, address)
  if (error !== '') {
    if (isErrorCode(code)) throw new RemoteError(code, error)
    throw outcomeUnknown(`${address}: ${error}`)
  }
  if (response?.$case !== 'value') throw broken(address, 'the response has no chunk')
  const chunk = response.value
  const corrupt = (what: string) =>
    new RoundhouseError('CORRUPT', { where: `${part} at ${position} from ${address}`, what })
  if (chunk.length > length) throw corrupt(`received ${chunk.length} bytes but requested ${length}`)
  if (BigInt(crc32(chunk)) !== id) throw corrupt('checksum mismatch')
  return chunk
}

function decode(bytes: Buffer, address: string): CommandResponse {
  try {
    return decodeMessage(CommandResponse, bytes)
  } catch {
    throw broken(address, 'the response is not a valid clusterpb.CommandResponse')
  }
}

function broken(address: string, what: string): RoundhouseError {
  return new RoundhouseError('CORRUPT', { where: `the stream from ${address}`, what })
}
