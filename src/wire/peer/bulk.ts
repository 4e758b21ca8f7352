/**
 * Fetches snapshot chunks from one peer, over a dedicated StreamCommand call on a dedicated connection. Responses
 * arrive in request order, so a queue of pending requests is the only state. An error or timeout on the stream fails
 * all pending requests; their callers retry and resume where they stopped.
 *
 * The stream leaves no garbage: it frees each response at once, and its chunks are disposable too (lib/disposable.ts).
 */

import type { Socket } from 'node:net'
import type { ChannelCredentials } from '@grpc/grpc-js'
import { crc32 } from '@node-rs/crc32'
import { isErrorCode, RemoteError, RoundhouseError } from '../../base/errors.ts'
import { CommandRequest, CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { type Deferred, deferred } from '../../base/lib/deferred.ts'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import { dial } from '../../base/net/dial.ts'
import { BulkReader } from '../../base/net/grpc/bulk-reader.ts'
import { writeMessage } from '../../base/net/grpc/frame.ts'
import { decodeMessage, encodeMessage } from '../../base/net/grpc/proto-io.ts'
import { ClientConnection } from '../../base/net/http2/client-connection.ts'
import { errorCodes } from '../../base/net/http2/frame.ts'
import { requestBlock, statusIn } from '../../base/net/http2/grpc-call.ts'
import { headerOf } from '../../base/net/http2/hpack.ts'
import type { Stream } from '../../base/net/http2/stream.ts'
import type { Transfer } from '../../cluster/node/ports.ts'
import { peerHeader } from '../auth/peer-proof.ts'
import { type Addressee, addresseeHeader, reachedHeader } from './addressee.ts'
import { writeTransfer } from './call-codec.ts'
import { channelOptions } from './channel.ts'

const path = '/clusterpb.ClusterNode/StreamCommand'
/** Allows 400 MB/s at a round-trip time of 20 ms. */
const receiveWindowBytes = 8 * 1024 * 1024

export interface BulkStreamOptions {
  readonly address: string
  /** Absent if it is not known which member has the address. */
  readonly addressee?: Addressee | undefined
  readonly credentials: ChannelCredentials
  readonly proof: string | null
  readonly clock: Clock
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
  private readonly abortDial: () => void
  private connection: ClientConnection | null = null
  private stream: Stream | null = null
  private readonly waiting: Waiting[] = []
  private readonly reader = new BulkReader(channelOptions['grpc.max_receive_message_length'], () =>
    broken(this.options.address, 'a response is compressed or too large'),
  )
  private isOver = false
  private requestedAtMs = 0

  constructor(options: BulkStreamOptions) {
    this.options = options
    this.abortDial = dial(options.address, options.credentials, (error, socket) =>
      socket === null ? this.close(error!.message) : this.connected(socket),
    )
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
    this.finish(new RoundhouseError('UNREACHABLE', { address: this.options.address, why }))
  }

  private connected(socket: Socket): void {
    const { address, addressee, credentials, proof } = this.options
    this.connection = new ClientConnection(socket, {
      receiveWindowBytes,
      isInputTransient: true,
      onSettings: () => {},
      onClosed: reason => this.close(reason ?? 'the connection broke'),
    })
    const more = proof === null ? [] : [peerHeader, proof]
    if (addressee !== undefined) more.push(addresseeHeader, addressee.header)
    this.stream = this.connection.request(requestBlock(path, address, credentials._isSecure(), more), {
      headers: list => {
        const status = statusIn(list)
        const reached = headerOf(list, reachedHeader)
        if (reached !== undefined) addressee?.onWrongNode(reached)
        if (status !== null) this.close(status.text || 'the peer ended the stream')
      },
      data: bytes => this.received(bytes),
      complete: () => this.close('the peer ended the stream'),
      closed: () => this.close('the peer ended the stream'),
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
    if (this.isOver) return
    this.isOver = true
    this.connection?.destroy(errorCodes.none)
    this.abortDial()
    for (const { chunk, cancelTimeout } of this.waiting.splice(0)) {
      cancelTimeout()
      chunk.reject(error)
    }
    this.options.onEnd()
  }
}

/** Returns a copy of the verified chunk in a response from `address`. Throws CORRUPT, or the error that the response reports. */
export function chunkIn(bytes: Buffer, { part, position, length }: Transfer, address: string): Bytes {
  const { error, code, response, id } = decode(bytes, address)
  if (error !== '') {
    if (isErrorCode(code)) throw new RemoteError(code, error)
    throw new RoundhouseError('OUTCOME_UNKNOWN', { why: `${address}: ${error}` })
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
