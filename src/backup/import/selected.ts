/** Narrows a source to the keys that a filter selects. Everything outside sees only their names in the destination. */

import { limits } from '../../core/keyspace/limits.ts'
import type { Filter } from '../restore/filter.ts'
import type { ChangeSource, Changes, KeyReader } from './source.ts'

export function selectedSource(source: ChangeSource, filter: Filter): ChangeSource {
  if (filter.isAll) return source
  const subscribe: ChangeSource['subscribe'] = async (changes, position, signal) => {
    const key: Changes['key'] = (database, name) => {
      const renamed = filter.key(name, database)
      if (renamed !== null) changes.key(database, renamed)
    }
    const keys: Changes['keys'] = (database, names, after) =>
      changes.keys(database, selected(filter, database, names), after)
    const from = await source.subscribe({ ...changes, key, keys }, position, signal)
    return { ...from, ...selectedKeys(from, filter) }
  }
  return { databases: source.databases, subscribe }
}

const selected = (filter: Filter, database: number, names: readonly Buffer[]) =>
  names.flatMap(name => filter.key(name, database) ?? [])

/** A name that the filter cannot produce is never `missing`, so it is neither deleted nor reported. */
export function selectedKeys(keys: KeyReader, filter: Filter): KeyReader {
  if (filter.isAll) return keys
  const originals = (database: number, names: readonly Buffer[]) =>
    names.flatMap(name => filter.original(name, database) ?? [])
  return {
    async *scan(database, retry) {
      for await (const page of keys.scan(database, retry)) yield selected(filter, database, page)
    },
    missing: async (database, names) =>
      selected(filter, database, await keys.missing(database, originals(database, names))),
    read: (database, names, sink) => {
      const renamed = (name: Buffer) => filter.key(name, database)!
      return keys.read(database, originals(database, names), {
        add: async part => {
          const key = renamed(part.key)
          if (key.length > 0 && key.length <= limits.keyBytesMax) await sink.add({ ...part, key })
          else sink.leaveOut(key, `whose new name is empty or over ${limits.keyBytesMax} bytes`)
        },
        abandon: () => sink.abandon(),
        leaveOut: (key, reason) => sink.leaveOut(renamed(key), reason),
        ...(sink.defer && { defer: key => sink.defer!(renamed(key)) }),
      })
    },
    confirm: async () => await keys.confirm?.(),
    close: () => keys.close(),
  }
}
