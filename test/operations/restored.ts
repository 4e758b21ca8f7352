/** What a restore or an import does to the model. */

import type { Copy, Model, Value } from './model.ts'
import { type Item, itemOf, nameOf } from './state.ts'
import type { ExpectedStream } from './stream-model.ts'

export interface Selection {
  readonly flags: string
  /** Returns what a key or geo object is restored as, or null if it is not selected. */
  item(item: Item & { readonly kind: 'key' | 'geo' }): Item | null
  stream(name: string): string | null
}

export const everything: Selection = { flags: '', item: item => item, stream: name => name }

export const allKeys: Selection = { flags: '--keys', item: item => item, stream: () => null }

export const someKeys = (prefix: string | null, database: number | null, as: string | null): Selection => ({
  flags: [prefix && `--prefix ${prefix}`, database !== null && `--database ${database}`, as && `--as ${as}`]
    .filter(Boolean)
    .join(' '),
  item(item) {
    if (
      item.kind !== 'key' ||
      !item.key.startsWith(prefix ?? '') ||
      item.database !== (database ?? item.database)
    )
      return null
    return as === null ? item : { ...item, key: as + item.key.slice(prefix?.length ?? 0) }
  },
  stream: () => null,
})

export const oneStream = (name: string, as: string | null): Selection => ({
  flags: `--stream ${name}${as === null ? '' : ` --as ${as}`}`,
  item: () => null,
  stream: each => (each === name ? (as ?? name) : null),
})

/** The selected part of a copy, under the names that it is restored as. */
export interface Selected {
  /** A null among the values means that the copy may not have the item. */
  readonly values: ReadonlyMap<string, readonly Value[]>
  readonly streams: ReadonlyMap<string, ExpectedStream>
}

export function select(copy: Copy, selection: Selection): Selected {
  const values = [...copy.values()].flatMap(([name, saved]) => {
    const item = itemOf(name)
    const target = item.kind === 'offset' ? selection.stream(item.stream) : selection.item(item)
    if (target === null) return []
    return [
      [nameOf(typeof target === 'string' ? ({ ...item, stream: target } as Item) : target), saved] as const,
    ]
  })
  const streams = [...copy.streams].flatMap(([name, stream]) => {
    const target = selection.stream(name)
    return target === null ? [] : [[target, stream] as const]
  })
  return { values: new Map(values), streams: new Map(streams) }
}

export interface Rule {
  readonly overwrites: boolean
  /** A stream that has never had a record does not count as existing. */
  readonly replacesEmptyStreams: boolean
  /** The command has not finished, so each item and each stream is either restored or unchanged. */
  readonly isPartial: boolean
}

export const isEmpty = ({ partitions }: Pick<ExpectedStream, 'partitions'>) =>
  partitions.every(({ end }) => end === 0)

export function expectRestored(
  model: Model,
  { values, streams }: Selected,
  { overwrites, replacesEmptyStreams, isPartial }: Rule,
): void {
  const isReplaced = (stream: Pick<ExpectedStream, 'partitions'> | null | undefined) =>
    !stream || overwrites || (replacesEmptyStreams && isEmpty(stream))
  for (const [name, saved] of streams)
    model.changeStream(name, stream => {
      if (!isReplaced(stream)) return [stream]
      // Only --overwrite may drop a record that was acknowledged.
      const restored = { ...saved, isReplacement: overwrites }
      const mayHaveRecords =
        stream !== null && model.appends.some(each => each.stream === name && each.outcome !== 'rejected')
      return isPartial || (!overwrites && mayHaveRecords) ? [restored, stream] : [restored]
    })
  model.change((item, value) => {
    const saved = values.get(nameOf(item)) ?? [null]
    if (item.kind !== 'offset') {
      if (value !== null && !overwrites) return [value]
      return [...saved.map(each => each ?? value), ...(isPartial ? [value] : [])]
    }
    const stream = streams.get(item.stream)
    if (stream === undefined || !isReplaced(model.state.streams.get(item.stream))) return [value]
    // An offset beyond the end of the restored partition moves to the end.
    const end = stream.partitions[item.partition]?.end ?? 0
    const lowered = (offset: number) => Array.from({ length: offset - end }, (_, i) => String(end + i))
    const mayBeKept = isPartial || (!overwrites && model.appends.some(each => each.stream === item.stream))
    return [...saved, ...saved.flatMap(each => lowered(Number(each))), ...(mayBeKept ? [value] : [])]
  }, values.keys())
}
