/** Digests of everything that the endurance run has stored, to compare a cluster with its restored copy. */
import { createHash, type Hash } from 'node:crypto'
import { connect } from '../../src/client/entry.ts'
import { groupOffsetsOf } from '../compatibility/contents.ts'
import { topicsGroup } from './topics.ts'
import { callMsMax } from './traffic.ts'

/** Digests by the name of a key, partition or group. */
export type Contents = ReadonlyMap<string, string>

const keysInFlight = 256
/** The command that reads a type, and its arguments after the key. */
const readers: Readonly<Record<string, readonly [string, ...string[]]>> = {
  string: ['GET'],
  hash: ['HGETALL'],
  list: ['LRANGE', '0', '-1'],
  set: ['SMEMBERS'],
  zset: ['ZRANGE', '0', '-1', 'WITHSCORES'],
  stream: ['XRANGE', '-', '+'],
}

const digestOf = (value: unknown) => createHash('sha1').update(JSON.stringify(value)).digest('hex')

/** Keys that expire before `aliveAtMs` are left out, because they may be gone when the copy is read. */
export async function contentsOf(address: string, aliveAtMs: number): Promise<Contents> {
  const contents = new Map<string, string>()
  for (const database of [0, 1]) {
    const client = await connect({ addresses: [address], database, timeout: callMsMax })
    const readKey = async (key: string) => {
      const expiresAtMs = Number(await client.run('PEXPIRETIME', key))
      if (expiresAtMs !== -1 && expiresAtMs < aliveAtMs) return
      const type = String(await client.run('TYPE', key))
      const [command, ...args] = readers[type]!
      const value = await client.buffers.run(command, key, ...args)
      contents.set(`key ${key} of database ${database}`, digestOf([type, expiresAtMs, value]))
    }
    const keys = (await client.run('KEYS', '*')) as string[]
    while (keys.length > 0) await Promise.all(keys.splice(0, keysInFlight).map(readKey))
    await client.close()
  }
  const client = await connect({ addresses: [address], timeout: callMsMax })
  for (const { name, partitions } of await client.streams.list()) {
    const hashes: Hash[] = Array.from({ length: partitions }, () => createHash('sha1'))
    for await (const { partition, offset, key, value, timestampMs } of client.consume(name))
      hashes[partition]!.update(JSON.stringify([offset, key, value, timestampMs]))
    for (const [partition, hash] of hashes.entries())
      contents.set(`partition ${name}/${partition}`, hash.digest('hex'))
  }
  for (const { stream, partition, offset } of await groupOffsetsOf(client, topicsGroup))
    contents.set(`offset of group ${topicsGroup} in ${stream}/${partition}`, offset)
  await client.close()
  return contents
}

export function differences(original: Contents, copy: Contents): string[] {
  return [...new Set([...original.keys(), ...copy.keys()])]
    .filter(name => original.get(name) !== copy.get(name))
    .map(name => `${name} ${!copy.has(name) ? 'is missing' : original.has(name) ? 'differs' : 'is extra'}`)
}
