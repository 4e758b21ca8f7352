import { quote } from '../../base/lib/bytes.ts'
import { amount } from '../../base/lib/plural.ts'
import { databasesOf } from '../format/manifest.ts'
import { Filter } from './filter.ts'
import { isOf, parseNote } from './note.ts'
import { hasKeysWith, type Restored, type RestoreOptions, type RestoreTarget } from './restore.ts'
import type { StreamsSource } from './streams/ports.ts'
import { type Comparison, survey } from './survey.ts'

export interface Mixes {
  /** One sentence for each such database. */
  readonly notices: readonly string[]
  /** Throws BACKUP if the restore has left out a collection that a client created after the check. */
  confirm(report: Restored): void
}

const advice =
  '--rewind also deletes the newer keys, and --database with --into-database restores beside them'

/** Throws BACKUP if such a database has a collection on both sides. */
export async function checkMixes(
  source: StreamsSource,
  target: RestoreTarget,
  options: RestoreOptions,
): Promise<Mixes> {
  const failure = (why: string) => source.storage.rejection(`${why}; ${advice}`)
  // The first run has checked this, and the keys that it has written would pass for current ones.
  if (isOf(parseNote(await target.readNote()), source.manifest, options)) return { notices: [], confirm() {} }
  const filter = new Filter(options)
  const databases = await compare(source, target, options, filter)
  const sidesOf = ({ onlySaved, both, onlyCurrent }: Comparison) =>
    options.rule === 'overwrite'
      ? { old: onlySaved + both, current: onlyCurrent }
      : { old: onlySaved, current: onlyCurrent + both }
  const textOf = (each: Comparison, current = amount(sidesOf(each).current, 'current key')) =>
    `database ${each.database} would mix ${amount(sidesOf(each).old, 'key')} of the backup with ${current}`
  const changed = databases.filter(each => sidesOf(each).old > 0)
  const mixed = changed.filter(each => sidesOf(each).current > 0)
  if (mixed.some(({ collections }) => collections > 0)) {
    const reasons = mixed.map(each => {
      const names = each.collectionNames.map(name => quote(name)).join(', ')
      const shared = `, and both have ${amount(each.collections, 'collection')}${names && `, such as ${names}`}`
      return textOf(each) + (each.collections === 0 ? '' : shared)
    })
    throw failure(`not restored because ${reasons.join('; ')}`)
  }
  const notices = mixed.map(each => textOf(each))
  // The operator has chosen to leave these keys, so they stop nothing.
  for (const each of filter.newPrefixes.includes('') ? [] : changed) {
    const others = (await target.keyCountOf(each.database)) - each.both - each.onlyCurrent
    if (others > 0) notices.push(textOf(each, `${amount(others, 'current key')} outside the selection`))
  }
  return {
    notices,
    confirm({ keys, keptKeys }) {
      if (keys === 0 || keptKeys.mayHaveOwn) return
      const isKnown = (database: number) =>
        databases.some(each => each.database === database && each.collections > 0)
      const late = [...keptKeys.byType]
        .flatMap(([type, kept]) => (type === 'string' ? [] : kept))
        .find(({ database }) => !isKnown(database))
      if (late !== undefined)
        throw failure(
          `database ${late.database} now mixes old and new keys, because a client created ${quote(late.name)} during the restore`,
        )
    },
  }
}

/** Compares the databases that have a selected key now. */
async function compare(
  source: StreamsSource,
  target: RestoreTarget,
  options: RestoreOptions,
  filter: Filter,
) {
  // Without a rule, the restore itself stops at any selected key that exists.
  if (options.rule === 'reject') return []
  const used: number[] = []
  for (const database of [0, ...databasesOf(source.manifest.shards)].filter(each => filter.hasKeysIn(each))) {
    const into = filter.databaseFor(database)
    const found = await Promise.all(filter.newPrefixes.map(prefix => hasKeysWith(target, prefix, into)))
    if (found.includes(true)) used.push(into)
  }
  return used.length === 0 ? [] : (await survey(source, target, options, filter, used)).databases
}
