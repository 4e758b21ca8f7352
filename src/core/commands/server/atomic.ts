import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, fromLatin1, quote, toUpperName } from '../../../base/lib/bytes.ts'
import { mapWithPauses, type Pausable } from '../../../base/lib/pausable.ts'
import { type Reply, write } from '../command.ts'
import type { Operation } from '../machine/envelope.ts'
import { leastBytesOf, readReply, writeReply } from '../machine/reply-codec.ts'
import { integerBytes, parseSafeInteger } from '../shared/integer.ts'
import type { ResolvedCall } from '../shared/resolved-call.ts'

/**
 * Runs several commands as one transaction: all are applied, or none. A command that fails, or whose
 * condition is not met (such as SET with NX, XX or IFEQ), prevents all others from being applied.
 *
 * ATOMIC itself never appears in the log: the leader builds an entry from the commands in it (envelope.ts), or the
 * router one piece per shard (transactions/split.ts). Its
 * arguments are one of the keys and then, for each command, its name, its number of arguments and the
 * arguments. The reply is a list of encoded replies (reply-codec.ts), which each protocol converts to its own form.
 */
export const atomic = write({
  name: 'ATOMIC',
  summary: 'Runs commands as one transaction: all are applied, or none',
  usage: 'key command count [argument …] [command count [argument …] …]',
  check: args => void operationsOf(args),
  operations: operationsOf,
  run() {
    throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: 'ATOMIC inside an entry' })
  },
})

export interface ParsedOperation extends Operation {
  /** Present if this node has already checked the operation, for the database of its call. */
  readonly parsed?: ResolvedCall | undefined
}

/** Several layers ask for the operations of a call, so those of a long one are kept. */
const knownOperations = new WeakMap<readonly Bytes[], readonly Operation[]>()
const keptArgumentsMin = 1_000

/** Throws SYNTAX. */
export function operationsOf(args: readonly Bytes[]): readonly Operation[] {
  if (args.length < keptArgumentsMin) return splitOperations(args)
  const operations = knownOperations.get(args) ?? splitOperations(args)
  knownOperations.set(args, operations)
  return operations
}

function splitOperations(args: readonly Bytes[]): Operation[] {
  const operations: Operation[] = []
  for (let at = 1; at < args.length; ) {
    const command = toUpperName(args[at]!)
    const text = args[at + 1]
    const count = text === undefined ? undefined : parseSafeInteger(text)
    if (count === undefined || count < 0 || at + 2 + count > args.length)
      throw new RoundhouseError('SYNTAX', {
        detail: `expected the number of arguments of ${command}, followed by that many arguments; got ${text === undefined ? 'nothing' : quote(text)}`,
      })
    operations.push({ command, args: args.slice(at + 2, at + 2 + count) })
    at += 2 + count
  }
  return operations
}

/** Builds the arguments of an ATOMIC call. `key` is any key of the operations. */
export function atomicArgs(key: Bytes, operations: readonly Operation[]): Bytes[] {
  const all = [key]
  let last = { command: '', count: 0, name: key, countText: key }
  for (const { command, args } of operations) {
    // A long transaction usually repeats one command.
    if (command !== last.command || args.length !== last.count || all.length === 1)
      last = { command, count: args.length, name: fromLatin1(command), countText: integerBytes(args.length) }
    all.push(last.name, last.countText)
    for (const arg of args) all.push(arg)
  }
  return all
}

/** Like `atomicArgs`. A long call keeps these operations, so that it is not split and parsed again in one long pass. */
export function parsedAtomicArgs(key: Bytes, operations: readonly ParsedOperation[]): Bytes[] {
  const args = atomicArgs(key, operations)
  if (args.length >= keptArgumentsMin) knownOperations.set(args, operations)
  return args
}

/** Builds the reply of an ATOMIC call. */
export function atomicReply(replies: readonly Reply[]): Reply & { readonly kind: 'list' } {
  return { kind: 'list', items: replies.map(itemOf) }
}

export function* atomicReplyWithPauses(replies: readonly Reply[]): Pausable<Reply> {
  return { kind: 'list', items: yield* mapWithPauses(replies, itemOf) }
}

function itemOf(reply: Reply): { readonly value: Bytes } {
  // Growing would copy a long reply twice more.
  const writer = new ByteWriter(32 + Math.ceil(leastBytesOf(reply) * 1.01))
  writeReply(writer, reply)
  return { value: writer.finish() }
}

/** Extracts the reply of each command. */
export function repliesOf(reply: Reply): Reply[] {
  assert(reply.kind === 'list', `a ${reply.kind} for ATOMIC`)
  return reply.items.map((_, position) => replyAt(reply, position))
}

/** Extracts the reply of one command. */
export function replyAt(reply: Reply, position: number): Reply {
  assert(reply.kind === 'list', 'ATOMIC replies with a list')
  return readReply(new ByteReader(reply.items[position]!.value!))
}
