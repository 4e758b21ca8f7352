/** The commands that MULTI has queued. */

import type { Bytes } from '../../../base/lib/bytes.ts'
import type { RedisValue } from '../../../core/commands/redis/value.ts'

export type Unplaced =
  /** A command that names its keys, or a script. */
  | {
      readonly kind: 'keyed'
      readonly name: string
      readonly args: readonly Bytes[]
      readonly toReply: (value: RedisValue) => RedisValue
    }
  /** A command on all keys of a database. */
  | { readonly kind: 'keyless'; readonly name: string; readonly args: readonly Bytes[] }
  /** A command that uses no data. */
  | {
      readonly kind: 'local'
      readonly isMessage: boolean
      readonly run: () => RedisValue | Promise<RedisValue>
    }

/** `database` is the one that is selected when the command runs, and `position` is the index of its response. */
export type Queued = Unplaced & { readonly database: number; readonly position: number }
export type Keyed = Queued & { readonly kind: 'keyed' }
export type Keyless = Queued & { readonly kind: 'keyless' }
export type Local = Queued & { readonly kind: 'local' }
export type DataCommand = Keyed | Keyless

/** A longer transaction is checked and answered in increments, so that the node keeps serving. */
export const stepCommandsMax = 512

const onAllKeys: ReadonlySet<string> = new Set(['KEYS', 'SCAN', 'DBSIZE', 'RANDOMKEY', 'FLUSHDB', 'FLUSHALL'])

export const isOnAllKeys = (name: string): boolean => onAllKeys.has(name)
export const isFlush = ({ name }: DataCommand): boolean => name === 'FLUSHDB' || name === 'FLUSHALL'
export const isScript = ({ name }: DataCommand): boolean => name.startsWith('EVAL')
