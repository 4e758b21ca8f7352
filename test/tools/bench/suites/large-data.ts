/** The data of the large suite: directories of a stopped node, and the same keys in Redis. */
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { renameSync } from 'node:fs'
import { connect } from 'node:net'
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

/** Writes keys in scattered order through the Redis protocol. Their values are random base64 text. */
export async function loadKeys({ print, signal }: Context, port: number, keys: number): Promise<void> {
  const pool = randomBytes(3 << 20).toString('base64')
  const socket = connect({ port, host: '127.0.0.1', signal })
  const report = progressReporter(print)
  const startedMs = performance.now()
  const write = async () => {
    for (let i = 0; i < keys; ) {
      let text = ''
      for (const end = Math.min(keys, i + batchKeys); i < end; i++) {
        const key = keyOf(i)
        const at = (i * 7_919) % (pool.length - valueBytes)
        text += `*3\r\n$3\r\nSET\r\n$${keyBytes}\r\n${key}\r\n$${valueBytes}\r\n${pool.slice(at, at + valueBytes)}\r\n`
      }
      if (!socket.write(text, 'latin1')) await once(socket, 'drain')
    }
  }
  const read = async () => {
    let done = 0
    for await (const bytes of socket as AsyncIterable<Buffer>) {
      const errorAt = bytes.indexOf('-')
      if (errorAt >= 0) throw new Error(`SET returned ${bytes.toString('latin1', errorAt).split('\r')[0]}`)
      done += bytes.length
      if (done === keys * okBytes) return
      const loaded = done / okBytes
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
