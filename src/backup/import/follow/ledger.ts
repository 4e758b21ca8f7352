/**
 * What an import that follows its source stores in the destination, so that another process can resume it. The keys are in
 * the last database, where applications rarely see them:
 *
 * ```
 *  roundhouse:import:ID          hash: source, lineage, flushes, owner, position, drained, finish, result
 *  roundhouse:import:ID:SPACE    set: the names that were copied into a database, or into a space of the source's choice
 * ```
 *
 * A name is added before its data is written and removed after its data is deleted. Nothing else is ever deleted, and a key
 * only while it has the mark that shows that no client has written it (core/commands/keys/marks.ts).
 * The ID comes from the source's address, which proves nothing about the server behind it: see continuation.ts.
 */
import { createHash, randomBytes } from 'node:crypto'
import { databaseCount, isDatabase } from '../../../base/api/databases.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { partsOf, sum } from '../../../base/lib/lists.ts'
import type { Client } from '../../../client/client.ts'
import type { Page } from '../../../client/commands/reply.ts'
import type { Retry } from '../source.ts'
import { Fingerprints } from './fingerprints.ts'

export const ledgerDatabase = databaseCount - 1
const prefix = 'roundhouse:import:'
/** How long the ledger outlives a completed import. */
const retainedMs = 24 * 3_600_000
const namesPerCall = 4_000
/** The names in memory, in all databases. */
const knownMax = 3_000_000

export const isReserved = (database: number, name: Buffer) =>
  database === ledgerDatabase && name.toString('latin1', 0, prefix.length) === prefix

type Space = number | string
/** `finish` is set while `import --finish` waits for a response, and `result` has the report that it prints. */
type Field = 'position' | 'lineage' | 'flushes' | 'finish' | 'result'

export class Ledger {
  readonly source: string
  private readonly client: Client<Buffer>
  private readonly key: string
  private readonly owner = randomBytes(8).toString('hex')
  /**
   * The names of a database once they are loaded, unless they are too many. A lookup for each change would make the ledger's
   * shard the bottleneck. After a failed call, this can lack a name that the ledger has, but only one whose key is not written.
   */
  private readonly known = new Map<Space, Fingerprints>()
  private readonly loads = new Map<Space, Promise<void>>()

  /** `client` must use `ledgerDatabase`. */
  constructor(client: Client<Buffer>, source: string) {
    this.client = client
    this.source = source
    // The key is also a pattern for SCAN, so it must have no special characters.
    this.key = prefix + createHash('sha256').update(source).digest('hex').slice(0, 16)
  }

  /** Returns the ledgers of all other imports. */
  async others(): Promise<Ledger[]> {
    const keys = (await this.keysWith(prefix)).filter(({ length }) => length === this.key.length)
    const sources = await Promise.all(keys.map(key => this.client.hget(key, 'source')))
    return sources
      .filter(source => source !== null && String(source) !== this.source)
      .map(source => new Ledger(this.client, String(source)))
  }

  async state(): Promise<'none' | 'interrupted' | 'drained'> {
    const [owner, drained] = await this.client.hmget(this.key, 'owner', 'drained')
    if (drained !== null) return 'drained'
    // After a run that recorded no name, whatever the destination has belongs to others.
    return owner !== null && (await this.keysWith(`${this.key}:`)).length > 0 ? 'interrupted' : 'none'
  }

  /** Takes over from any earlier process, and returns the position that it stored. It forgets the names in `released`. */
  async claim(released: readonly Space[]): Promise<string | null> {
    // After a drain, clients may have changed the destination, so everything must be copied again.
    const obsolete = (await this.state()) === 'drained' ? ['position'] : []
    await this.client.atomic([
      ['HSET', this.key, 'source', this.source, 'owner', this.owner],
      ['HDEL', this.key, 'drained', 'finish', 'result', ...obsolete],
      ...released.map(space => ['UNLINK', `${this.key}:${space}`] as const),
      ...(await this.keysWith(this.key)).map(key => ['PERSIST', key] as const),
    ])
    return await this.get('position')
  }

