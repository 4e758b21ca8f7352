import { type Bytes, fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import { keysOf } from '../../../core/commands/shared/scatter.ts'
import { commands } from '../../../core/commands/table.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import type { Subject } from './ports.ts'

/** Returns a call's first key or geo namespace. Null if that is not certain, because any other argument may be a secret. */
export function subjectOf(name: string, args: readonly Bytes[], database = 0): Subject | null {
  const command = commands.get(name)
  if (command === undefined) return null
  try {
    // The first argument of a transaction is the key of its first command.
    if (command.operations !== undefined) return named('key', args[0], database)
    if (command.dataKind === 'geo') return named('geo', args[0], 0)
    return command.redis === undefined ? null : named('key', keysOf(command, args)[0], database)
  } catch {
    // The arguments are invalid.
    return null
  }
}

export const streamSubject = (name: string) => named('stream', fromUtf8(name), 0)

/** The access rules need the whole name, and one that is too long for a key is not kept. */
export function named(kind: Subject['kind'], name: Bytes | undefined, database: number): Subject | null {
  if (name === undefined || name.length === 0 || name.length > limits.keyBytesMax) return null
  return { kind, name: toLatin1(name), database }
}
