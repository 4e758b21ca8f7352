/**
 * Errors of the client as the shell reports them: by code and kind, which decide the exit code, and without the command's
 * name.
 */
import { CallError } from '../../client/core/call-error.ts'
import type { Failure } from '../../client/core/failure.ts'
import type { Trouble } from '../../client/core/probe.ts'
import { isErrorCode, kindOf, RemoteError, RoundhouseError } from '../../errors.ts'
import { splitAddress } from '../../net/address.ts'
import { interrupted } from './shell.ts'

/** What is none of the client's stays as it is. `signal`: of the verb. */
export function shellError(error: unknown, signal: AbortSignal): unknown {
  if (!(error instanceof CallError)) return error
  const { code, outcome, command, leader, cause, message } = error
  const text = message.startsWith(`${command}: `) ? message.slice(command.length + 2) : message
  const isUnknownKind = isErrorCode(code) && kindOf(code) === 'outcome_unknown'
  if (outcome === 'unknown') {
    const told = /outcome unknown/i.test(text) ? text : `outcome unknown: ${text}`
    return new RemoteError(isUnknownKind ? code : 'OUTCOME_UNKNOWN', told)
  }
  if (code === 'ABORTED' || code === 'CLOSED') return interrupted(signal)
  if (Array.isArray(cause)) return unreachable(cause)
  if (code === 'PERMISSION_DENIED') return new RemoteError('DENIED', text)
  // Nothing was changed: all there is to say is that nobody answered.
  if (isUnknownKind) return new RemoteError('UNREACHABLE', text, leader)
  return new RemoteError(isErrorCode(code) ? code : 'INVALID_ARGUMENT', text, leader)
}

/** Of one attempt. */
export function errorOf({ text, ...failure }: Failure): RemoteError {
  const signal = new AbortController().signal
  return shellError(new CallError({ ...failure, message: text }), signal) as RemoteError
}

function unreachable(troubles: readonly Trouble[]): RoundhouseError {
  const why = troubles.find(each => each.tls !== null)?.tls
  const at = (some: readonly Trouble[]) => some.map(each => each.address).join(', ')
  if (why) return new RoundhouseError('TLS', { address: at(troubles.filter(each => each.tls === why)), why })
  const names = troubles
    .filter(each => each.isName)
    .map(({ address, text }) => `the name ${splitAddress(address).host} can't be resolved (${text})`)
  const advice =
    names.length > 0 ? names.join(', ') : '"npm start" starts a cluster here, --node names one elsewhere'
  return new RoundhouseError('UNREACHABLE', {
    address: troubles.length === 1 ? at(troubles) : 'any node',
    why: `no node answers at ${at(troubles)}; ${advice}`,
  })
}
