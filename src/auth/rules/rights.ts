import { type Bytes, fromUtf8, toLatin1 } from '../../lib/bytes.ts'
import { matcherOf } from './pattern.ts'

/** `key:NAME`, `stream:NAME`, `geo:NAMESPACE`, `channel:NAME` or `cluster`; names are a char a byte. */
export const objectKinds = ['key', 'stream', 'geo', 'channel', 'cluster'] as const
export type ObjectKind = (typeof objectKinds)[number]
export const actions = ['read', 'write', 'produce', 'consume', 'admin'] as const
export type Action = (typeof actions)[number]

export interface Need {
  readonly action: Action
  readonly object: string
}

/** What a user may do. */
export interface Rights {
  may(action: Action, object: string): boolean
  /** The same for `key:…`, which most calls ask: no name is made where the rule is a prefix. */
  mayOnKey(action: Action, key: Bytes): boolean
}

export const allRights: Rights = { may: () => true, mayOnKey: () => true }
export const noRights: Rights = { may: () => false, mayOnKey: () => false }
/** Of a certificate that is no admin's, where no policy says more. */
export const clientRights: Rights = { may: (_, object) => object !== 'cluster', mayOnKey: () => true }

export function objectOf(kind: Exclude<ObjectKind, 'cluster'>, name: string | Bytes): string {
  return `${kind}:${toLatin1(typeof name === 'string' ? fromUtf8(name) : name)}`
}

/** Of rules that were resolved: those of the user and of all roles of the user. `*` alone stands for every object. */
export function rightsFrom(rules: readonly Need[]): Rights {
  const matchers = new Map<Action, ((object: string) => boolean)[]>()
  for (const { action, object } of rules)
    matchers.set(action, [...(matchers.get(action) ?? []), matcherOf(toLatin1(fromUtf8(object)))])
  const may = (action: Action, object: string) =>
    matchers.get(action)?.some(matches => matches(object)) === true
  const prefixes = new Map(actions.map(action => [action, keyPrefixesOf(rules, action)]))
  const mayOnKey = (action: Action, key: Bytes) => {
    for (const prefix of prefixes.get(action)!) if (startsWith(key, prefix)) return true
    return may(action, objectOf('key', key))
  }
  return { may, mayOnKey }
}

/** Of rules in which the only `*` ends the pattern. */
function keyPrefixesOf(rules: readonly Need[], action: Action): Bytes[] {
  const prefixes = rules.map(rule =>
    rule.action === action ? /^(?:key:([^*]*))?\*$/.exec(rule.object) : null,
  )
  return prefixes.flatMap(found => (found === null ? [] : [fromUtf8(found[1] ?? '')]))
}

function startsWith(bytes: Bytes, prefix: Bytes): boolean {
  const { length } = prefix
  if (bytes.length < length) return false
  for (let i = 0; i < length; i++) if (bytes[i] !== prefix[i]) return false
  return true
}