  async get(field: Field | 'owner' | 'drained'): Promise<string | null> {
    return (await this.client.hget(this.key, field))?.toString() ?? null
  }

  async set(field: Field, value: string | null): Promise<void> {
    await (value === null
      ? this.client.run('HDEL', this.key, field)
      : this.client.run('HSET', this.key, field, value))
  }

  /** Throws IMPORT if the ledger no longer belongs to this process. */
  async requireOwner(): Promise<void> {
    const owner = await this.get('owner')
    if (owner === this.owner) return
    const why =
      owner === null
        ? `the import's state was deleted from database ${ledgerDatabase} of the destination; start the import again`
        : 'another process has taken over this import'
    throw new RoundhouseError('IMPORT', { source: this.source, why })
  }

  /** The databases that any run has copied keys into. */
  async databases(): Promise<number[]> {
    const keys = await this.keysWith(`${this.key}:`)
    return keys.map(key => Number(String(key).slice(this.key.length + 1))).filter(isDatabase)
  }

  async markDrained(): Promise<void> {
    await this.requireOwner()
    await this.client.atomic([
      ['HSET', this.key, 'drained', new Date().toISOString()],
      ...(await this.keysWith(this.key)).map(key => ['PEXPIRE', key, retainedMs] as const),
    ])
  }

  async add(space: Space, names: readonly Buffer[]): Promise<void> {
    for (const some of partsOf(names, namesPerCall)) await this.client.sadd(`${this.key}:${space}`, ...some)
    if (!this.fits(names.length)) this.known.delete(space)
    for (const name of names) this.known.get(space)?.add(name)
  }

  async remove(space: Space, names: readonly Buffer[]): Promise<void> {
    for (const name of names) this.known.get(space)?.delete(name)
    for (const some of partsOf(names, namesPerCall))
      await this.client.run('SREM', `${this.key}:${space}`, ...some)
  }

  /** Returns the names that were copied. While the first call for a database runs, its names must not change. */
  async among(space: Space, names: readonly Buffer[]): Promise<Buffer[]> {
    if (typeof space === 'number' && !this.loads.has(space)) this.loads.set(space, this.load(space))
    await this.loads.get(space)?.catch(error => {
      this.loads.delete(space)
      throw error
    })
    const known = this.known.get(space)
    if (known !== undefined) return names.filter(name => known.has(name))
    const copied: Buffer[] = []
    for (const some of partsOf(names, namesPerCall)) {
      const isMember = await this.client.smismember(`${this.key}:${space}`, ...some)
      copied.push(...some.filter((_, i) => isMember[i]))
    }
    return copied
  }

  pages(space: Space, retry: Retry = work => work()): AsyncGenerator<Buffer[]> {
    return this.scan(cursor =>
      retry(() => this.client.run('SSCAN', `${this.key}:${space}`, cursor, 'COUNT', 1_000)),
    )
  }

  private async load(database: number): Promise<void> {
    if (!this.fits(Number(await this.client.run('SCARD', `${this.key}:${database}`)))) return
    const known = new Fingerprints()
    for await (const page of this.pages(database)) for (const name of page) known.add(name)
    this.known.set(database, known)
  }

  private fits(more: number): boolean {
    return more + sum(Array.from(this.known.values(), ({ size }) => size)) <= knownMax
  }

  private async keysWith(start: string): Promise<Buffer[]> {
    const keys: Buffer[] = []
    for await (const page of this.scan(cursor => this.client.run('SCAN', cursor, 'MATCH', `${start}*`)))
      keys.push(...page)
    return keys
  }

  private async *scan(read: (cursor: string) => Promise<unknown>): AsyncGenerator<Buffer[]> {
    let cursor = '0'
    do {
      const page = (await read(cursor)) as Page<Buffer>
      if (page.items.length > 0) yield page.items as Buffer[]
      cursor = page.cursor
    } while (cursor !== '0')
  }
}
