/**
 * The access rights that a command declares in its definition. `auth/rules/needs.ts` turns them into the actions and
 * objects of a policy. A command that declares nothing gets a default that asks for too many rights rather than too few.
 */

import { type Bytes, toLatin1 } from '../../base/lib/bytes.ts'

type KeyAction = 'read' | 'write'

export interface KeyRights {
  readonly kind: 'keys'
  /** Actions on the command's first key, and on each of its other keys. */
  readonly first: readonly KeyAction[]
  readonly others: readonly KeyAction[]
  /** True if the command also reads keys that its arguments do not name, as SORT does with a pattern. */
  readonly readsAnyKey?: boolean
}

export interface GroupRights {
  readonly kind: 'group'
  /** The IDs of the streams that the arguments name. */
  readonly streams: readonly number[]
  /** The streams that the caller must be allowed to consume: the listed ones, any one, or all. */
  readonly extent: 'these' | 'any' | 'all'
}

export type Rights =
  | KeyRights
  | GroupRights
  /** An action on the stream whose ID is the second argument. */
  | { readonly kind: 'stream'; readonly action: 'produce' | 'consume' | 'admin'; readonly isAppend: boolean }
  /** Read and write access to the geo namespace that is the first argument. */
  | { readonly kind: 'geo' }
  /** Write access to a geo namespace, and admin access to the stream that receives its events. */
  | { readonly kind: 'fence'; readonly namespace: Bytes; readonly stream: Bytes }
  /** The reply lists keys, geo namespaces or databases, and omits those that the caller may not read. */
  | { readonly kind: 'names'; readonly of: 'key' | 'geo' | 'database' }
  | { readonly kind: 'cluster-admin' }
  /** Admin access to the cluster, and an action on the keys and geo namespaces in a part of an image. */
  | {
      readonly kind: 'image'
      readonly action: KeyAction
      readonly keys: readonly (readonly [database: number, key: Bytes])[]
      readonly namespaces: readonly Bytes[]
    }
  /** None in advance. Each command that a script calls is authorized (scripts/grants.ts). */
  | { readonly kind: 'script' }

export const readOnly: KeyRights = { kind: 'keys', first: ['read'], others: ['read'] }
/** For a write whose reply reveals no stored data. */
export const writeOnly: KeyRights = { kind: 'keys', first: ['write'], others: ['write'] }
export const readWrite: KeyRights = { kind: 'keys', first: ['read', 'write'], others: ['read', 'write'] }
export const readFirstWriteOthers: KeyRights = { kind: 'keys', first: ['read'], others: ['write'] }

export const produces: Rights = { kind: 'stream', action: 'produce', isAppend: true }
export const consumes: Rights = { kind: 'stream', action: 'consume', isAppend: false }
export const administersStream: Rights = { kind: 'stream', action: 'admin', isAppend: false }

/** For a command that names a group member: only the member's owner knows its ID. */
export const groupMember: GroupRights = { kind: 'group', streams: [], extent: 'any' }
export const allGroupStreams: GroupRights = { kind: 'group', streams: [], extent: 'all' }

/** Rights on the streams whose IDs are the arguments at `from`, `from + step`, and so on. */
export function groupStreams(args: readonly Bytes[], from: number, step: number): GroupRights {
  const ids = args.filter((_, i) => i >= from && (i - from) % step === 0)
  return { kind: 'group', streams: ids.map(id => Number(toLatin1(id))), extent: 'these' }
}

/** True if an argument at index `from` or later is one of the uppercase `words`. It never throws, unlike a parser. */
export function hasWord(args: readonly Bytes[], from: number, words: readonly string[]): boolean {
  return args.some((arg, i) => i >= from && arg.length <= 8 && words.includes(toLatin1(arg).toUpperCase()))
}
