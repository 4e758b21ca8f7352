import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../../src/client/entry.ts'
import { offsetFetchSchema } from '../../../../src/wire/kafka/groups/schemas.ts'
import { Cluster, eventually } from '../../../support/cluster-harness.ts'
import { javaArguments, noJava } from '../java.ts'
import { RawKafkaClient } from '../raw-client.ts'
import { fetchFrom } from '../records/calls.ts'

const waitMs = 180_000
const words = [...'abcdefghijkl']

/** The process of java/Counting.java. */
function startCounting({ nodes, directory }: Cluster) {
  const args = javaArguments('Counting.java', [
    nodes.map(node => node.address).join(),
    `${directory}/counting`,
  ])
  const child = spawn('java', [`-Djava.io.tmpdir=${directory}`, ...args], {
    stdio: ['pipe', 'ignore', 'pipe'],
  })
  const ended = once(child, 'close')
  let errors = ''
  child.stderr.on('data', text => {
    errors += text
  })
  return {
    failure: () => (child.exitCode === null ? null : new Error(`the application has ended: ${errors}`)),
    kill: () => child.kill('SIGKILL') && ended,
  }
}

/** Whether the application has committed the offsets of all records in the topics that it reads. */
async function isCaughtUp(cluster: Cluster): Promise<boolean> {
  const client = await RawKafkaClient.connect(cluster.anyNode())
  try {
    const { topics } = await client.call(
      offsetFetchSchema,
      { groupId: 'counting', topics: null, requireStable: true },
      7,
    )
    for (const { name, partitions } of topics)
      for (const { partitionIndex: partition, committedOffset } of partitions) {
        const { highWatermark } = await fetchFrom(client, name, committedOffset, { partition, maxWaitMs: 0 })
        if (committedOffset < 0 || committedOffset !== highWatermark) return false
      }
    return topics.length === 2
  } finally {
    client.close()
  }
}

it(
  'Kafka Streams counts exactly while nodes and the application are killed, and a node joins',
  { skip: noJava },
  () =>
    Cluster.with({ shardCount: 8, flags: [], startMsMax: waitMs }, async cluster => {
      const client = await connect({ addresses: cluster.nodes.map(node => node.address), timeout: waitMs })
      for (const name of ['words', 'counts']) await client.streams.create(name, { partitions: 4 })
      const counts = new Map(words.map(word => [word, 0]))
      const [stopFeeding, stopReading] = [new AbortController(), new AbortController()]
      let rounds = 0
      let failure: unknown = null
      const fail = (error: unknown) => {
        failure ??= error
      }
      const feed = async () => {
        for (; !stopFeeding.signal.aborted; await sleep(50)) {
          await client.produce(
            'words',
            words.map(value => ({ value })),
          )
          rounds++
        }
      }
      const read = async () => {
        for await (const { value } of client.consume('counts', {
          follow: true,
          signal: stopReading.signal,
        })) {
          const word = value[0]!
          counts.set(word, counts.get(word)! + 1)
          assert.equal(value, `${word} ${counts.get(word)}`)
        }
      }
      let application = startCounting(cluster)
      const reach = async (count: number) => {
        const isReached = () =>
          (failure ?? application.failure()) !== null || Math.min(...counts.values()) >= count
        await eventually(`every count reaches ${count}`, waitMs, isReached)
        assert.ifError(failure ?? application.failure())
      }
      const [feeding, reading] = [feed().catch(fail), read().catch(fail)]
      try {
        await reach(20)
        for (const node of [...cluster.nodes]) {
          await node.kill()
          await reach(rounds + 20)
          node.start()
          if (node.id === 'node2') (await cluster.add()).start()
          await cluster.settled(waitMs)
        }
        await application.kill()
        application = startCounting(cluster)
        await reach(rounds + 20)
        stopFeeding.abort()
        await feeding
        await reach(rounds)
        // A word that was counted twice would reach its total early, so the input must also be used up.
        await eventually('no input is left', waitMs, () => isCaughtUp(cluster))
        let total = 0
        for await (const _ of client.consume('counts')) total++
        assert.equal(total, rounds * words.length)
      } finally {
        stopFeeding.abort()
        stopReading.abort()
        await application.kill()
        await client.close()
        await Promise.all([feeding, reading])
      }
    }),
)
