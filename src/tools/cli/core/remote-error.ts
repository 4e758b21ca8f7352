/**
 * Converts client errors for the CLI. The code and kind determine the exit status, and the command's name is removed
 * from the message.
 */

import { isErrorCode, kindOf, RemoteError, RoundhouseError } from '../../../base/errors.ts'
import { splitAddress } from '../../../base/net/address.ts'
import { CallError } from '../../../client/core/call-error.ts'
import type { Failure } from '../../../client/core/failure.ts'
import type { ConnectFailure } from '../../../client/core/probe.ts'
import { interrupted } from './shell.ts'

/** Returns other errors unchanged. `signal` is the subcommand's abort signal. */
export function shellError(error: unknown, signal: AbortSignal): unknown {
  if (!(error instanceof CallError)) return error
  const { code, outcome, command, leader, cause, message } = error
  const text = message.startsWith(`${command}: `) ? message.slice(command.length + 2) : message
  const isUnknownKind = isErrorCode(code) && kindOf(code) === 'outcome_unknown'
  if (outcome === 'unknown') {
    const reported = /outcome unknown/i.test(text) ? text : `outcome unknown: ${text}`
    return new RemoteError(isUnknownKind ? code : 'OUTCOME_UNKNOWN', reported)
  }
  if (code === 'ABORTED' || code === 'CLOSED') return interrupted(signal)
  if (Array.isArray(cause)) return unreachable(cause)
  if (code === 'PERMISSION_DENIED') return new RemoteError('DENIED', text)
  // Nothing was changed, so this is only a failure to get a response.
  if (isUnknownKind) return new RemoteError('UNREACHABLE', text, leader)
  return new RemoteError(isErrorCode(code) ? code : 'INVALID_ARGUMENT', text, leader)
}

/** Converts the failure of a single attempt. */
export function errorOf({ text, ...failure }: Failure): RemoteError {
  const signal = new AbortController().signal
  return shellError(new CallError({ ...failure, message: text }), signal) as RemoteError
}

function unreachable(failures: readonly ConnectFailure[]): RoundhouseError {
  const why = failures.find(each => each.tls !== null)?.tls
  const at = (some: readonly ConnectFailure[]) => some.map(each => each.address).join(', ')
  if (why) return new RoundhouseError('TLS', { address: at(failures.filter(each => each.tls === why)), why })
  const names = failures
    .filter(each => each.isName)
    .map(({ address, text }) => `the name ${splitAddress(address).host} cannot be resolved (${text})`)
  const advice =
    names.length > 0
      ? names.join(', ')
      : 'start a local cluster with "roundhouse dev start" (in a checkout, "npm start"), or select another with --node'
  return new RoundhouseError('UNREACHABLE', {
    address: failures.length === 1 ? at(failures) : 'any node',
    why: `no response from ${at(failures)}; ${advice}`,
  })
}
