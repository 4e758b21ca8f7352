import { invalid } from '../../../base/errors.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import type { StreamHeader } from '../rows/rows.ts'
import { StreamGroup } from './group.ts'
import { type EntryId, idText, maxId, minId, parseId } from './ids.ts'
import { emptyStream, Stream } from './stream.ts'

/**
 * The whole contents of a stream as a sequence of *items*, for backups, imports and copies. An item is a list of byte
 * strings, with IDs and numbers as text and an empty string for an unknown number. The items come in this order:
 *
 * ```
 *  entry      id  field  value  …                          by ascending ID
 *  state      last-id  entries-added  max-deleted-id       once
 *  group      name  last-delivered-id  entries-read        each followed by its consumers and pending entries
 *  consumer   group  name  seen-ms  active-ms
 *  pending    group  id  consumer  delivered-ms  deliveries
 * ```
 */
export type StreamItem = readonly Bytes[]

type Parsed =
  | { readonly kind: 'entry'; readonly id: EntryId; readonly fields: readonly Bytes[] }
  | {
      readonly kind: 'state'
      readonly lastId: EntryId
      readonly added: number
      readonly maxDeletedId: EntryId
    }
  | { readonly kind: 'group'; readonly group: string; readonly lastId: EntryId; readonly read: number | null }
  | {
      readonly kind: 'consumer'
      readonly group: string
      readonly name: string
      readonly seenMs: number
      readonly activeMs: number | null
    }
  | {
      readonly kind: 'pending'
      readonly group: string
      readonly id: EntryId
      readonly consumer: string
      readonly deliveredMs: number
      readonly deliveries: number
    }

/** Builds an item from latin1 strings and numbers. */
export function itemOf(kind: Parsed['kind'], ...parts: readonly (string | number | null)[]): StreamItem {
  return [kind, ...parts].map(part => fromLatin1(String(part ?? '')))
}

export function* itemsOf(stream: Stream): Generator<StreamItem> {
  const { length, lastId, entriesAdded, maxDeletedId } = stream.header
  for (const { id, fields } of stream.entries(0, length)) yield [...itemOf('entry', idText(id)), ...fields]
  yield itemOf('state', idText(lastId), entriesAdded, idText(maxDeletedId))
  for (const group of StreamGroup.all(stream)) {
    yield itemOf('group', group.name, idText(group.lastId), group.entriesRead)
    for (const { name, seenMs, activeMs } of group.consumers())
      yield itemOf('consumer', group.name, name, seenMs, activeMs)
    for (const { id, consumer, deliveredMs, deliveries } of group.pendingIn(minId, maxId))
      yield itemOf('pending', group.name, idText(id), consumer, deliveredMs, deliveries)
  }
}

/** The size of an entry as counted against the limits of entries and replies. It includes the encoding in a reply. */
export function entryBytes(fields: readonly Bytes[]): number {
  return fields.reduce((sum, { length }) => sum + 16 + length, 64)
}

/** Throws Malformed. */
export function parseItem(item: StreamItem): Parsed {
  const kind = toLatin1(item[0]?.subarray(0, 16) ?? new Uint8Array(0))
  const reject = (description: string): never => {
    throw new Malformed(`stream item ${JSON.stringify(kind)} with ${description}`)
  }
  const name = (at: number) =>
    item[at]!.length > limits.streamNameBytesMax
      ? reject(`a name of more than ${limits.streamNameBytesMax} bytes`)
      : toLatin1(item[at]!)
  const id = (at: number) => parseId(toLatin1(item[at]!)) ?? reject('an invalid ID')
  const number = (at: number) => {
    const text = toLatin1(item[at]!)
    return /^\d{1,16}$/.test(text) && Number.isSafeInteger(Number(text))
      ? Number(text)
      : reject('an invalid number')
  }
  const nullable = (at: number) => (item[at]!.length === 0 ? null : number(at))
  const { length } = item
  if (kind === 'entry' && length >= 4 && length % 2 === 0) {
    const fields = item.slice(2)
    if (entryBytes(fields) > limits.streamEntryBytesMax)
      reject(`more than ${limits.streamEntryBytesMax} bytes`)
    return { kind, id: id(1), fields }
  }
  if (kind === 'state' && length === 4) return { kind, lastId: id(1), added: number(2), maxDeletedId: id(3) }
  if (kind === 'group' && length === 4) return { kind, group: name(1), lastId: id(2), read: nullable(3) }
  if (kind === 'consumer' && length === 5)
    return { kind, group: name(1), name: name(2), seenMs: number(3), activeMs: nullable(4) }
  if (kind === 'pending' && length === 6)
    return {
      kind,
      group: name(1),
      id: id(2),
      consumer: name(3),
      deliveredMs: number(4),
      deliveries: number(5),
    }
  return reject(`${length} parts`)
}

/** Adds items to a stream, which the caller then saves. Throws Malformed, and INVALID_ARGUMENT if they are out of order. */
export function addItems(stream: Stream, items: Iterable<StreamItem>): void {
  const { header } = stream
  const groups = new Map<string, StreamGroup>()
  const groupOf = (name: string, isCreating = false) => {
    const group =
      groups.get(name) ??
      StreamGroup.find(stream, name) ??
      (isCreating ? StreamGroup.create(stream, name) : rejectOrder('each group before its members'))
    groups.set(name, group)
    return group
  }
  for (const given of items) {
    const item = parseItem(given)
    switch (item.kind) {
      case 'entry':
        if (item.id <= header.lastId)
          rejectOrder(`ascending IDs, but ${idText(item.id)} follows ${idText(header.lastId)}`)
        stream.append(item)
        break
      case 'state':
        if (item.lastId < header.lastId || item.added < header.length)
          rejectOrder('a state that covers all entries')
        header.lastId = item.lastId
        header.entriesAdded = item.added
        header.maxDeletedId = item.maxDeletedId
        break
      case 'group': {
        const group = groupOf(item.group, true)
        group.lastId = item.lastId
        group.entriesRead = item.read
        break
      }
      case 'consumer': {
        const group = groupOf(item.group)
        const consumer = group.consumer(item.name) ?? group.createConsumer(item.name, 0)
        consumer.seenMs = item.seenMs
        consumer.activeMs = item.activeMs
        break
      }
      case 'pending': {
        const group = groupOf(item.group)
        if (group.consumer(item.consumer) === undefined) group.createConsumer(item.consumer, item.deliveredMs)
        group.assign(item)
      }
    }
  }
  for (const group of groups.values()) group.flush()
  stream.flush()
}

function rejectOrder(accepted: string): never {
  throw invalid('order of stream items', accepted)
}

/** Copies a stream with its groups. Throws INVALID_ARGUMENT if it is more than one command may move. */
export function copyStream(keys: Keys, name: string, from: StreamHeader, to: string): StreamHeader {
  const items: StreamItem[] = []
  let bytes = 0
  for (const item of itemsOf(new Stream(keys, name, from))) {
    for (const { length } of item) bytes += length
    keys.checkCopySize(items.push(item), bytes)
  }
  const copy = new Stream(keys, to, emptyStream(keys.birth()))
  addItems(copy, items)
  return copy.header
}
