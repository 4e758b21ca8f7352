/** The official Java client. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { apis } from '../../../src/wire/kafka/apis.ts'
import { formatOf, hasFlexibleResponseHeader } from '../../../src/wire/kafka/codec/message.ts'
import { KafkaWriter } from '../../../src/wire/kafka/codec/writer.ts'
import { createTopicsSchema } from '../../../src/wire/kafka/topics/create-topics.ts'
import { javaArguments, noJava } from './java.ts'
import { run } from './programs.ts'
import { randomMessage } from './random-messages.ts'
import { encodeRequest, RawKafkaClient } from './raw-client.ts'

const java = (file: string, args: readonly string[], input?: string) =>
  run('java', javaArguments(file, args), input)

describe('the Java client', { skip: noJava }, () => {
  let cluster: Cluster
  before(async () => {
    cluster = await startCluster()
  })
  after(() => cluster.stop())

  it('produces, consumes in a group, follows added partitions and administers', async () => {
    assert.deepEqual((await java('Scenario.java', [cluster.addresses[0]!, 'java'])).trim().split('\n'), [
      'brokers 3',
      'name java',
      'values [none, gzip, snappy, lz4, zstd]',
      'emptied PolicyViolationException',
      'compacted InvalidRequestException',
      'added 1 LogAppendTime true',
      'subscribed GroupSubscribedToTopicException',
      'configs [500000, LogAppendTime]',
      'newest 1000',
      'offsets [java-1]',
      'directories 1',
      'acls SecurityDisabledException',
      'reassignments {}',
      'transactions []',
      'deleted UnknownTopicIdException',
    ])
  })

  it('commits, aborts, fences and inspects transactions', async () => {
    assert.deepEqual((await java('Transactional.java', [cluster.addresses[0]!, 'txn'])).trim().split('\n'), [
      'replaced ProducerFencedException',
      'current committed',
      'described Ongoing 1 [txn-0]',
      'listed txn',
      'fenced ProducerFencedException',
      'first 4',
      'stuck ProducerFencedException',
      'offset kept',
      'read kept',
    ])
  })

  it('decodes our requests and responses in every version that it knows', async () => {
    const random = new Prng(1)
    const connect = () => RawKafkaClient.connect(cluster.addresses[0]!)
    const admin = await connect()
    await admin.call(createTopicsSchema, { topics: [{ name: 'a' }] })
    admin.close()
    const lines: string[] = []
    for (const { schema } of apis.values())
      for (let [version, max] = schema.versions; version <= max; version++)
        for (let i = 0; i < 6; i++) {
          const format = formatOf(schema, version)
          const request = { ...(randomMessage(schema.request, format, random) as object), acks: 1 }
          const writer = new KafkaWriter()
          schema.request.codec.write(writer, request, format)
          const client = await connect()
          const responded = client.exchange(encodeRequest(schema, version, request))
          // This ends the wait of a request with a long timeout.
          client.socket.end()
          const response = (await responded).subarray(hasFlexibleResponseHeader(schema, version) ? 5 : 4)
          lines.push(`${schema.key} ${version} request ${writer.finish().toString('hex')}`)
          lines.push(`${schema.key} ${version} response ${response.toString('hex')}`)
        }
    assert.match(await java('Messages.java', [], lines.join('\n')), /^\d{4} checked\n$/)
  })
})
