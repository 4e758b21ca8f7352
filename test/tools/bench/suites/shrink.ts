/** How far and how soon a node's data directory shrinks after most of its keys are deleted. */
import { join } from 'node:path'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { diskBytes, spaceNeeded } from './disk-space.ts'
import { pause } from './pause.ts'
import { type Cell, type Context, eachOf, type Suite, sizeText } from './suite.ts'

const mebibyte = 2 ** 20
const batchBytes = mebibyte
const batchKeysMax = 250
const batchesInFlight = 4
/** Longer than a replica waits for its next checkpoint. */
const settledMs = 50_000
const waitMsMax = 600_000

export const shrink: Suite = {
  name: 'shrink',
  summary: 'Disk space after deleting 90% of the keys',
  spaceNeeded: ({ shrinkBytes, shrinkValues }) =>
    Math.max(...shrinkValues.map(bytes => spaceNeeded(1, shrinkBytes / bytes, bytes))),
  async run(context) {
    const { program, signal, options } = context
    const rows: Cell[][] = []
    const missing = await eachOf(context, options.shrinkValues, sizeText, async valueBytes => {
      const cluster = await OwnCluster.start({ program, nodes: 1, shardCount: 64, signal })
      rows.push(await measure(context, cluster, valueBytes).finally(() => cluster.stop()))
    })
    const caption = `One node with ${sizeText(options.shrinkBytes)} of values, of which a random 90% are deleted`
    const head = [
      'value',
      'directory before, MiB',
      'directory after, MiB',
      'state before, MiB',
      'state after, MiB',
      'journal after, MiB',
      'seconds until shrunk',
    ]
    const notes = [
      'Sizes are allocated blocks, as du reports them. The time runs from the last deletion to the last decrease. The remaining values are read back and compared afterwards.',
    ]
    return { tables: [{ caption, head, rows }], charts: [], notes, missing, data: rows }
  },
}

async function measure(
  { options, print, signal }: Context,
  cluster: OwnCluster,
  valueBytes: number,
): Promise<Cell[]> {
  const node = cluster.nodes[0]!
  const sizeOf = (part = '') => Math.round(diskBytes(join(cluster.dataDirectory(node.id), part)) / mebibyte)
  const random = new Prng(1)
  const isRetained = Array.from(
    { length: Math.ceil(options.shrinkBytes / valueBytes) },
    () => random.below(10) === 0,
  )
  const batchKeys = Math.max(1, Math.min(batchKeysMax, Math.floor(batchBytes / valueBytes)))
  const keyOf = (key: number) => `{${Math.floor(key / batchKeys)}}${key}`
  const valueAt = (key: number) => `${key} `.padEnd(valueBytes, 'v')
  const connection = await RedisConnection.open(Number(node.address.split(':')[1]))
  const call = async (words: string[], expected: unknown) => {
    const reply = await connection.call(words)
    if (String(reply) !== String(expected))
      throw new Error(`${words[0]} returned ${String(reply).slice(0, 200)}`)
  }
  const forEachBatch = async (
    isChosen: (key: number) => boolean,
    work: (keys: number[]) => Promise<void>,
  ) => {
    let next = 0
    const loop = async () => {
      while (next < isRetained.length) {
        signal.throwIfAborted()
        const first = next
        next = Math.min(isRetained.length, first + batchKeys)
        const keys = Array.from({ length: next - first }, (_, i) => first + i).filter(isChosen)
        if (keys.length > 0) await work(keys)
      }
    }
    await Promise.all(Array.from({ length: batchesInFlight }, loop))
  }
  try {
    print(`loading values of ${sizeText(valueBytes)}`)
    await forEachBatch(
      () => true,
      keys => call(['MSET', ...keys.flatMap(key => [keyOf(key), valueAt(key)])], 'OK'),
    )
    const [directoryBefore, stateBefore] = [sizeOf(), sizeOf('state')]
    print('deleting')
    await forEachBatch(
      key => !isRetained[key],
      keys => call(['DEL', ...keys.map(keyOf)], keys.length),
    )
    print('waiting for the directory to shrink')
    const deletedMs = performance.now()
    let shrunkMs = deletedMs
    for (let last = sizeOf(); performance.now() < Math.min(shrunkMs + settledMs, deletedMs + waitMsMax); ) {
      await pause(1_000, signal)
      const size = sizeOf()
      if (size < last) shrunkMs = performance.now()
      last = size
    }
    await forEachBatch(
      key => isRetained[key]!,
      keys => call(['MGET', ...keys.map(keyOf)], keys.map(valueAt)),
    )
    const seconds = (shrunkMs - deletedMs) / 1_000
    return [
      sizeText(valueBytes),
      directoryBefore,
      sizeOf(),
      stateBefore,
      sizeOf('state'),
      sizeOf('journal'),
      seconds,
    ]
  } finally {
    connection.close()
  }
}
