import { setMaxListeners } from 'node:events'
import { slotOf } from '../../api/slot.ts'
import { RemoteError } from '../../errors.ts'
import { groupBy } from '../../lib/lists.ts'
import type { KeyReader } from '../source.ts'
import { RedisConnection, type RedisEndpoint } from './connection.ts'
import { type RedisFeatures, RedisReader, type RedisSink } from './reader.ts'
import { ErrorReply } from './replies.ts'

export interface Master extends RedisFeatures {
  readonly endpoint: RedisEndpoint
  /** Inclusive ranges. */
  readonly slots: readonly (readonly [from: number, to: number])[]
}

/** The COUNT of each SCAN, which Redis treats as a hint. */
const pageKeys = '1000'

/** Reads keys from a server that speaks RESP, or from the masters of a Redis Cluster. */
export class RedisKeys implements KeyReader {
  private readonly masters: readonly Master[]
  private readonly sourceOf: (database: number) => number | null
  private readonly closed = new AbortController()
  private readonly signal: AbortSignal
  private readonly connections = new Map<string, Promise<RedisConnection>>()

  /** `sourceOf` returns the server's number for a database, or null if the database is empty and need not exist. */
  constructor(
    masters: readonly Master[],
    sourceOf: (database: number) => number | null,
    signal: AbortSignal,
  ) {
    this.masters = masters
    this.sourceOf = sourceOf
    this.signal = AbortSignal.any([signal, this.closed.signal])
    // Each connection listens.
    setMaxListeners(0, this.signal)
  }

  async *scan(database: number, ...options: string[]): AsyncGenerator<Buffer[]> {
    const number = this.sourceOf(database)
    if (number === null) return
    for (const master of this.masters) {
      const connection = await this.connectionTo(master, number)
      let cursor = '0'
      do {
        const reply = await connection.sendOne('SCAN', cursor, 'COUNT', pageKeys, ...options)
        const [next, names] = reply as [Buffer, Buffer[]]
        yield names
        cursor = String(next)
      } while (cursor !== '0')
    }
  }

  async missing(database: number, names: readonly Buffer[]): Promise<Buffer[]> {
    if (this.sourceOf(database) === null) return [...names]
    const missing: Buffer[] = []
    for await (const [connection, , some] of this.byMaster(database, names))
      for (const [i, reply] of (await connection.send(some.map(name => ['EXISTS', name]))).entries()) {
        if (reply instanceof ErrorReply) throw connection.rejection(reply)
        if (reply === 0) missing.push(some[i]!)
      }
    return missing
  }

  async read(database: number, names: readonly Buffer[], sink: RedisSink): Promise<void> {
    for await (const [connection, master, some] of this.byMaster(database, names))
      await new RedisReader(connection, master, sink).read(some)
  }

  close(): void {
    this.closed.abort(new Error('closed'))
  }

  /** `number` is the server's number of the database. */
  connectionTo(master: Master, number: number): Promise<RedisConnection> {
    const id = `${this.masters.indexOf(master)} ${number}`
    if (!this.connections.has(id))
      this.connections.set(id, RedisConnection.open({ ...master.endpoint, database: number }, this.signal))
    return this.connections.get(id)!
  }

  private async *byMaster(database: number, names: readonly Buffer[]) {
    const number = this.sourceOf(database)
    if (number === null) return
    const groups = groupBy(names, name => {
      const slot = slotOf(name)
      const master = this.masters.find(({ slots }) => slots.some(([from, to]) => from <= slot && slot <= to))
      if (master === undefined)
        throw new RemoteError('NOT_READY', `no node of the source serves slot ${slot}`)
      return master
    })
    for (const [master, some] of groups)
      yield [await this.connectionTo(master, number), master, some] as const
  }
}
