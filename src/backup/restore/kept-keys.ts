import { decodeHeader, type Header, prefixes } from '../../core/keyspace/rows/rows.ts'
import { RowCursor } from '../format/row-cursor.ts'

export interface KeptKey {
  readonly database: number
  readonly name: Buffer
}

interface BatchKey extends KeptKey {
  readonly type: Header['type']
  readonly row: Buffer
}

/** Returns how many keys of a batch the cluster has. */
export type CountExisting = (batch: Buffer) => Promise<number>

export function keysIn(batch: Buffer): BatchKey[] {
  const keys: BatchKey[] = []
  for (const cursor = new RowCursor(batch, 'a batch'); cursor.next(); ) {
    if (batch[cursor.namespaceAt] !== prefixes.header.charCodeAt(0)) continue
    const { database, name, value, start, end } = cursor
    keys.push({ database, name, type: decodeHeader(value, false).type, row: batch.subarray(start, end) })
  }
  return keys
}

export const rowsOf = (keys: readonly BatchKey[]) => Buffer.concat(keys.map(({ row }) => row))

/** The limit is per type, so that the hashes of a queue's jobs cannot crowd out the list that schedules them. */
const namesPerTypeMax = 1_000

/** The names of the keys that existed, so that a restore has left out what the backup has for them. */
export class KeptKeys {
  /** By the type that the key has in the backup. */
  readonly byType = new Map<Header['type'], KeptKey[]>()
  /** A shard has started over, so some of the keys may be those that the restore itself has written. */
  mayHaveOwn = false
  private readonly known = new Set<string>()

  add(type: Header['type'], database: number, name: Buffer): void {
    const id = `${database} ${name.toString('latin1')}`
    if (this.isFull(type) || this.known.has(id)) return
    this.known.add(id)
    if (!this.byType.has(type)) this.byType.set(type, [])
    this.byType.get(type)!.push({ database, name: Buffer.from(name) })
  }

  /** Adds the keys of a batch that exist. A shard only counts those, so the batch is halved until all of a part exist, or none. */
  async addExisting(batch: Buffer, countExisting: CountExisting): Promise<void> {
    const search = async (given: BatchKey[]): Promise<void> => {
      const part = given.filter(({ type }) => !this.isFull(type))
      const found = part.length === 0 ? 0 : await countExisting(rowsOf(part))
      if (found === part.length) for (const { type, database, name } of part) this.add(type, database, name)
      else if (found > 0) await Promise.all([part.splice(0, part.length >> 1), part].map(search))
    }
    await search(keysIn(batch))
  }

  private isFull(type: Header['type']): boolean {
    return (this.byType.get(type)?.length ?? 0) >= namesPerTypeMax
  }
}
