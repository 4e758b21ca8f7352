/**
 * What an import that follows its source stores in the destination, so that another process can resume it. The keys are in
 * the last database, where applications rarely see them:
 *
 * ```
 *  roundhouse:import:ID          hash: source, lineage, flushes, owner, position, drained, finish, result
 *  roundhouse:import:ID:SET      set: the names of what was copied, such as streams
 *  roundhouse:import:ID:#TABLE   hash: names with a value each, such as the keys of one database (copied-keys.ts)
 * ```
 *
 * A name is added before its data is written and removed after its data is deleted. Nothing else is ever deleted, and a key
 * only while it has the mark that shows that no client has written it (core/commands/keys/marks.ts).
 * The ID comes from the source's address, which proves nothing about the server behind it: see continuation.ts.
 */
import { randomBytes } from 'node:crypto'
import { databaseCount, isDatabase } from '../../../base/api/databases.ts'
import { importError } from '../../../base/errors.ts'
import { sha256Hex } from '../../../base/lib/digest.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import type { Client } from '../../../client/client.ts'
import type { Retry } from '../source.ts'

export const ledgerDatabase = databaseCount - 1
const prefix = 'roundhouse:import:'
/** How long the ledger outlives a completed import. */
const retainedMs = 24 * 3_600_000
const namesPerCall = 4_000

export const isReserved = (database: number, name: Buffer) =>
  database === ledgerDatabase && name.toString('latin1', 0, prefix.length) === prefix

type NameSet = 'streams' | 'fences' | 'staged' | 'batches'
/** A number is a database. */
type Table = number | 'objects' | 'own writes'
/** `finish` is set while `import --finish` waits for a response, and `result` has the report that it prints. */
type Field = 'position' | 'lineage' | 'flushes' | 'finish' | 'result'

export class Ledger {
  readonly source: string
  private readonly client: Client<Buffer>
  private readonly key: string
  private readonly owner = randomBytes(8).toString('hex')

  /** `client` must use `ledgerDatabase`. */
  constructor(client: Client<Buffer>, source: string) {
    this.client = client
    this.source = source
    // The key is also a pattern for SCAN, so it must have no special characters.
    this.key = prefix + sha256Hex(source, 16)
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
  async claim(released: readonly number[]): Promise<string | null> {
    // After a drain, clients may have changed the destination, so everything must be copied again.
    const obsolete = (await this.state()) === 'drained' ? ['position'] : []
    await this.client.atomic([
      ['HSET', this.key, 'source', this.source, 'owner', this.owner],
      ['HDEL', this.key, 'drained', 'finish', 'result', ...obsolete],
      ...released.map(database => ['UNLINK', `${this.key}:#${database}`] as const),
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
    throw importError(this.source, why)
  }

  /** The databases that any run has copied keys into. */
  async databases(): Promise<number[]> {
    const keys = await this.keysWith(`${this.key}:#`)
    return keys.map(key => Number(String(key).split('#')[1])).filter(isDatabase)
  }

  async markDrained(): Promise<void> {
    await this.requireOwner()
    await this.client.atomic([
      ['HSET', this.key, 'drained', new Date().toISOString()],
      ...(await this.keysWith(this.key)).map(key => ['PEXPIRE', key, retainedMs] as const),
    ])
  }

  async add(set: NameSet, names: readonly Buffer[]): Promise<void> {
    for (const some of partsOf(names, namesPerCall)) await this.client.sadd(`${this.key}:${set}`, ...some)
  }

  async remove(set: NameSet, names: readonly Buffer[]): Promise<void> {
    for (const some of partsOf(names, namesPerCall)) await this.client.srem(`${this.key}:${set}`, ...some)
  }

  namesIn(set: NameSet): Promise<Buffer[]> {
    return this.all(cursor => this.client.run('SSCAN', `${this.key}:${set}`, cursor, 'COUNT', 1_000))
  }

  /** A null value removes its name. */
  async put(
    table: Table,
    entries: readonly (readonly [name: Buffer, value: string | null])[],
  ): Promise<void> {
    for (const some of partsOf(entries, namesPerCall)) {
      const added = some.flatMap(([name, value]) => (value === null ? [] : [name, value]))
      const removed = some.flatMap(([name, value]) => (value === null ? [name] : []))
      if (added.length > 0) await this.client.run('HSET', `${this.key}:#${table}`, ...added)
      if (removed.length > 0) await this.client.run('HDEL', `${this.key}:#${table}`, ...removed)
    }
  }

  async valuesOf(table: Table, names: readonly Buffer[]): Promise<(string | undefined)[]> {
    const values: (Buffer | null)[] = []
    for (const some of partsOf(names, namesPerCall))
      values.push(...(await this.client.hmget(`${this.key}:#${table}`, ...some)))
    return values.map(each => each?.toString())
  }

  /** Yields the names of a table. */
  pages(table: Table, retry: Retry = work => work()): AsyncGenerator<Buffer[]> {
    const key = `${this.key}:#${table}`
    return pagesOf(cursor => retry(() => this.client.run('HSCAN', key, cursor, 'COUNT', 1_000, 'NOVALUES')))
  }

  private keysWith(start: string): Promise<Buffer[]> {
    return this.all(cursor => this.client.run('SCAN', cursor, 'MATCH', `${start}*`))
  }

  private async all(read: (cursor: string) => Promise<unknown>): Promise<Buffer[]> {
    const names: Buffer[] = []
    for await (const page of pagesOf(read)) names.push(...page)
    return names
  }
}

/** Yields the pages of a command with a cursor, except empty ones. */
export async function* pagesOf<Item = Buffer>(
  read: (cursor: string) => Promise<unknown>,
): AsyncGenerator<Item[]> {
  let cursor = '0'
  do {
    const page = (await read(cursor)) as { cursor: string; items: Item[] }
    if (page.items.length > 0) yield page.items
    cursor = page.cursor
  } while (cursor !== '0')
}
