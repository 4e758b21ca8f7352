import type { SlowCalls, Subject } from '../node/slow-log/ports.ts'
import { keyObject, type Rights } from './rules/rights.ts'

/** Removes the names that the caller could not list. The calls stay, because their times reveal no data. */
export function visibleSlowCalls({ calls, missing }: SlowCalls, rights: Rights): SlowCalls {
  const maySee = ({ kind, name, database }: Subject) => {
    if (kind === 'key') return rights.may('read', keyObject(database, name))
    if (kind === 'geo') return rights.may('read', `geo:${name}`)
    return (['consume', 'produce', 'admin'] as const).some(action => rights.may(action, `stream:${name}`))
  }
  return {
    calls: calls.map(call =>
      call.subject === null || maySee(call.subject) ? call : { ...call, subject: null },
    ),
    missing,
  }
}
