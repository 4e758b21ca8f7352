/** What the slow log keeps of a Redis command for SLOWLOG GET. */
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import type { LoggedCall } from '../../cluster/node/slow-log/slow-log.ts'

/** Redis's limits for the words of an entry, including the command's name. */
const wordsMax = 32
const wordBytesMax = 128
/** The arguments of these commands may contain passwords. */
const secretCommands: ReadonlySet<string> = new Set(['AUTH', 'HELLO', 'ACL', 'CONFIG'])
export const redacted = '(redacted)'

/** `name` is in upper case. */
export function redisFactsOf(
  name: string,
  args: readonly Bytes[],
  clientName: string,
): NonNullable<LoggedCall['redis']> {
  const words = [name, ...(secretCommands.has(name) ? [redacted] : truncatedArguments(args))]
  return { words, clientName: truncated(fromLatin1(clientName)) }
}

function truncatedArguments(args: readonly Bytes[]): string[] {
  const max = wordsMax - 1
  if (args.length <= max) return args.map(truncated)
  return [...args.slice(0, max - 1).map(truncated), `... (${args.length - max + 1} more arguments)`]
}

export function truncated(word: Bytes): string {
  const more = word.length - wordBytesMax
  return toLatin1(word.subarray(0, wordBytesMax)) + (more > 0 ? `... (${more} more bytes)` : '')
}
