/**
 * The calls that one client has queued for a shard travel to its leader as one bundle, which keeps their order by position.
 * Sent one at a time, a pipeline would cost a round trip and a sync per call. Each call still has its own outcome.
 *
 * A client has one bundle per shard in flight, and the leader *stops* it at the first call that must be sent again: the calls
 * behind that one are withdrawn, and travel with the next bundle. Whatever has been applied is therefore a prefix of the calls.
 *
 * A bundle of plain writes becomes entries of commands. Any other bundle is *computed*: the leader runs it like scripts
 * (shard/jobs), and so knows the result of each call before it runs the next.
 *
 * A read in a bundle cannot run again, because it would see the writes behind it. It therefore gets a session, which stores its
 * reply in the same entry as those writes, or in an earlier one. The leader *declines* a read that fails, is slow or has a large
 * reply. That is stored too and stops every copy of the bundle, so the read can then run like any other.
 */

import { equalBytes, toUpperName } from '../../../base/lib/bytes.ts'
import { type Command, type CommandTable, returnsStoredData } from '../../../core/commands/command.ts'
import { internalNames } from '../../../core/commands/scripts/run.ts'
import { bundledReplyBytesMax, mayShareSeries } from '../../shard/jobs/computed-series.ts'
import type { Ticket } from './call-order.ts'
import type { LocatedCall, Part } from './located-call.ts'

export const bundleLimits = {
  callsMax: 256,
  argumentBytesMax: 1024 * 1024,
  /** A computed bundle stops when its replies exceed this size. */
  replyBytes: 2 * 1024 * 1024,
  /** More writes that return data are not started at once, because the size of their replies is unknown. */
  blindWritesMax: 16,
  /** What a read adds to the log besides its reply. */
  readOverheadBytes: 64,
} as const

export const isRead = ({ command }: LocatedCall) => command.access === 'read'
const isScript = ({ command }: LocatedCall) => command.name === internalNames.run
export const bytesOf = ({ args }: LocatedCall) => args.reduce((sum, { length }) => sum + length + 1, 0)

/** Whether the reply of a write can be large. That of SET can only with the option GET. */
export function returnsData({ command, args }: Part): boolean {
  if (command.name === 'SET')
    return args.some((arg, i) => i > 1 && arg.length === 3 && toUpperName(arg) === 'GET')
  return command.access === 'write' && (returnsStoredData(command) || command.operations !== undefined)
}

/** A read that may have been applied stays a bundle even if it is alone, because only its session has its reply. */
export const isBundle = (calls: readonly LocatedCall[]) => calls.length > 1 || calls[0]!.readSession !== null

/** A reply that does not fit in the response of a bundle is lost unless a session stores it in full. */
function mayLoseReply(located: LocatedCall): boolean {
  const { command, call } = located
  if (command.operations !== undefined || command.isReplyLong === true) return true
  return call.session === null && returnsData(located)
}

/** Whether the leader must know the result of the call before it runs the next. */
const needsResult = (located: LocatedCall) => isRead(located) || isScript(located) || mayLoseReply(located)

function isSameSession({ call: a }: LocatedCall, { call: b }: LocatedCall): boolean {
  return a.session === null || b.session === null
    ? a.session === b.session
    : equalBytes(a.session.id, b.session.id)
}

/** A shard may reject one session and accept another, so the writes of different sessions need their results too. */
export function isComputed(bundle: readonly LocatedCall[]): boolean {
  if (bundle.some(each => needsResult(each) || !isSameSession(each, bundle[0]!))) return true
  return (
    bundle.length > bundleLimits.blindWritesMax &&
    bundle.filter(returnsData).length > bundleLimits.blindWritesMax
  )
}

export function mayBeBundled(located: LocatedCall, commands: CommandTable): boolean {
  const { command, args, call } = located
  if (command.keys === 'catalogue') return false
  if (isRead(located))
    return call.read === 'linearizable' && !located.isDeclined && isReadOfKeys(command, call.database)
  // Without a session, an idempotent write would be repeated after the writes behind it.
  if (call.session === null && command.isIdempotent === true) return false
  return (
    command.operations === undefined || mayShareSeries({ operations: command.operations(args) }, commands)
  )
}

/** In database 0, a read of all keys must wait for transactions that lock none of its arguments (transactions/all-keys.ts). */
function isReadOfKeys({ name, redis, mayBeAtomic, keys }: Command, database = 0): boolean {
  if (name === internalNames.read) return true
  const isOnAllKeys = keys === 'shard-by-shard' || keys === 'every-shard'
  return redis !== undefined && mayBeAtomic !== false && (database !== 0 || !isOnAllKeys)
}

function mayFollow(write: LocatedCall, next: LocatedCall, commands: CommandTable): boolean {
  if (isSameSession(write, next)) return true
  // Only a session in the log shows that a retried script has run before the write behind it (`Write.successor`).
  if (write.call.session === null || next.call.session === null) return false
  const operations = write.command.operations?.(write.args) ?? [
    { command: write.command.name, args: write.args },
  ]
  return mayShareSeries({ operations }, commands)
}

export interface BundleOptions {
  readonly commands: CommandTable
  /** The expected size of the reply of a read. */
  readonly readBytes: number
  readonly isOver: (located: LocatedCall) => boolean
}

/**
 * Returns the call and those directly behind it that can be sent with it. It leaves out so many reads in a row that storing
 * their replies would cost more than the round trip that it saves, and reads at the end unless the bundle is computed anyway.
 */
export function bundleOf(first: LocatedCall, ticket: Ticket, options: BundleOptions): LocatedCall[] {
  const bundle = [first]
  if (ticket.next === null || !mayBeBundled(first, options.commands)) return bundle
  // A read that has not waited for a write stays out of the log. One that is not first could overtake earlier reads.
  if (isRead(first) && first.unknown === null && (ticket.previous === null || !ticket.isFirst)) return bundle
  const readsMax = bundledReplyBytesMax / (options.readBytes + bundleLimits.readOverheadBytes)
  let bytes = bytesOf(first)
  let lastWrite = isRead(first) ? null : first
  /** The length of the bundle without the reads at its end. */
  let length = isRead(first) && first.unknown === null ? 0 : 1
  for (
    let next: Ticket | null = ticket.next;
    next !== null && bundle.length < bundleLimits.callsMax;
    next = next.next
  ) {
    const call = next.waiting as LocatedCall | null
    if (call === null || call.outcome !== null || options.isOver(call)) break
    if (call.call.forward !== first.call.forward || !mayBeBundled(call, options.commands)) break
    bytes += bytesOf(call)
    if (bytes > bundleLimits.argumentBytesMax || bundle.length - length > readsMax) break
    if (!isRead(call) && lastWrite !== null && !mayFollow(lastWrite, call, options.commands)) break
    bundle.push(call)
    if (!isRead(call)) lastWrite = call
    if (!isRead(call) || call.unknown !== null) length = bundle.length
  }
  if (bundle.length === length) return bundle
  const needed = bundle.slice(0, Math.max(1, length))
  return length > 0 && bundle.length - length <= readsMax && isComputed(needed) ? bundle : needed
}
