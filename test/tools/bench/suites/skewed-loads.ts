/** Steady loads on a few shards, through third-party clients. */
import { Queue, Worker } from 'bullmq'
import { Cluster } from 'ioredis'
import kafkajs from 'kafkajs'

export interface Ports {
  readonly nodes: readonly number[]
  readonly redisCluster: number
}

interface Clients {
  /** They are called in turn. */
  readonly calls: readonly (() => Promise<unknown>)[]
  close(): Promise<unknown>
}

export interface SkewedLoad {
  readonly name: string
  readonly perSecond: number
  open(ports: Ports): Promise<Clients>
}

const host = '127.0.0.1'
const ignore = () => {}
const times = <Item>(length: number, create: (i: number) => Item) =>
  Array.from({ length }, (_, i) => create(i))

export function topicLoad(name: string, perSecond: number, partitions: number): SkewedLoad {
  const open = async ({ nodes }: Ports): Promise<Clients> => {
    const kafka = new kafkajs.Kafka({ brokers: [`${host}:${nodes[0]}`], logLevel: 0 })
    const [admin, topic] = [kafka.admin(), 'orders']
    await admin.createTopics({ topics: [{ topic, numPartitions: partitions }] })
    await admin.disconnect()
    const producer = kafka.producer({
      metadataMaxAge: 5_000,
      createPartitioner: kafkajs.Partitioners.DefaultPartitioner,
    })
    await producer.connect()
    const send = (partition: number) =>
      producer.send({ topic, messages: times(20, () => ({ partition, value: 'v' })) })
    return { calls: times(partitions, i => () => send(i)), close: () => producer.disconnect() }
  }
  return { name, perSecond, open }
}

export function tagLoad(
  name: string,
  perSecond: number,
  tags: number,
  call: (redis: Cluster, tag: string) => Promise<unknown>,
): SkewedLoad {
  const open = async ({ redisCluster: port }: Ports): Promise<Clients> => {
    const redis = new Cluster([{ host, port }]).on('error', ignore)
    return { calls: times(tags, i => () => call(redis, `{shop${i}}`)), close: async () => redis.disconnect() }
  }
  return { name, perSecond, open }
}

export function queueLoad(name: string, perSecond: number, databases: number): SkewedLoad {
  const open = async ({ nodes }: Ports): Promise<Clients> => {
    const sentinels = nodes.map(port => ({ host, port }))
    const connections = times(databases, i => ({
      sentinels,
      name: `db${i + 1}`,
      db: i + 1,
      failoverDetector: true,
    }))
    const queues = connections.map(connection => new Queue('mail', { connection }).on('error', ignore))
    const workers = connections.map(connection =>
      new Worker('mail', async () => {}, { connection, concurrency: 10 }).on('error', ignore),
    )
    return {
      calls: queues.map(queue => () => queue.add('welcome', {}, { removeOnComplete: true })),
      close: () => Promise.all([...workers, ...queues].map(each => each.close())),
    }
  }
  return { name, perSecond, open }
}

/** Runs `work` while the load is sent at its fixed rate. */
export async function underLoad<Result>(
  load: SkewedLoad,
  ports: Ports,
  work: () => Promise<Result>,
): Promise<{ readonly result: Result; readonly failed: number }> {
  const { calls, close } = await load.open(ports)
  const startMs = performance.now()
  let [sent, failed] = [0, 0]
  const timer = setInterval(() => {
    for (; sent < ((performance.now() - startMs) * load.perSecond) / 1_000; sent++)
      calls[sent % calls.length]!().catch(() => failed++)
  }, 10)
  try {
    return { result: await work(), failed }
  } finally {
    clearInterval(timer)
    await close()
  }
}
