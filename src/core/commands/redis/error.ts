import type { ErrorCode } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Command } from '../command.ts'

/** The messages of these codes start with Redis's exact text. Our other protocols add details after the first `: `. */
const redisCodes: ReadonlySet<ErrorCode> = new Set([
  ...(['WRONG_ARITY', 'SYNTAX', 'WRONG_TYPE', 'CROSS_SHARD', 'NO_SUCH_KEY', 'SAME_KEY', 'OVERFLOW'] as const),
  ...(['NOT_INTEGER', 'HASH_VALUE_NOT_INTEGER', 'NOT_FLOAT', 'NOT_POSITIVE', 'NOT_A_NUMBER'] as const),
  ...(['NOT_SCORE_BOUND', 'NOT_MEMBER_BOUND', 'INDEX_OUT_OF_RANGE', 'INVALID_EXPIRE', 'OOM'] as const),
])

/**
 * Formats an error for a Redis client: one line that starts with an uppercase code, ERR by default. Clients match on
 * Redis's messages, so our details are removed from those. It works on the message, because an error from another node
 * has no facts.
 */
export function redisError(error: { readonly code: ErrorCode; readonly message: string }): string {
  // A script chooses its whole error. Redis replies hold one character per byte.
  if (error.code === 'SCRIPT_ERROR') return toLatin1(fromUtf8(error.message))
  const [line] = error.message.split(/[\r\n]/, 1) as [string]
  // A SYNTAX error is either a specific Redis message, or the general one followed by details.
  const isWhole = error.code === 'SYNTAX' && !line.startsWith('ERR syntax error: ')
  const end = redisCodes.has(error.code) && !isWhole ? line.indexOf(': ') : -1
  const words = end === -1 ? line : line.slice(0, end)
  return /^[A-Z]+(_[A-Z]+)* /.test(words) ? words : `ERR ${words}`
}

const openEnded: ReadonlySet<string> = new Set(
  'BITCOUNT BITPOS GETEX HRANDFIELD SPOP SRANDMEMBER ZPOPMAX ZPOPMIN ZRANDMEMBER'.split(' '),
)

/** Whether the call has too many arguments, and Redis reports that as a syntax error. */
export function hasSurplusOption({ name, arity }: Command, args: readonly Bytes[]): boolean {
  return args.length > arity.max && openEnded.has(name)
}

/** Returns Redis's message for an unknown command. */
export function unknownCommandError(name: string, args: readonly Bytes[]): string {
  let shown = ''
  for (const arg of args) {
    if (shown.length >= 128) break
    shown += `'${toLatin1(arg.subarray(0, 128 - shown.length))}' `
  }
  const text = `unknown command '${name.slice(0, 128)}', with args beginning with: ${shown}`
  return `ERR ${text.replace(/[\r\n]/g, ' ')}`
}
