import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { End } from '../../keyspace/types/list-forms.ts'
import type { Reply } from '../command.ts'
import { nil, valueOrNil } from './replies.ts'

/** Implements LMOVE and RPOPLPUSH. The source and the destination may be the same list. Throws WRONG_TYPE. */
export function moveElement(
  keyspace: Keyspace,
  source: Bytes,
  destination: Bytes,
  from: End,
  to: End,
): Reply {
  const { lists } = keyspace
  if (lists.count(source) === 0) return nil
  // Checks the destination's type before anything is removed.
  lists.count(destination)
  const expiresAtMs = keyspace.expiryOf(destination)
  const [element] = lists.pop(source, from, 1)!
  lists.push(destination, [element!], to)
  // Moving the only element of a list onto the same list deletes the key in between, so its expiry is restored.
  if (expiresAtMs !== undefined && expiresAtMs !== null && keyspace.expiryOf(destination) === null)
    keyspace.setExpiry(destination, expiresAtMs)
  return valueOrNil(element)
}
