/** A Kafka client that sends exactly the requests that a test gives it. Requests may be pipelined. */

import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { FrameSplitter } from '../../../src/wire/kafka/codec/frames.ts'
import {
  type ApiSchema,
  encodeRequest as encodeWithHeader,
  readResponse,
} from '../../../src/wire/kafka/codec/message.ts'
import { KafkaReader } from '../../../src/wire/kafka/codec/reader.ts'
import type { Decoded, Encodable } from '../../../src/wire/kafka/codec/schema.ts'
import { topicIdsVersion } from '../../../src/wire/kafka/records/partitions.ts'
import { saslAuthenticateSchema, saslHandshakeSchema } from '../../../src/wire/kafka/sasl.ts'

export function framed(bytes: Buffer): Buffer {
  const size = Buffer.alloc(4)
  size.writeInt32BE(bytes.length)
  return Buffer.concat([size, bytes])
}

export function encodeRequest<Schema extends ApiSchema>(
  schema: Schema,
  version: number,
  request: Encodable<Schema['request']>,
  correlationId = 0,
  clientId = 'test',
): Buffer {
  return encodeWithHeader(schema, { version, correlationId, clientId }, request)
}

/** Decodes a frame without its size. */
export function decodeResponse<Schema extends ApiSchema>(
  schema: Schema,
  version: number,
  frame: Buffer,
): Decoded<Schema['response']> {
  const reader = new KafkaReader(frame.subarray(4))
  const response = readResponse(reader, schema, version)
  if (reader.remaining > 0) throw new Error(`${reader.remaining} bytes follow the ${schema.name} response`)
  return response
}

/** The newest version of an API in which a topic has a name. */
export const namedVersionOf = ({ name, versions }: ApiSchema) =>
  name === 'Produce' || name === 'Fetch' ? topicIdsVersion - 1 : versions[1]

export class RawKafkaClient {
  readonly socket: Socket
  readonly closed: Promise<void>
  clientId = 'test'
  private readonly waiting: { resolve(frame: Buffer): void; reject(error: Error): void }[] = []
  private correlationId = 0

  /** `address` is `host:port`. */
  static async connect(address: string): Promise<RawKafkaClient> {
    const colon = address.lastIndexOf(':')
    const socket = connect({
      host: address.slice(0, colon),
      port: Number(address.slice(colon + 1)),
      noDelay: true,
    })
    await once(socket, 'connect')
    return new RawKafkaClient(socket)
  }

  constructor(socket: Socket) {
    this.socket = socket
    const frames = new FrameSplitter()
    socket.on('data', (chunk: Buffer) => {
      frames.push(chunk)
      for (let frame = frames.next(2 ** 31); frame !== null; frame = frames.next(2 ** 31))
        this.waiting.shift()?.resolve(frame)
    })
    socket.on('error', () => {})
    this.closed = new Promise(resolve =>
      socket.once('close', () => {
        for (const { reject } of this.waiting.splice(0)) reject(new Error('the connection was closed'))
        resolve()
      }),
    )
  }

  /** Uses the highest version by default. Rejects if the connection closes first. */
  async call<Schema extends ApiSchema>(
    schema: Schema,
    request: Encodable<Schema['request']>,
    version = namedVersionOf(schema),
  ): Promise<Decoded<Schema['response']>> {
    const id = ++this.correlationId
    const frame = await this.exchange(encodeRequest(schema, version, request, id, this.clientId))
    if (frame.readInt32BE() !== id) throw new Error(`request ${id} got response ${frame.readInt32BE()}`)
    return decodeResponse(schema, version, frame)
  }

  /** Sends a request that has no response. */
  send<Schema extends ApiSchema>(
    schema: Schema,
    request: Encodable<Schema['request']>,
    version = namedVersionOf(schema),
  ): void {
    this.socket.write(encodeRequest(schema, version, request, ++this.correlationId, this.clientId))
  }

  /** Sends any bytes, and returns the next frame without its size. */
  exchange(bytes: Buffer): Promise<Buffer> {
    if (this.socket.destroyed) return Promise.reject(new Error('the connection was closed'))
    this.socket.write(bytes)
    return new Promise((resolve, reject) => this.waiting.push({ resolve, reject }))
  }

  /** Returns the error code. */
  async login(user: string, password: string): Promise<number> {
    await this.call(saslHandshakeSchema, { mechanism: 'PLAIN' })
    const authBytes = Buffer.from(`\0${user}\0${password}`)
    return (await this.call(saslAuthenticateSchema, { authBytes })).errorCode
  }

  close(): void {
    this.socket.destroy()
  }
}
