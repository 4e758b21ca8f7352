/** Every protocol tells its client when a write may have been applied. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { outcomeUnknown, RoundhouseError } from '../../../src/base/errors.ts'
import { produceSchema } from '../../../src/wire/kafka/records/produce.ts'
import { RawKafkaClient } from '../kafka/raw-client.ts'
import { batchOf } from '../kafka/records/batches.ts'
import { endpoints } from './endpoints.ts'
import { startNode, type TestNode } from './node.ts'

const errors = [
  outcomeUnknown('the leader has changed'),
  new RoundhouseError('DEADLINE', { afterMs: 1, what: 'SET' }),
  new RoundhouseError('NOT_EVERYWHERE', { what: 'fence depot', shards: '1', why: 'it has no leader' }),
  new TypeError('a bug'),
]

/** Kafka's response to a fetch has no message. */
async function produceError(node: TestNode): Promise<string> {
  const partitions = [{ partition: 0, records: batchOf(['x']) }]
  const client = new RawKafkaClient(await node.socket())
  const { topics } = await client.call(produceSchema, { topics: [{ name: 'k', partitions }] })
  return topics[0]!.partitions[0]!.errorMessage ?? ''
}

for (const endpoint of endpoints)
  it(`${endpoint.name} says that an outcome is unknown, also after an unexpected error`, async t => {
    const node = await startNode(t, endpoint)
    for (const error of errors) {
      node.service.onExecute = () => Promise.reject(error)
      const text = await (endpoint.protocol === 'kafka'
        ? produceError(node)
        : (await node.connect()).errorText())
      node.unexpected.length = 0
      assert.match(text, /(^|"|-ERR )outcome( |%20)unknown/m)
    }
  })
