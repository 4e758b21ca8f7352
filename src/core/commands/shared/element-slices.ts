/**
 * Runs a write with very many elements as a series of calls, each with a slice of the elements. This is how replicas
 * pause within one command, in a piece of a transaction and in an entry of its own (machine/sliced-writes.ts).
 */
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { Command, ElementList, Reply } from '../command.ts'
import { count } from './replies.ts'

/** It decides which rows an entry writes, so changing it needs a feature level. */
export const sliceElements = 256

/** The commands whose `slices` is a function. A piece shows by a flag that it has one of them, because its size does not. */
export const slicedNames = /^(ZREMRANGEBY[A-Z]+|ZRANGESTORE|[SZ](UNION|INTER|DIFF)STORE)$/

/** For `key element [element …]`, with a reply that counts elements. */
export const countedElements: ElementList = { width: 1 }
/** The same, with a reply that is the new length. */
export const pushedElements: ElementList = { width: 1, isReplyLast: true }
export const fieldsAndValues: ElementList = { width: 2 }

/** False if one call will do. */
export function hasSlices({ width, startOf }: ElementList, args: readonly Bytes[]): boolean {
  // The command rejects an incomplete element, which a short last slice could disguise as another form of it.
  return args.length > width * sliceElements && (args.length - (startOf?.(args) ?? 1)) % width === 0
}

/** Returns null without `hasSlices`. The caller must discard the writes of all slices if one of them throws. */
export function inSlices(
  list: ElementList,
  args: readonly Bytes[],
  run: (slice: readonly Bytes[]) => Reply,
): Pausable<Reply> | null {
  return hasSlices(list, args) ? runSlices(list, args, run) : null
}

function* runSlices(
  { width, startOf, isReplyLast }: ElementList,
  args: readonly Bytes[],
  run: (slice: readonly Bytes[]) => Reply,
): Pausable<Reply> {
  const start = startOf?.(args) ?? 1
  const head = args.slice(0, start)
  const length = width * sliceElements
  const runAt = (at: number) => run([...head, ...args.slice(at, at + length)])
  let reply = runAt(start)
  for (let at = start + length; at < args.length; at += length) {
    yield
    reply = isReplyLast === true ? runAt(at) : sumOf(reply, runAt(at))
  }
  return reply
}

interface Collection<Element> {
  /** Overwrites the key, or deletes it if there are no elements. */
  replace(key: Bytes, elements: readonly Element[]): number
  extend(key: Bytes, elements: readonly Element[]): number
}

/** Defines a command that replaces its first key with distinct elements, and returns their number. */
export function storing<Element>(
  collectionOf: (keyspace: Keyspace) => Collection<Element>,
  elementsOf: (keyspace: Keyspace, args: readonly Bytes[]) => readonly Element[],
): Pick<Command, 'run' | 'slices'> {
  return {
    run: (keyspace, args) => count(collectionOf(keyspace).replace(args[0]!, elementsOf(keyspace, args))),
    *slices(keyspace, args) {
      const elements = elementsOf(keyspace, args)
      const collection = collectionOf(keyspace)
      let stored = collection.replace(args[0]!, elements.slice(0, sliceElements))
      for (let at = sliceElements; at < elements.length; at += sliceElements) {
        yield
        stored += collection.extend(args[0]!, elements.slice(at, at + sliceElements))
      }
      return count(stored)
    },
  }
}

function sumOf(a: Reply, b: Reply): Reply {
  if (a.kind === 'count' && b.kind === 'count') return count(Number(a.count) + Number(b.count))
  if (a.kind !== 'success' || b.kind !== 'success' || b.integer === undefined) return b
  return { ...b, integer: Number(a.integer) + Number(b.integer) }
}
