/** Finds the damaged keys, consumer groups and partitions of a shard, page by page (keyspace/check.ts). */
import type { CheckCursor, CheckPage, Owner } from '../../../core/commands/server/check-shard.ts'

export type ReadPage = (cursor: CheckCursor | null) => Promise<CheckPage>

export interface Damage extends Pick<Owner, 'kind' | 'database' | 'name'> {
  /** Null if its only problem is that it shares its rows. */
  readonly why: string | null
  /** Deleting one of them also deletes the rows of the other. */
  sharedWith: Pick<Owner, 'kind' | 'name'> | null
}

export async function findDamage(read: ReadPage): Promise<Damage[]> {
  const found = new Map<string, Damage>()
  const note = ({ kind, database, name, damage: why }: Owner) => {
    const id = `${kind} ${database} ${name}`
    if (!found.has(id)) found.set(id, { kind, database, name, why, sharedWith: null })
    return found.get(id)!
  }
  // A shard can have millions of collections, so the first pass keeps only a number for each.
  const fingerprints: number[] = []
  for await (const { owners } of pages(read))
    for (const owner of owners) {
      if (owner.damage !== null) note(owner)
      if (owner.generation !== null) fingerprints.push(fingerprintOf(owner))
    }
  const repeated = new Set(
    Float64Array.from(fingerprints)
      .sort()
      .filter((each, i, all) => each === all[i - 1]),
  )
  if (repeated.size === 0) return [...found.values()]

  const seen = new Map<string, { readonly owner: Owner; readonly atRevision: number }>()
  for await (const { owners, revision } of pages(read))
    for (const owner of owners) {
      if (owner.generation === null || !repeated.has(fingerprintOf(owner))) continue
      const id = `${owner.database} ${owner.generation}`
      const earlier = seen.get(id)
      seen.set(id, { owner, atRevision: revision })
      // A key that has changed since the earlier page may be the same one, renamed.
      if (earlier === undefined || owner.revision > earlier.atRevision) continue
      note(owner).sharedWith = earlier.owner
      note(earlier.owner).sharedWith = owner
    }
  return [...found.values()]
}

async function* pages(read: ReadPage): AsyncGenerator<CheckPage> {
  for (let page = await read(null); ; page = await read(page.next)) {
    yield page
    if (page.next === null) return
  }
}

/** Equal generations of a database have equal fingerprints, and others rarely do. */
function fingerprintOf({ database, generation }: Owner): number {
  const bytes = Buffer.from(generation!, 'latin1')
  return (bytes.readUInt32BE(4) * 65_537 + bytes.readUInt32BE(8)) * 16 + database
}
