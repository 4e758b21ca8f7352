import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { type KeyCursor, readKeyCursor, writeKeyCursor } from '../shared/cursor.ts'

/**
 * The position of an area query: a scan cursor, followed by `~` and the revision of its read view (read-views.ts). `~0`
 * requests a view if the result needs more than one page.
 */
export interface AreaCursor extends KeyCursor {
  /** null if no view is requested. */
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
  const [, location, view] = /^(.*)~(0|[1-9][0-9]{0,14})$/.exec(text) ?? []
  const cursor = readKeyCursor(location === undefined ? bytes : fromLatin1(location))
  return { ...cursor, view: view === undefined ? null : Number(view) }
}
