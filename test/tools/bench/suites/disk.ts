/** The disk space that one replica needs for each data type and value size. */
import { join } from 'node:path'
import { AdminClient } from '../../../../src/base/gen/roundhouse/v1/admin.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { connect } from '../../../../src/client/entry.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { diskBytes, spaceNeeded } from './disk-space.ts'
import { pause } from './pause.ts'
import { type Cell, type Context, eachOf, type Suite, sizeText } from './suite.ts'

const nameBytes = 16
const batchBytes = 256 * 1024
const batchItemsMax = 500
/** Small items cost more than their payload, so fewer of them fill the same space. */
const rowBytesMin = 200
/** A node counts its free pages every two seconds. */
const metricAgeMsMax = 3_000
const callMsMax = 120_000

interface Shape {
  readonly type: string
  readonly valueBytes: number
  /** The bytes of an item that the application chose. */
  readonly payloadBytes: number
  /** The commands that write one item for each name, or null for the records of a stream. */
  readonly commands: ((names: string[], value: string) => string[][]) | null
}

const shape = (type: string, valueBytes: number, isNamed: boolean, commands: Shape['commands']): Shape => ({
  type,
  valueBytes,
  commands,
  payloadBytes: valueBytes + (isNamed ? nameBytes : 0),
})
const pairs = (names: string[], value: string) => names.flatMap(name => [name, value])

/** Each collection holds one batch, under the name of its first item. */
const shapes: readonly Shape[] = [
  ...[16, 128, 512, 1_024, 2_048, 4_096, 16_384, 131_072].map(bytes =>
    shape('string', bytes, true, (names, value) => [['MSET', ...pairs(names, value)]]),
  ),
  shape('string with expiry', 128, true, (names, value) =>
    names.map(name => ['SET', name, value, 'EX', '86400']),
  ),
  shape('hash field', 128, true, (names, value) => [['HSET', names[0]!, ...pairs(names, value)]]),
  shape('list element', 128, false, (names, value) => [['RPUSH', names[0]!, ...names.map(() => value)]]),
  shape('set member', 0, true, names => [['SADD', names[0]!, ...names]]),
  shape('sorted set member', 0, true, names => [
    ['ZADD', names[0]!, ...names.flatMap((name, i) => [String(i), name])],
  ]),
  shape('stream key entry', 128, false, (names, value) =>
    names.map(() => ['XADD', names[0]!, '*', 'f', value]),
  ),
  shape('geo object', 0, true, names =>
    names.map(name => ['GEO.SAVE', 'fleet', name, degreesOf(name, 0), degreesOf(name, 4)]),
  ),
  ...[128, 1_024].map(bytes => shape('stream record', bytes, false, null)),
]

const degreesOf = (name: string, at: number) => String(Number.parseInt(name.slice(at, at + 4), 16) / 1_000)

export const disk: Suite = {
  name: 'disk',
  summary: 'Disk space by data type and value size',
  spaceNeeded: ({ diskBytes: bytes }) => spaceNeeded(1, bytes / rowBytesMin, rowBytesMin),
  async run(context) {
    const rows: Cell[][] = []
    const nameOf = ({ type, valueBytes }: Shape) => `${type}, ${sizeText(valueBytes)}`
    const missing = await eachOf(context, shapes, nameOf, async each => {
      const { program, signal } = context
      // With a single shard, a small amount of data goes through as many checkpoints as a large one does in a cluster.
      const flags = ['--journal-budget', '64MiB', '--disk-reserve', '0B']
      const cluster = await OwnCluster.start({ program, nodes: 1, shardCount: 1, flags, signal })
      rows.push(await measure(context, cluster, each).finally(() => cluster.stop()))
      context.print(rows.at(-1)!.join(', '))
    })
    const head = ['item', 'value, B', 'items', 'bytes per item', 'times the payload', 'free pages, MiB']
    const caption = `One replica, with random names of ${nameBytes} bytes, and collections of ${batchItemsMax} items`
    const notes = [
      'The payload is the name and the value. Free pages inside the state file are not counted for the items.',
    ]
    return { tables: [{ caption, head, rows }], charts: [], notes, missing, data: rows }
  },
}

async function measure({ options, signal }: Context, cluster: OwnCluster, shape: Shape): Promise<Cell[]> {
  const { type, valueBytes, payloadBytes, commands } = shape
  const { id, address } = cluster.nodes[0]!
  const sizes = async () => {
    // Comparing the replicas of a shard takes a checkpoint.
    await cluster.call(address, AdminClient, admin => admin.verify, { shardId: 0 }, callMsMax)
    await pause(metricAgeMsMax, signal)
    const metrics = await (await fetch(`http://${address}/metrics`)).text()
    const free = Number(/^roundhouse_disk_reusable_bytes\S* (\S+)$/m.exec(metrics)![1])
    const [state, streams] = ['state', 'streams'].map(part =>
      diskBytes(join(cluster.dataDirectory(id), part)),
    )
    return { used: state! + streams! - free, free }
  }
  const batchItems = Math.min(batchItemsMax, Math.ceil(batchBytes / payloadBytes))
  const batches = Math.ceil(options.diskBytes / (payloadBytes + rowBytesMin) / batchItems)
  const random = new Prng(1)
  const randomText = (bytes: number) => Buffer.from(random.bytes(bytes / 2)).toString('hex')
  const value = randomText(valueBytes)
  const redis = await RedisConnection.open(Number(address.split(':')[1]))
  const client = await connect({ addresses: [address], timeout: callMsMax })
  try {
    await client.streams.create('records')
    for (let batch = 0; batch < batches; batch++) {
      signal.throwIfAborted()
      const names = Array.from({ length: batchItems }, () => randomText(nameBytes))
      if (commands === null)
        await client.produce(
          'records',
          names.map(() => value),
        )
      else
        for (const reply of await Promise.all(commands(names, value).map(words => redis.call(words))))
          if (String(reply).startsWith('-')) throw new Error(String(reply))
    }
    const { used, free } = await sizes()
    const itemBytes = used / (batches * batchItems)
    return [
      type,
      valueBytes || null,
      batches * batchItems,
      itemBytes,
      itemBytes / payloadBytes,
      free / 2 ** 20,
    ]
  } finally {
    redis.close()
    await client.destroy()
  }
}
