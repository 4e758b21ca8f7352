/** `import kafka://` from Apache Kafka, compared with librdkafka producing the same records to the same cluster. */
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { OwnProcess, removeDirectory, temporaryDirectory } from '../../../../src/tools/bench/own-process.ts'
import { createTopicsSchema } from '../../../../src/wire/kafka/topics/create-topics.ts'
import { Importer } from '../../../backup/import/follow/importer.ts'
import { Broker, noBroker } from '../../../backup/import/kafka/broker.ts'
import { RawKafkaClient } from '../../../wire/kafka/raw-client.ts'
import { nodesCpuS } from './kafka.ts'
import { memoryOfProcess } from './memory.ts'
import { type Cell, type Suite, withCluster } from './suite.ts'

const cases = [
  { records: 400_000, valueBytes: 1_024, codec: 'none', partitions: 64, time: 'CreateTime' },
  { records: 3_000_000, valueBytes: 100, codec: 'none', partitions: 8, time: 'CreateTime' },
  { records: 3_000_000, valueBytes: 100, codec: 'lz4', partitions: 8, time: 'CreateTime' },
  { records: 1_000_000, valueBytes: 100, codec: 'lz4', partitions: 64, time: 'LogAppendTime' },
]
const sampleMs = 50

export const kafkaImport: Suite = {
  name: 'kafka-import',
  summary: 'The import from Kafka compared with librdkafka as a producer',
  spaceNeeded: () => 5 * 2 ** 30,
  async run(context) {
    if (noBroker) throw new Error(noBroker)
    const [broker] = (await Broker.startAll(1)) as [Broker]
    const directory = temporaryDirectory()
    const file = join(directory, 'records')
    const rows: Cell[][] = []
    const produce = async (
      address: string,
      name: string,
      { codec, partitions, time }: (typeof cases)[number],
    ) => {
      const admin = await RawKafkaClient.connect(address)
      await admin.call(createTopicsSchema, {
        topics: [
          { name, numPartitions: partitions, configs: [{ name: 'message.timestamp.type', value: time }] },
        ],
      })
      admin.close()
      const command = [
        'kcat',
        '-P',
        '-b',
        address,
        '-t',
        name,
        '-z',
        codec,
        '-X',
        'enable.idempotence=true',
        '-l',
        file,
      ]
      return new OwnProcess({ name: 'kcat', command, env: { PATH: process.env.PATH }, isSupervised: false })
    }
    try {
      for (const [i, topic] of cases.entries()) {
        const { records, valueBytes, codec, partitions, time } = topic
        // Half of each value is random, so that it compresses.
        const lines = Array.from(
          { length: 10_000 },
          () =>
            `${randomBytes(valueBytes / 4)
              .toString('hex')
              .padEnd(valueBytes)}\n`,
        )
        writeFileSync(
          file,
          Buffer.concat(new Array(records / lines.length).fill(Buffer.from(lines.join('')))),
        )
        await watch(await produce(broker.address, `copied${i}`, topic))
        await withCluster(context, {}, async cluster => {
          const { address } = cluster.nodes[0]!
          const measure = async (client: string, start: () => OwnProcess | Promise<OwnProcess>) => {
            const before = await nodesCpuS(cluster)
            const { seconds, cpuS, peakMib } = await watch(await start())
            const cpuUs = [(await nodesCpuS(cluster)) - before, cpuS].map(each => (each * 1e6) / records)
            rows.push([
              `${valueBytes} bytes, ${codec}, ${partitions} partitions, ${time}`,
              client,
              records / seconds,
              ...cpuUs,
              peakMib,
            ])
            context.print(rows.at(-1)!.join(' '))
          }
          await measure('librdkafka', () => produce(address, 'produced', topic))
          await measure(
            'import',
            () =>
              new Importer(context.program, address, `kafka://${broker.address}`, '--stream', `copied${i}`),
          )
        })
      }
    } finally {
      await broker.remove()
      removeDirectory(directory)
    }
    const head = ['records', 'client', 'records/s', 'nodes’ CPU µs/record', 'client’s', 'its peak MiB']
    return {
      tables: [{ caption: '3 nodes, 64 shards', head, rows }],
      charts: [],
      notes: ['Each rate covers the whole process, from its start to its exit.'],
      data: rows,
    }
  },
}

/** Waits for the exit, which must have status 0. */
async function watch(process: OwnProcess) {
  const startedMs = performance.now()
  const used = { cpuS: 0, peakMib: 0 }
  for (; process.isRunning; await pause(sampleMs)) {
    used.cpuS = process.cpuS() ?? used.cpuS
    used.peakMib = memoryOfProcess(process.pid)?.mostMib ?? used.peakMib
  }
  if ((await process.ended).code !== 0) throw new Error(`${process.name} has failed:\n${process.lastLines()}`)
  return { ...used, seconds: (performance.now() - startedMs) / 1_000 }
}
