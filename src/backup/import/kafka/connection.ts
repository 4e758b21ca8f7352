import { importError, RemoteError } from '../../../base/errors.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { splitAddress } from '../../../base/net/address.ts'
import { apiVersionsSchema } from '../../../wire/kafka/api-versions.ts'
import { FrameSplitter } from '../../../wire/kafka/codec/frames.ts'
import { type ApiSchema, encodeRequest, readResponse } from '../../../wire/kafka/codec/message.ts'
import { KafkaReader } from '../../../wire/kafka/codec/reader.ts'
import type { Decoded, Encodable } from '../../../wire/kafka/codec/schema.ts'
import { errorCodes } from '../../../wire/kafka/errors.ts'
import { saslAuthenticateSchema, saslHandshakeSchema } from '../../../wire/kafka/sasl.ts'
import { SourceConnection, type SourceTls } from '../connection.ts'
import { authenticate, type Login } from './sasl.ts'

export interface KafkaSecurity {
  readonly tls: SourceTls
  readonly login: Login | null
}

/** Kafka's own limit for a request, and so for a batch. */
const responseBytesMax = 100 * 2 ** 20
/** The metadata of a partition with three replicas has seven elements. */
const elementsMax = 5_000_000

/** The versions that have the fields which the import needs, and that name topics. Kafka 1.1 has them all. */
const versionsUsed: Readonly<Record<string, readonly [min: number, max: number]>> = {
  ApiVersions: [0, 0],
  SaslHandshake: [1, 1],
  Metadata: [2, 12],
  DescribeConfigs: [1, 4],
  ListOffsets: [2, 7],
  Fetch: [4, 12],
  OffsetFetch: [2, 7],
  ListGroups: [0, 5],
  SaslAuthenticate: saslAuthenticateSchema.versions,
}

interface Pending {
  /** Throws Malformed. */
  take(frame: Buffer): void
  reject(error: unknown): void
}

/** A connection to one broker of the source. Requests are pipelined, and a broker responds to them in order. */
export class KafkaConnection extends SourceConnection<Pending> {
  private readonly address: string
  private readonly security: KafkaSecurity
  private readonly frames = new FrameSplitter()
  /** The broker's versions by API key. */
  private versions = new Map([[apiVersionsSchema.key, { minVersion: 0, maxVersion: 0 }]])
  private requests = 0

  private constructor(address: string, security: KafkaSecurity, signal: AbortSignal) {
    super(
      { ...splitAddress(address), ...security, product: 'Kafka', address: `the Kafka broker ${address}` },
      signal,
    )
    this.address = address
    this.security = security
  }

  /** Logs in. The connection closes when `signal` aborts. Throws UNREACHABLE, TLS, UNAUTHENTICATED or IMPORT. */
  static async open(address: string, security: KafkaSecurity, signal: AbortSignal): Promise<KafkaConnection> {
    const connection = new KafkaConnection(address, security, signal)
    try {
      const { apiKeys } = await connection.call(apiVersionsSchema, {})
      connection.versions = new Map(apiKeys.map(each => [each.apiKey, each]))
      if (security.login !== null) await connection.logIn(security.login)
      return connection
    } catch (error) {
      connection.fail(error)
      throw error
    }
  }

  /** The caller must check the error codes in the response. */
  call<Schema extends ApiSchema>(
    schema: Schema,
    request: Encodable<Schema['request']>,
  ): Promise<Decoded<Schema['response']>> {
    return new Promise((resolve, reject) => {
      const version = this.versionOf(schema)
      const correlationId = ++this.requests | 0
      const header = { version, correlationId, clientId: 'roundhouse-import' }
      const take = (frame: Buffer) => {
        const reader = new KafkaReader(frame, elementsMax)
        if (reader.int32() !== correlationId) throw new Malformed('it responds to another request')
        resolve(readResponse(reader, schema, version))
      }
      this.write(encodeRequest(schema, header, request), { take, reject })
    })
  }

  private versionOf({ name, key, versions }: ApiSchema): number {
    const [min, max] = versionsUsed[name] ?? versions
    const { minVersion = 0, maxVersion = -1 } = this.versions.get(key) ?? {}
    const version = Math.min(max, maxVersion)
    if (version >= Math.max(min, minVersion)) return version
    const why = `it supports none of the versions ${min} to ${max} of ${name}`
    // The other requests only show what cannot be copied, so the rest can continue without them.
    if (!(name in versionsUsed)) throw new RemoteError('MIRROR', `${this.address} cannot be checked: ${why}`)
    throw importError(this.address, `${why}; the import needs Kafka 1.1 or later`)
  }

  private async logIn(login: Login): Promise<void> {
    const rejected = (why: string) => new RemoteError('UNAUTHENTICATED', `${this.address} ${why}`)
    const { errorCode, mechanisms } = await this.call(saslHandshakeSchema, { mechanism: login.mechanism })
    if (errorCode === errorCodes.UNSUPPORTED_SASL_MECHANISM)
      throw rejected(
        `does not offer ${login.mechanism}; set --from-sasl-mechanism to one of ${mechanisms.join(', ')}`,
      )
    if (errorCode !== 0)
      throw rejected('does not use SASL on this port; unset ROUNDHOUSE_FROM_USER, or use another port')
    await authenticate(login, async message => {
      const response = await this.call(saslAuthenticateSchema, { authBytes: Buffer.from(message) })
      if (response.errorCode !== 0) throw rejected(`rejected the user or password: ${response.errorMessage}`)
      return response.authBytes.toString()
    })
  }

  protected receive(bytes: Buffer): void {
    this.frames.push(bytes)
    try {
      for (
        let frame = this.frames.next(responseBytesMax);
        frame !== null;
        frame = this.frames.next(responseBytesMax)
      ) {
        if (this.pending.length === 0) throw new Malformed('it responds to no request')
        this.pending.first!.take(frame)
        this.responses++
        this.end()
      }
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      const why = `its response is invalid: ${error.message}${this.hint()}`
      this.fail(importError(this.address, why))
    }
  }

  /** Without a login, Kafka responds to ApiVersions and closes the connection at the next request. */
  protected override hint(): string {
    if (this.responses !== 1 || this.security.login !== null) return super.hint()
    return '; it may require SASL (ROUNDHOUSE_FROM_USER, ROUNDHOUSE_FROM_PASSWORD and --from-sasl-mechanism)'
  }
}
