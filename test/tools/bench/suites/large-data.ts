/** The data of the large suite: directories of a stopped node, and the same keys in Redis. */
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { renameSync } from 'node:fs'
import { connect } from 'node:net'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { type Context, progressReporter, withCluster } from './suite.ts'

const keyBytes = 'user:00000000'.length
const valueBytes = 128
export const keyAndValueBytes = keyBytes + valueBytes
const batchKeys = 500
const okBytes = '+OK\r\n'.length

export const keyPrefix = 'user:'
export const keyOf = (i: number) =>
  `${keyPrefix}${(Math.imul(i, 0x9e3779b1) >>> 0).toString(16).padStart(8, '0')}`

export const portOf = ({ nodes }: OwnCluster) => Number(nodes[0]!.address.split(':')[1])

/** Lets `fill` write to a new node, stops the node, and moves its data directory to `path`. */
export function prepare(context: Context, path: string, fill: (cluster: OwnCluster) => Promise<void>) {
  return withCluster(context, { nodes: 1 }, async cluster => {
    await fill(cluster)
    const { id, process } = cluster.nodes[0]!
    await process.stop()
    renameSync(cluster.dataDirectory(id), path)
  })
}

/** Returns a function that encodes a key with its value, which is random base64 text. */
function pairs(): (key: string, i: number) => string {
  const pool = randomBytes(3 << 20).toString('base64')
  return (key, i) => {
    const at = (i * 7_919) % (pool.length - valueBytes)
    return `$${keyBytes}\r\n${key}\r\n$${valueBytes}\r\n${pool.slice(at, at + valueBytes)}\r\n`
  }
}

/** Writes keys in scattered order through the Redis protocol. */
export function loadKeys(context: Context, port: number, keys: number): Promise<void> {
  const pairOf = pairs()
  function* batches(): Iterable<Batch> {
    for (let from = 0; from < keys; from += batchKeys) {
      const count = Math.min(batchKeys, keys - from)
      let text = ''
      for (let i = from; i < from + count; i++) text += `*3\r\n$3\r\nSET\r\n${pairOf(keyOf(i), i)}`
      yield { text, calls: count, keys: count }
    }
  }
  return load(context, port, keys, batches())
}

/** The cheapest load: ascending keys, in one MSET per batch and shard. */
export function loadKeysByShard(
  context: Context,
  port: number,
  keys: number,
  shardCount: number,
): Promise<void> {
  const pairOf = pairs()
  function* batches(): Iterable<Batch> {
    for (let i = 0; i < keys; ) {
      const byShard = Array.from({ length: shardCount }, (): string[] => [])
      for (const end = Math.min(keys, i + shardCount * batchKeys); i < end; i++) {
        const key = `${keyPrefix}${i.toString(16).padStart(8, '0')}`
        byShard[shardOfSlot(slotOf(Buffer.from(key)), shardCount)]!.push(pairOf(key, i))
      }
      for (const all of byShard.filter(each => each.length > 0))
        yield { text: `*${1 + 2 * all.length}\r\n$4\r\nMSET\r\n${all.join('')}`, calls: 1, keys: all.length }
    }
  }
  return load(context, port, keys, batches())
}

/** Encoded calls, each of which returns OK. */
interface Batch {
  readonly text: string
  readonly calls: number
  readonly keys: number
}

async function load(
  { print, signal }: Context,
  port: number,
  keys: number,
  batches: Iterable<Batch>,
): Promise<void> {
  const socket = connect({ port, host: '127.0.0.1', signal })
  const report = progressReporter(print)
  const startedMs = performance.now()
  const sent = { calls: 0, keys: 0 }
  const write = async () => {
    for (const batch of batches) {
      sent.calls += batch.calls
      sent.keys += batch.keys
      if (!socket.write(batch.text, 'latin1')) await once(socket, 'drain')
    }
  }
  const read = async () => {
    let done = 0
    for await (const bytes of socket as AsyncIterable<Buffer>) {
      const errorAt = bytes.indexOf('-')
      if (errorAt >= 0)
        throw new Error(`a write returned ${bytes.toString('latin1', errorAt).split('\r')[0]}`)
      done += bytes.length
      if (sent.keys === keys && done === sent.calls * okBytes) return
      const loaded = (sent.keys * done) / okBytes / sent.calls
      report('loading keys', loaded / keys, (1_000 * loaded) / (performance.now() - startedMs))
    }
    throw new Error('the connection was closed during the load')
  }
  await Promise.all([write(), read()]).finally(() => socket.destroy())
}

/** Runs one Redis command on a connection of its own. */
export async function redisCall(port: number, ...words: string[]): Promise<string> {
  const connection = await RedisConnection.open(port)
  const reply = String(await connection.call(words).finally(() => connection.close()))
  if (reply.startsWith('-')) throw new Error(`${words[0]} returned ${reply}`)
  return reply
}
