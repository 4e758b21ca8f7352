import type { Command } from './command.ts'
import { type KeyRights, readFirstWriteOthers, readOnly, readWrite } from './rights.ts'

export function defaultKeyRights({ access, keys, across }: Command): KeyRights {
  if (access === 'read') return readOnly
  if (keys === 'stored') return readFirstWriteOthers
  // The first key is the destination. Its old contents affect the result only if it is updated.
  if (across === 'stored') return { kind: 'keys', first: ['write'], others: ['read'] }
  if (across === 'updated') return { kind: 'keys', first: ['read', 'write'], others: ['read'] }
  return keys === 'pair' ? { kind: 'keys', first: ['read', 'write'], others: ['write'] } : readWrite
}
