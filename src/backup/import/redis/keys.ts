import { setMaxListeners } from 'node:events'
import { slotOf } from '../../../base/api/slot.ts'
import { RemoteError } from '../../../base/errors.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import type { KeyReader, Retry } from '../source.ts'
import { RedisConnection, type RedisEndpoint } from './connection.ts'
import { isKeyDenied, type RedisFeatures, RedisReader, type RedisSink } from './reader.ts'
import { ErrorReply } from './replies.ts'

export interface Master extends RedisFeatures {
  readonly endpoint: RedisEndpoint
  /** Identifies the process, if known. */
  readonly runId?: string | undefined
  /** Inclusive ranges. They change when slots move. */
  slots: readonly (readonly [from: number, to: number])[]
}

/** A function finds the endpoint for each new connection. */
type Readable = Omit<Master, 'endpoint'> & {
  readonly endpoint: RedisEndpoint | (() => Promise<RedisEndpoint>)
}

/** The COUNT of each SCAN, which Redis treats as a hint. */
const pageKeys = '1000'

/** Reads keys from a server that speaks RESP, or from the masters of a Redis Cluster. It replaces connections that fail. */
export class RedisKeys implements KeyReader {
  onReplaced: (error: Error) => void = () => {}
  private readonly masters: readonly Readable[]
  private readonly sourceOf: (database: number) => number | null
  private readonly closed = new AbortController()
  private readonly signal: AbortSignal
  private readonly connections = new Map<string, Promise<RedisConnection>>()

  /** `sourceOf` returns the server's number for a database, or null if the database is empty and need not exist. */
  constructor(
    masters: readonly Readable[],
    sourceOf: (database: number) => number | null,
    signal: AbortSignal,
  ) {
    this.masters = masters
    this.sourceOf = sourceOf
    this.signal = AbortSignal.any([signal, this.closed.signal])
    // Each connection listens.
    setMaxListeners(0, this.signal)
  }

  async *scan(database: number, retry: Retry, ...options: string[]): AsyncGenerator<Buffer[]> {
    const number = this.sourceOf(database)
    if (number === null) return
    for (const master of this.masters)
      for await (const [, names] of this.pagesOf(master, number, '0', retry, options)) yield names
  }

  /** Yields each page with the cursor that follows it. */
  async *pagesOf(
    master: Readable,
    number: number,
    from: string,
    retry: Retry,
    options: readonly string[] = [],
  ) {
    let cursor = from
    do {
      const [next, names] = (await retry(async () =>
        (await this.connectionTo(master, number)).sendOne('SCAN', cursor, 'COUNT', pageKeys, ...options),
      )) as [Buffer, Buffer[]]
      cursor = String(next)
      yield [cursor, names] as const
    } while (cursor !== '0')
  }

  async missing(database: number, names: readonly Buffer[]): Promise<Buffer[]> {
    if (this.sourceOf(database) === null) return [...names]
    const missing: Buffer[] = []
    for await (const [connection, , some] of this.byMaster(database, names))
      for (const [i, reply] of (await connection.send(some.map(name => ['EXISTS', name]))).entries()) {
        if (reply instanceof ErrorReply && !isKeyDenied(reply) && reply.code !== 'DAMAGED_KEY')
          throw connection.rejection(reply)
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
  connectionTo(master: Readable, number: number): Promise<RedisConnection> {
    const id = `${this.masters.indexOf(master)} ${number}`
    const open = () => this.open(master, number)
    const connection = this.connections.get(id)?.then(old => (old.hasFailed ? open() : old), open) ?? open()
    this.connections.set(id, connection)
    return connection
  }

  /** An address can lead to another process at any time, whose keys and cursors must not be mixed with the earlier ones. */
  private async open({ endpoint, runId }: Readable, database: number): Promise<RedisConnection> {
    const found = typeof endpoint === 'function' ? await endpoint() : endpoint
    const connection = await RedisConnection.open({ ...found, database }, this.signal)
    try {
      if (runId === undefined || String(await connection.sendOne('INFO', 'server')).includes(runId))
        return connection
      throw this.replaced(`${connection.address} has restarted, or is another server now`)
    } catch (error) {
      connection.close()
      throw error
    }
  }

  /** Returns the error for a source that these connections can no longer read. */
  replaced(why: string): Error {
    const error = new RemoteError('NOT_READY', why)
    this.onReplaced(error)
    return error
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
