import assert from 'node:assert/strict'
import { it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { partitionsAtOnceMax, respondToPartitions } from '../../../../src/wire/kafka/records/partitions.ts'

it('a request works on a limited number of partitions at once, and responds in its order', async () => {
  const partitions = [...Array(2 * partitionsAtOnceMax).keys()]
  const topics = ['a', 'b'].map(name => ({ name, partitions }))
  let running = 0
  let peak = 0
  const responses = await respondToPartitions(topics, async (topic, partition) => {
    peak = Math.max(peak, ++running)
    if (partition % 3 === 0) await setImmediate()
    else await null
    running--
    return topic + partition
  })
  assert.equal(peak, partitionsAtOnceMax)
  assert.deepEqual(
    responses,
    topics.map(({ name }) => ({ name, partitions: partitions.map(partition => name + partition) })),
  )
})
