/** Everything that a cluster stores for its clients, as plain data. Small sets of names make operations meet. */

export interface State {
  /** Keys, geo objects and group offsets, by `nameOf`. */
  readonly values: ReadonlyMap<string, string>
  readonly streams: ReadonlyMap<string, Stream>
}

export interface Stream {
  readonly id: number
  readonly settings: Settings
  readonly partitions: readonly Partition[]
}

export interface Settings {
  readonly partitioner: string
  readonly compression: string
  readonly retentionMs: number | null
  readonly compactAfterMs: number | null
  /** Stands for the configs that only Kafka clients set. */
  readonly messageBytesMax: string | null
}

export interface Partition {
  readonly start: number
  readonly end: number
  readonly records: readonly StoredRecord[]
}

export interface Content {
  readonly key: string
  /** Unique among all records of a run. */
  readonly value: string
  readonly header: string | null
}

export interface StoredRecord extends Content {
  readonly offset: number
  readonly timestampMs: number
}

/** Something that has a value. */
export type Item =
  | { readonly kind: 'key'; readonly database: number; readonly key: string }
  | { readonly kind: 'geo'; readonly id: string }
  | { readonly kind: 'offset'; readonly group: string; readonly stream: string; readonly partition: number }

export const nameOf = (item: Item): string => JSON.stringify(item, Object.keys(item).sort())
export const itemOf = (name: string): Item => JSON.parse(name)

export const emptyState: State = { values: new Map(), streams: new Map() }
export const emptyPartition: Partition = { start: 0, end: 0, records: [] }

export const defaultSettings: Settings = {
  partitioner: 'murmur2',
  compression: 'producer',
  retentionMs: null,
  compactAfterMs: null,
  messageBytesMax: null,
}

/** The topic of the Kafka producer, which creates it whenever it is missing. */
export const kafkaTopic = 'orders'
export const streamNames = [kafkaTopic, 'events', 'users', 'copy']
export const groupNames = ['billing', 'audit']
export const databases = [0, 1]
export const prefixes = ['user:', 'cart:', 'session:']
export const geoNamespace = 'bikes'
