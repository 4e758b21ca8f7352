/**
 * Decides to which children a row of a parent goes (docs/internals/doubling.md). The tables are exhaustive, so a new namespace or system
 * row does not compile without a rule.
 */
import { shardOfDatabase } from '../../../base/api/databases.ts'
import { type Sharding, slotCount, slotOf } from '../../../base/api/slot.ts'
import { BrokenInvariant } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { producerKeys } from '../producers/rows.ts'
import { databaseOfRow } from '../rows/database-rows.ts'
import { type DueKind, generationBytes, parseDueKey, prefixes, systemRows } from '../rows/rows.ts'
import { decodePartition } from '../streams/partitions.ts'
import { decodeOutcome, encodeOutcome } from '../transactions/rows.ts'

/** The parent's position before the doubling. */
export interface Parent extends Sharding {
  readonly shard: number
}

/** A set of children: bit 0 stands for the one with the lower slots. */
export type Sides = number
export const neither: Sides = 0
export const both: Sides = 3

export interface Divider {
  ofName(name: string): Sides
  ofKey(key: Bytes): Sides
  ofDatabase(database: number): Sides
  ofGeneration(generation: string): Sides
}

export function dividerOf(
  { shardCount, shardEpoch }: Parent,
  ofGeneration: Divider['ofGeneration'],
): Divider {
  const children = { shardCount: 2 * shardCount, shardEpoch: shardEpoch + 1 }
  const slotsPerChild = slotCount / children.shardCount
  const ofKey = (key: Bytes) => ((slotOf(key) & slotsPerChild) === 0 ? 1 : 2)
  return {
    ofKey,
    ofName: name => ofKey(fromLatin1(name)),
    ofDatabase: database => 1 << (shardOfDatabase(database, children) % 2),
    ofGeneration,
  }
}

type Rule = (divider: Divider, row: string, value: Bytes) => Sides

const toBoth: Rule = () => both
const toNeither: Rule = () => neither
/** `Halves` writes these rows itself. */
const computed = toNeither
const byName: Rule = (divider, row) => divider.ofName(row.slice(1))
const byGeneration: Rule = (divider, row) => divider.ofGeneration(row.slice(1, 1 + generationBytes))

/** Returns the end of the geo namespace whose length is at `at`. */
export const namespaceEnd = (row: string, at: number) =>
  at + 2 + 256 * row.charCodeAt(at) + row.charCodeAt(at + 1)

const systemRules: Record<keyof typeof systemRows, Rule> = {
  clock: toBoth,
  raised: toBoth,
  transacted: toBoth,
  hold: toBoth,
  image: toBoth,
  sessions: toBoth,
  origin: toBoth,
  receipts: toBoth,
  receiptHorizon: toBoth,
  groupGeneration: toBoth,
  settings: toBoth,
  streams: toBoth,
  gone: toBoth,
  fences: toBoth,
  limit: toBoth,
  scale: toBoth,
  // The counts of all shards are added up, so only one child inherits the parent's.
  evicted: () => 1,
  keys: computed,
  groups: computed,
  size: computed,
  databases: computed,
  flushed(divider, row) {
    if (row === systemRows.flushed) return neither
    const database = row.charCodeAt(systemRows.flushed.length)
    return database === 0 ? both : divider.ofDatabase(database)
  },
  // A restore's checksum covers the whole parent, so an interrupted one cannot continue in a child.
  openImage: toNeither,
  // The parent's last entry has ended any batch and any chunks before it.
  chunks: toNeither,
  split: toNeither,
  closed: toNeither,
  children: toNeither,
}
const systemNames = Object.keys(systemRows) as (keyof typeof systemRows)[]

const dueRules: Record<DueKind, (divider: Divider, name: string) => Sides> = {
  key: (divider, name) => divider.ofName(name),
  fields: (divider, name) => divider.ofName(name),
  absence: (divider, name) => divider.ofName(name),
  group: (divider, name) => divider.ofName(name),
  geoObject: (divider, name) => divider.ofName(name.slice(namespaceEnd(name, 0))),
  session: () => both,
  producer: () => both,
  // The sweep drops such a row in the child that does not have the partition.
  partition: () => both,
}

const rules: Record<keyof typeof prefixes, Rule> = {
  header: byName,
  absence: byName,
  field: byGeneration,
  fieldDue: byGeneration,
  element: byGeneration,
  node: byGeneration,
  streamEntry: byGeneration,
  streamGroup: byGeneration,
  generationSize: byGeneration,
  garbage: (divider, row, key) => (key.length > 0 ? divider.ofKey(key) : byGeneration(divider, row, key)),
  database: (divider, row) => divider.ofDatabase(databaseOfRow(row)),
  geoObject: (divider, row) => divider.ofName(row.slice(namespaceEnd(row, 1))),
  cell: (divider, row) => divider.ofName(row.slice(namespaceEnd(row, 1) + 8)),
  objects: computed,
  fence: toBoth,
  partition: (divider, _, value) => divider.ofKey(decodePartition(value).key),
  // A child with half of the table would not show that the table has been full, and could accept a forgotten producer's duplicate.
  producer: toBoth,
  session: toBoth,
  receipt: toBoth,
  script: toBoth,
  outcome: toBoth,
  // No shard has a piece at its last entry.
  prepared: toNeither,
  chunk: toNeither,
  // The meta shard is never split.
  meta: toNeither,
  group(divider, row) {
    const end = row.indexOf('\0')
    return divider.ofName(row.slice(2, end === -1 ? row.length : end))
  },
  transactionalId(divider, row) {
    if (row === producerKeys.count) return neither
    if (row.startsWith(producerKeys.ids)) return divider.ofName(row.slice(producerKeys.ids.length))
    const index = [producerKeys.unfinished, producerKeys.idle].find(each => row.startsWith(each))
    // The ended transactions concern all groups of the shard.
    return index === undefined ? both : divider.ofName(row.slice(index.length + 8))
  },
  due(divider, row) {
    const { kind, name } = parseDueKey(row)
    return dueRules[kind](divider, name)
  },
  clock(divider, row, value) {
    const name = systemNames.find(each => row.startsWith(systemRows[each]))
    return (name === undefined ? unknown : systemRules[name])(divider, row, value)
  },
}

const unknown: Rule = (_, row) => {
  throw new BrokenInvariant(`no rule for the row ${JSON.stringify(row)}`)
}

const rulesByCode = new Array<Rule>(256).fill(unknown)
for (const [name, prefix] of Object.entries(prefixes))
  rulesByCode[prefix.charCodeAt(0)] = rules[name as keyof typeof prefixes]

export const sidesOf: Rule = (divider, row, value) => rulesByCode[row.charCodeAt(0)]!(divider, row, value)

/**
 * Returns the value that a child stores for a row. An outcome loses its participants: they have all finished, and after the doubling their
 * numbers name other shards, for which a roll-forward would wait.
 */
export function inheritedValue(row: string, value: Bytes): Bytes {
  if (!row.startsWith(prefixes.outcome)) return value
  return encodeOutcome({ isCommitted: decodeOutcome(value).isCommitted, participants: new Map() })
}
