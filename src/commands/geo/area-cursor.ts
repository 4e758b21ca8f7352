import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { type KeyCursor, readKeyCursor, writeKeyCursor } from '../shared/cursor.ts'

/**
 * Where an answer about an area goes on: as a scan's cursor, and behind a `~` the revision whose view it is part of
 * (keyspace/read-views.ts). `~0` asks for a view where one page is not enough.
 */
export interface AreaCursor extends KeyCursor {
  /** null: none is asked for. */
  readonly view: number | null
}

export function writeAreaCursor(cursor: AreaCursor): Bytes {
  const { view } = cursor
  const text = writeKeyCursor(cursor)
  return view === null ? text : fromLatin1(`${toLatin1(text)}~${view}`)
}

/** Throws INVALID_ARGUMENT. */
export function readAreaCursor(bytes: Bytes): AreaCursor {
  const text = toLatin1(bytes)
  const [, place, view] = /^(.*)~(0|[1-9][0-9]{0,14})$/.exec(text) ?? []
  const { shard, after } = readKeyCursor(place === undefined ? bytes : fromLatin1(place))
  return { shard, after, view: view === undefined ? null : Number(view) }
}
