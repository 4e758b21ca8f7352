import type { Socket } from 'node:net'
import { errorCodes } from '../../../src/wire/kafka/errors.ts'
import { fetchSchema } from '../../../src/wire/kafka/records/fetch.ts'
import { produceSchema } from '../../../src/wire/kafka/records/produce.ts'
import { metadataSchema } from '../../../src/wire/kafka/topics/metadata.ts'
import { RawKafkaClient } from '../kafka/raw-client.ts'
import { batchOf } from '../kafka/records/batches.ts'
import type { Client, Outcome } from './endpoints.ts'

const outcomes: Readonly<Record<number, Outcome>> = {
  [errorCodes.NONE]: 'ok',
  [errorCodes.SASL_AUTHENTICATION_FAILED]: 'unauthenticated',
  [errorCodes.TOPIC_AUTHORIZATION_FAILED]: 'denied',
  [errorCodes.MESSAGE_TOO_LARGE]: 'too-large',
}

interface Response {
  readonly topics: readonly { readonly partitions: readonly { readonly errorCode: number }[] }[]
}

/** A request fetches from the stream `k`, which the fake node serves by reading the key `k`. */
export function kafkaClient(socket: Socket, login?: string): Client {
  const client = new RawKafkaClient(socket)
  const loggedIn = login === undefined ? 0 : client.login(...(login.split(':') as [string, string]))
  const send = async (call: () => Promise<Response>): Promise<Outcome> => {
    try {
      return outcomes[(await loggedIn) || (await call()).topics[0]!.partitions[0]!.errorCode]!
    } catch (error) {
      if (socket.destroyed) return 'closed'
      throw error
    }
  }
  const topicWith = <Partition>(partition: Partition) => ({
    topics: [{ name: 'k', partitions: [partition] }],
  })
  const write = (bytes: number) =>
    send(() => client.call(produceSchema, topicWith({ partition: 0, records: batchOf(['x'.repeat(bytes)]) })))
  return {
    socket,
    request: () => send(() => client.call(fetchSchema, topicWith({ partition: 0, fetchOffset: 0 }), 12)),
    write,
    oversized: () => write(17 * 1024 * 1024),
    errorText: async () => (await client.call(metadataSchema, { topics: null })).topics[0]?.name ?? '',
    setReading: isReading => void (isReading ? socket.resume() : socket.pause()),
  }
}
