import { type FactsOf, isErrorCode, RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, equalBytes, fromLatin1, fromUtf8, toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Command, Reply } from '../command.ts'
import { atomic } from './atomic.ts'

/**
 * Implements Redis's EXEC. The commands run as one transaction, so no client sees a
 * state between them, but each succeeds or fails independently. KEY.GUARD implements WATCH: if it fails, nothing is
 * applied and the call fails with CONDITION_NOT_MET.
 *
 * The arguments and the reply are those of ATOMIC (atomic.ts). A command that failed has a special reply, which
 * `rejectionIn` recognizes.
 */
export const exec: Command = {
  ...atomic,
  name: 'KEY.EXEC',
  summary: 'Runs commands as one transaction: each succeeds or fails independently',
  isIndependent: true,
}

/** No scan produces this cursor. */
const rejectedMark: Bytes = fromLatin1('refused')

/** Encodes an error as its code and facts, so that sessions store the same bytes on replicas of different releases. */
export function rejectedReply({ code, facts }: RoundhouseError): Reply {
  const items = [{ key: fromLatin1(code), value: fromUtf8(JSON.stringify(facts)) }]
  return { kind: 'list', items, cursor: rejectedMark }
}

/** Returns the error of a failed command, or undefined if it was applied. */
export function rejectionIn(reply: Reply): RoundhouseError | undefined {
  if (reply.kind !== 'list' || reply.cursor === undefined || !equalBytes(reply.cursor, rejectedMark))
    return undefined
  const [item] = reply.items
  const code = toLatin1(item!.key!)
  assert(isErrorCode(code), `refused with ${code}`)
  return new RoundhouseError(code, JSON.parse(toUtf8(item!.value!)) as FactsOf<typeof code>)
}
