/** The Kafka protocol, served on the shared port. */
import type { Connection } from '../shared/connections.ts'
import type { Protocol, Session } from '../shared/listener.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { KafkaConnection, requestBytesMax } from './connection.ts'

export class KafkaProtocol implements Protocol {
  readonly name = 'kafka'
  readonly alpn = []
  readonly rejectsPerRequest = true
  private readonly options: ProtocolOptions

  constructor(options: ProtocolOptions) {
    this.options = options
  }

  readonly recognizes = recognizesKafka

  accept(connection: Connection): Session {
    return new KafkaConnection(connection, this.options).pipeline
  }
}

/**
 * A request starts with its size, whose first byte is below that of any text or TLS handshake. The API key and the version
 * follow, and both are below 256.
 */
export function recognizesKafka(head: Buffer): boolean | null {
  if (head[0]! > requestBytesMax >>> 24) return false
  return head.length < 8 ? null : head[4] === 0 && head[6] === 0
}
