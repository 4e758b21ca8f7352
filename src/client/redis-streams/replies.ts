/** Converts the nested replies of the commands on stream keys. IDs and names are always strings. */
import type { Nested } from '../../base/gen/clusterpb/cluster.ts'
import { Nested_Kind } from '../../base/gen/clusterpb/cluster.ts'

type Decode<Data> = (bytes: Buffer) => Data

export interface StreamKeyEntry<Data> {
  readonly id: string
  /** If an entry repeats a field, this has its last value. `run` returns all of them. */
  readonly fields: Record<string, Data>
}

/** The entries that XREAD or XREADGROUP found in one key. A pending entry that was deleted has no fields. */
export interface StreamKeyEntries<Data> {
  readonly key: Data
  readonly entries: StreamKeyEntry<Data>[]
}

export interface PendingSummary {
  readonly pending: number
  readonly firstId: string | null
  readonly lastId: string | null
  readonly consumers: { readonly name: string; readonly pending: number }[]
}

export interface PendingEntry {
  readonly id: string
  readonly consumer: string
  readonly idleMs: number
  readonly deliveries: number
}

export interface ClaimedEntries<Data> {
  /** The `start` of the next call, or `0-0` at the end. */
  readonly nextId: string
  readonly entries: StreamKeyEntry<Data>[]
  readonly deletedIds: string[]
}

export interface StreamKeyInfo<Data> {
  readonly length: number
  readonly lastGeneratedId: string
  readonly maxDeletedId: string
  readonly entriesAdded: number
  readonly groups: number
  readonly firstEntry: StreamKeyEntry<Data> | null
  readonly lastEntry: StreamKeyEntry<Data> | null
}

export interface StreamKeyGroup {
  readonly name: string
  readonly consumers: number
  readonly pending: number
  readonly lastDeliveredId: string
  /** The number of entries not yet delivered, or null if deletions make it unknown. */
  readonly lag: number | null
}

export interface StreamKeyConsumer {
  readonly name: string
  readonly pending: number
  /** The time since its last attempt to read or claim. */
  readonly idleMs: number
}

export interface StreamReplyTypes<Data> {
  streamEntries: StreamKeyEntry<Data>[]
  streamReads: StreamKeyEntries<Data>[]
  streamInfo: StreamKeyInfo<Data>
  streamGroups: StreamKeyGroup[]
  streamConsumers: StreamKeyConsumer[]
  pendingSummary: PendingSummary
  pendingEntries: PendingEntry[]
  claimedEntries: ClaimedEntries<Data>
}

const textOf = (value: Nested | undefined) => value!.text.toString('utf8')
const numberOf = (value: Nested | undefined) => Number(value!.integer)

function orNull<Result>(value: Nested | undefined, read: (value: Nested) => Result): Result | null {
  return value!.kind === Nested_Kind.NIL ? null : read(value!)
}

function pairsOf(items: readonly Nested[]): [Nested, Nested][] {
  return Array.from({ length: items.length / 2 }, (_, i) => [items[2 * i]!, items[2 * i + 1]!])
}

function mapOf(items: readonly Nested[]): Record<string, Nested> {
  return Object.fromEntries(pairsOf(items).map(([name, value]) => [textOf(name), value]))
}

function entryOf<Data>({ items: [id, fields] }: Nested, decode: Decode<Data>): StreamKeyEntry<Data> {
  const decoded = pairsOf(fields!.items).map(([name, value]) => [textOf(name), decode(value.text)])
  return { id: textOf(id), fields: Object.fromEntries(decoded) }
}

/** What the readers need of a reply. A nil reply has no items. */
interface NestedReply<Data> {
  nestedItems(): readonly Nested[]
  readonly decode: Decode<Data>
}

export const streamReaders: {
  [Kind in keyof StreamReplyTypes<unknown>]: <Data>(reply: NestedReply<Data>) => StreamReplyTypes<Data>[Kind]
} = {
  streamEntries: reply => reply.nestedItems().map(entry => entryOf(entry, reply.decode)),
  streamReads: reply =>
    pairsOf(reply.nestedItems()).map(([key, { items }]) => ({
      key: reply.decode(key.text),
      entries: items.map(entry => entryOf(entry, reply.decode)),
    })),
  streamInfo(reply) {
    const info = mapOf(reply.nestedItems())
    return {
      length: numberOf(info.length),
      lastGeneratedId: textOf(info['last-generated-id']),
      maxDeletedId: textOf(info['max-deleted-entry-id']),
      entriesAdded: numberOf(info['entries-added']),
      groups: numberOf(info.groups),
      firstEntry: orNull(info['first-entry'], entry => entryOf(entry, reply.decode)),
      lastEntry: orNull(info['last-entry'], entry => entryOf(entry, reply.decode)),
    }
  },
  streamGroups: reply =>
    reply.nestedItems().map(({ items }) => {
      const group = mapOf(items)
      return {
        name: textOf(group.name),
        consumers: numberOf(group.consumers),
        pending: numberOf(group.pending),
        lastDeliveredId: textOf(group['last-delivered-id']),
        lag: orNull(group.lag, numberOf),
      }
    }),
  streamConsumers: reply =>
    reply.nestedItems().map(({ items }) => {
      const { name, pending, idle } = mapOf(items)
      return { name: textOf(name), pending: numberOf(pending), idleMs: numberOf(idle) }
    }),
  pendingSummary(reply) {
    const [pending, first, last, consumers] = reply.nestedItems()
    return {
      pending: numberOf(pending),
      firstId: orNull(first, textOf),
      lastId: orNull(last, textOf),
      consumers: consumers!.items.map(({ items }) => ({
        name: textOf(items[0]),
        pending: Number(textOf(items[1])),
      })),
    }
  },
  pendingEntries: reply =>
    reply.nestedItems().map(({ items: [id, consumer, idle, deliveries] }) => ({
      id: textOf(id),
      consumer: textOf(consumer),
      idleMs: numberOf(idle),
      deliveries: numberOf(deliveries),
    })),
  claimedEntries(reply) {
    const [next, entries, deleted] = reply.nestedItems()
    return {
      nextId: textOf(next),
      entries: entries!.items.map(entry => entryOf(entry, reply.decode)),
      deletedIds: deleted!.items.map(textOf),
    }
  },
}
