import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { End } from '../../keyspace/types/lists.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { Reply } from '../command.ts'
import { nil, valueOrNil } from './replies.ts'

/** Of LMOVE and RPOPLPUSH; source and destination may be one list. Throws WRONG_TYPE. */
export function moveElement(
  keyspace: Keyspace,
  source: Bytes,
  destination: Bytes,
  from: End,
  to: End,
): Reply {
  const { lists } = keyspace
  if (lists.count(source) === 0) return nil
  // Its type counts before anything is taken.
  lists.count(destination)
  const expiresAtMs = keyspace.expiryOf(destination)
  const [element] = lists.pop(source, from, 1)!
  lists.push(destination, [element!], to)
  // A list of one element that is moved onto itself was gone for a moment.
  if (expiresAtMs !== undefined && expiresAtMs !== null && keyspace.expiryOf(destination) === null)
    keyspace.setExpiry(destination, expiresAtMs)
  return valueOrNil(element)
}
