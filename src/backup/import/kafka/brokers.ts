import { hasCode, importError, RemoteError } from '../../../base/errors.ts'
import { joinAddress } from '../../../base/net/address.ts'
import type { ApiSchema } from '../../../wire/kafka/codec/message.ts'
import type { Decoded, Encodable } from '../../../wire/kafka/codec/schema.ts'
import { metadataSchema } from '../../../wire/kafka/topics/metadata.ts'
import { KafkaConnection, type KafkaSecurity } from './connection.ts'

export type Metadata = Decoded<typeof metadataSchema.response>

/** The brokers of one Kafka cluster, with a connection to each that is in use. Nothing is retried here. */
export class Brokers {
  /** As the last `refresh` has returned it. */
  metadata: Metadata = metadataSchema.response.fallback
  private readonly seeds: readonly string[]
  private readonly security: KafkaSecurity
  private readonly signal: AbortSignal
  private readonly connections = new Map<string, Promise<KafkaConnection>>()
  /** The broker that has sent the metadata. It is queried again, because another one may lag behind it. */
  private informant: string | null = null

  constructor(seeds: readonly string[], security: KafkaSecurity, signal: AbortSignal) {
    this.seeds = seeds
    this.security = security
    this.signal = signal
  }

  /** Reads the brokers and all topics. Throws IMPORT if another cluster responds than before. */
  async refresh(): Promise<Metadata> {
    const { brokers, clusterId } = this.metadata
    const failures: unknown[] = []
    for (const address of new Set(
      [this.informant ?? [], this.seeds, brokers.map(each => joinAddress(each))].flat(),
    )) {
      const metadata = await this.callAt(address, metadataSchema, {
        topics: null,
        allowAutoTopicCreation: false,
      }).catch(error => {
        if (!hasCode(error, 'UNREACHABLE')) throw error
        failures.push(error)
        return null
      })
      if (metadata === null) continue
      // Every copy that the other cluster lacks would be deleted.
      if (this.informant !== null && metadata.clusterId !== clusterId)
        throw importError(address, `it now serves another cluster than ${clusterId}`)
      // A broker that is starting knows no topics yet either.
      if (metadata.brokers.length === 0) {
        failures.push(new RemoteError('NOT_READY', `the Kafka broker ${address} is starting`))
        continue
      }
      this.informant = address
      this.metadata = metadata
      return metadata
    }
    throw failures[0]
  }

  /** Calls the broker that has sent the metadata. */
  callAny<Schema extends ApiSchema>(schema: Schema, request: Encodable<Schema['request']>) {
    return this.callAt(this.informant!, schema, request)
  }

  /** `nodeId` must be in the metadata. */
  call<Schema extends ApiSchema>(nodeId: number, schema: Schema, request: Encodable<Schema['request']>) {
    const broker = this.metadata.brokers.find(each => each.nodeId === nodeId)!
    return this.callAt(joinAddress(broker), schema, request)
  }

  /** Returns the node ID. Throws NOT_READY if the partition has no leader that is up. */
  leaderOf(
    topic: string,
    { partitionIndex, leaderId }: { readonly partitionIndex: number; readonly leaderId: number },
  ): number {
    if (this.metadata.brokers.some(({ nodeId }) => nodeId === leaderId)) return leaderId
    throw new RemoteError('NOT_READY', `${topic}/${partitionIndex} has no leader at the source`)
  }

  private async callAt<Schema extends ApiSchema>(
    address: string,
    schema: Schema,
    request: Encodable<Schema['request']>,
  ): Promise<Decoded<Schema['response']>> {
    const known = this.connections.get(address)
    const opening = known ?? KafkaConnection.open(address, this.security, this.signal)
    this.connections.set(address, opening)
    const forget = () => this.connections.get(address) === opening && this.connections.delete(address)
    const connection = await opening.catch(error => {
      forget()
      throw error
    })
    if (known === undefined || !connection.hasFailed) return await connection.call(schema, request)
    // A broker closes idle connections.
    forget()
    return await this.callAt(address, schema, request)
  }
}
