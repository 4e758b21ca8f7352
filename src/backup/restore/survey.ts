/** Compares the selected keys of a backup with those of the cluster, database by database, and changes nothing. */

import { crc32 } from '../../base/lib/crc.ts'
import { groupBy, sum } from '../../base/lib/lists.ts'
import type { Filter } from './filter.ts'
import { type CountExisting, KeptKeys, keysIn, rowsOf } from './kept-keys.ts'
import type { KeyImage } from './keys/key-image.ts'
import { type Restored, type RestoreOptions, type RestoreTarget, restore } from './restore.ts'
import type { StreamsSource } from './streams/ports.ts'

/** The selected keys of one database of the cluster. Keys of the backup that have expired count as missing there. */
export interface Comparison {
  readonly database: number
  readonly onlySaved: number
  readonly both: number
  readonly onlyCurrent: number
  /** Those among `both` that are not strings in the backup. */
  readonly collections: number
  /** Some of `onlyCurrent`. */
  readonly currentNames: readonly Buffer[]
  /** Some of `collections`. */
  readonly collectionNames: readonly Buffer[]
}

export interface Survey {
  /** What `--overwrite` would do. */
  readonly report: Restored
  /** The databases that have a selected key on either side. */
  readonly databases: readonly Comparison[]
}

interface Tally {
  readonly database: number
  readonly isCollection: boolean
  readonly saved: number
  readonly existing: number
}

const namesMax = 5
/** The size of the set of the backup's names. A collision can only keep a name from being shown. */
const nameBits = 2 ** 27

/** `databases` are those of the cluster that are compared. */
export async function survey(
  { storage, manifest }: StreamsSource,
  target: RestoreTarget,
  options: RestoreOptions,
  filter: Filter,
  databases: readonly number[],
): Promise<Survey> {
  const savedNames = new Uint8Array(nameBits / 8)
  const bitOf = (database: number, name: Buffer) => ((crc32(name) ^ database) >>> 0) % nameBits
  const collections = new KeptKeys()
  const shards = new Map<number, { readonly image: KeyImage; readonly tallies: Map<string, Tally> }>()
  const onKeys = async (image: KeyImage, batch: Buffer, countExisting: CountExisting) => {
    // A shard that starts over has a new image.
    if (shards.get(image.shard)?.image !== image) shards.set(image.shard, { image, tallies: new Map() })
    const { tallies } = shards.get(image.shard)!
    for (const [kind, keys] of groupBy(keysIn(batch), key => `${key.database} ${key.type === 'string'}`)) {
      const [{ database, type }, rows] = [keys[0]!, rowsOf(keys)]
      for (const bit of keys.map(({ name }) => bitOf(database, name)))
        savedNames[bit >>> 3]! |= 1 << (bit & 7)
      const [found, isCollection] = [await countExisting(rows), type !== 'string']
      const { saved = 0, existing = 0 } = tallies.get(kind) ?? {}
      tallies.set(kind, { database, isCollection, saved: saved + keys.length, existing: existing + found })
      const isShort = namesIn(collections, database).length < namesMax
      if (isCollection && found > 0 && isShort) await collections.addExisting(rows, countExisting)
    }
  }
  const dryRun = { ...options, rule: 'overwrite', isDryRun: true, onProgress: () => {}, onKeys } as const
  const report = await restore(storage, manifest, target, dryRun)

  const all = [...shards.values()].flatMap(({ tallies }) => [...tallies.values()])
  const compared: Comparison[] = []
  for (const database of databases.filter(each => !report.skippedDatabases.includes(each))) {
    const currentNames: Buffer[] = []
    let [current, surelyNew] = [0, 0]
    for (const prefix of filter.newPrefixes)
      for await (const name of target.keysWith(prefix, database)) {
        current++
        const bit = bitOf(database, name)
        const isNew = (savedNames[bit >>> 3]! & (1 << (bit & 7))) === 0
        if (isNew && surelyNew++ < namesMax) currentNames.push(Buffer.from(name))
      }
    const own = all.filter(each => each.database === database)
    const both = sum(own.map(({ existing }) => existing))
    const saved = sum(own.map(each => each.saved))
    if (saved + current === 0) continue
    compared.push({
      database,
      onlySaved: saved - both,
      both,
      // Clients may have deleted keys between the two passes.
      onlyCurrent: Math.max(current - both, surelyNew),
      collections: sum(own.map(({ isCollection, existing }) => (isCollection ? existing : 0))),
      currentNames,
      collectionNames: namesIn(collections, database).slice(0, namesMax),
    })
  }
  return { report, databases: compared }
}

function namesIn({ byType }: KeptKeys, database: number): Buffer[] {
  return [...byType.values()].flat().flatMap(key => (key.database === database ? [key.name] : []))
}
