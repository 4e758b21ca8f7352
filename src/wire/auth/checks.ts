import { RoundhouseError } from '../../base/errors.ts'
import { fromLatin1, quote } from '../../base/lib/bytes.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { Guard } from './guard.ts'
import { type Action, objectOf } from './rules/rights.ts'

export type Checks = ReturnType<typeof checksOf>

/** The checks of one caller's rights. Those that reject a call report it and throw DENIED. */
export function checksOf(service: Service, guard: Guard) {
  const denial = (action: string, object: string): RoundhouseError => {
    const error = new RoundhouseError('DENIED', {
      who: guard.caller,
      what: `${action} ${object === 'cluster' ? object : quote(fromLatin1(object)).slice(1, -1)}`,
      needed: 'the rules of this cluster do not allow it',
    })
    guard.onDenied(error)
    return error
  }
  const deny = (action: string, object: string): never => {
    throw denial(action, object)
  }
  const auditObject = guard.auditStream === null ? null : objectOf('stream', guard.auditStream)
  const authorize = (action: Action, object: string) => {
    if (!guard.rights().may(action, object)) deny(action, object)
  }
  /** Only nodes may append to the audit stream, whatever rights a caller has. */
  const authorizeAppend = (action: Action, object: string) => {
    if (object === auditObject) deny('produce', object)
    authorize(action, object)
  }
  /** An unknown ID may belong to a deleted stream, so it requires the right on all streams. */
  const streamObject = (id: number) => {
    const found = service.streams.known(id) ?? service.streams.staged?.(id)
    return found === undefined ? 'stream:*' : objectOf('stream', found.name)
  }
  return { guard, denial, deny, authorize, authorizeAppend, streamObject }
}
