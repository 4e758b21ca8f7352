import { databaseCount } from '../../../base/api/databases.ts'
import { type Bytes, fromUtf8, startsWith, toLatin1 } from '../../../base/lib/bytes.ts'
import { matcherOf } from '../../../base/lib/wildcard.ts'

/** `key:NAME`, `stream:NAME`, `geo:NAMESPACE`, `channel:NAME` or `cluster`; names hold one character per byte. */
export const objectKinds = ['key', 'stream', 'geo', 'channel', 'cluster'] as const
export type ObjectKind = (typeof objectKinds)[number]
export const actions = ['read', 'write', 'produce', 'consume', 'admin'] as const
export type Action = (typeof actions)[number]

/** The destructive operations that can be forbidden, whatever rights a caller has. */
export const restrictions = ['flush', 'delete-stream', 'truncate-stream'] as const
export type Restriction = (typeof restrictions)[number]

export interface Need {
  readonly action: Action
  readonly object: string
}

/** What a user may do. */
export interface Rights {
  may(action: Action, object: string): boolean
  /** Fast path for `key:…`: a prefix rule matches without building the object name. */
  mayOnKey(action: Action, key: Bytes, database?: number): boolean
  /** The patterns that grant all of these rights, with one character per byte. A custom model has none. */
  readonly rules?: readonly Need[]
  /** Absent if nothing is forbidden. */
  readonly forbidden?: readonly Restriction[]
}

const allData: readonly Need[] = (['read', 'write'] as const).map(action => ({ action, object: '*' }))

export const allRights: Rights = { may: () => true, mayOnKey: () => true, rules: allData }
export const noRights: Rights = { may: () => false, mayOnKey: () => false }
/** The rights of a non-admin certificate when there is no policy. */
export const clientRights: Rights = {
  may: (_, object) => object !== 'cluster',
  mayOnKey: () => true,
  rules: allData,
}

/** Whether the rights let a caller know that a stream exists. */
export function knowsStream(rights: Rights, object: string): boolean {
  return (['consume', 'produce', 'admin'] as const).some(action => rights.may(action, object))
}

export function objectOf(kind: Exclude<ObjectKind, 'cluster'>, name: string | Bytes): string {
  return `${kind}:${toLatin1(typeof name === 'string' ? fromUtf8(name) : name)}`
}

/**
 * A key is `key:NAME` in database 0 and `key@N:NAME` in database N. A `key:` rule therefore never reaches another
 * database. A string name holds one character per byte.
 */
export function keyObject(database: number, name: string | Bytes): string {
  return `key${database === 0 ? '' : `@${database}`}:${typeof name === 'string' ? name : toLatin1(name)}`
}

/** Replaces a `key@*:` rule with one for each database. Its `*` must not match a part of a key's name. */
function expanded(rule: Need): Need[] {
  const everyDatabase = 'key@*:'
  if (!rule.object.startsWith(everyDatabase)) return [rule]
  const pattern = rule.object.slice(everyDatabase.length)
  return Array.from({ length: databaseCount }, (_, database) => ({
    ...rule,
    object: keyObject(database, pattern),
  }))
}

/** `written` are the rules of the user and of all the user's roles. `*` alone matches every object. */
export function rightsFrom(written: readonly Need[]): Rights {
  const rules = written.flatMap(expanded)
  const matchers = new Map(actions.map(action => [action, [] as ((object: string) => boolean)[]]))
  for (const { action, object } of rules) matchers.get(action)!.push(matcherOf(toLatin1(fromUtf8(object))))
  const may = (action: Action, object: string) =>
    matchers.get(action)?.some(matches => matches(object)) === true
  const prefixes = new Map(actions.map(action => [action, keyPrefixesOf(rules, action)]))
  const mayOnKey = (action: Action, key: Bytes, database = 0) => {
    if (database === 0) for (const prefix of prefixes.get(action)!) if (startsWith(key, prefix)) return true
    return may(action, keyObject(database, key))
  }
  return {
    may,
    mayOnKey,
    rules: rules.map(({ action, object }) => ({ action, object: toLatin1(fromUtf8(object)) })),
  }
}

/** The key prefixes of the rules whose only `*` is at the end. */
function keyPrefixesOf(rules: readonly Need[], action: Action): Bytes[] {
  const prefixes = rules.map(rule =>
    rule.action === action ? /^(?:key:([^*]*))?\*$/.exec(rule.object) : null,
  )
  return prefixes.flatMap(found => (found === null ? [] : [fromUtf8(found[1] ?? '')]))
}
