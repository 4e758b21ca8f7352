/**
 * Runs a command across shards on copies of its sources, in a keyspace of its own. The copies are plain bytes, so that a thread can
 * do this if they are large.
 *
 * ```
 *  each page: sized key · sized type · varint size of the source · varint count · items (encoded-list.ts)
 * ```
 */
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import type { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { readLevel, withoutWorkLimits } from '../../keyspace/limits.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { MemoryRows } from '../../keyspace/rows/memory-rows.ts'
import type { RowMeter } from '../../keyspace/rows/overlay.ts'
import {
  type Command,
  type CommandTable,
  type CommonMembers,
  type ListItem,
  type Reply,
  read,
} from '../command.ts'
import type { Operation } from '../machine/envelope.ts'
import { Outlasted, SupervisedRows, shortRun } from '../scripts/supervision.ts'
import { atomicArgs, atomicReply } from '../server/atomic.ts'
import { readItems, writeItems } from './encoded-list.ts'
import { count } from './replies.ts'
import { keysOf } from './scatter.ts'
import { parseScore, scoreBytes } from './score.ts'

/** A key that exists. */
export interface Source {
  readonly key: Bytes
  readonly type: string
  /** The number of all its members. Only an intersection needs it. */
  readonly size?: number
}

interface Page extends Required<Source> {
  readonly items: readonly ListItem[]
}

export const combineName = 'KEY.COMBINE'

/** Defines the form in which a node passes `combine` to one of its threads. It is never sent to another node. */
export function combineCommand(table: () => CommandTable): Command {
  return read({
    name: combineName,
    summary: 'Runs a command on copies of its sources',
    usage: 'command pages [argument …]',
    keys: 'none',
    isInternal: true,
    mayBeAtomic: false,
    run: (_, [name, pages, ...args]) => combine(table().get(toLatin1(name!))!, args, pages!),
  })
}

/**
 * Returns the command's reply. If the command stores, it returns a list instead: the encoded reply, and then the arguments of the
 * ATOMIC call that writes the destination. Throws the command's rejection.
 */
export function combine(
  command: Command,
  args: readonly Bytes[],
  pages: Bytes,
  meter: RowMeter | null = null,
): Reply {
  const excerpt = command.excerpt?.(args)
  const destination = command.across === 'read' ? null : destinationOf(command, args)
  if (excerpt?.kind === 'intersection') {
    const reply = excerpt.reply(commonIn(pages))
    if (destination === null || reply.kind !== 'list') return reply
    return withWrites(count(reply.items.length), destination, storing(destination, reply.items))
  }
  const keyspace = keyspaceOf(pages)
  keyspace.keys.meter = meter
  const reply = command.run(keyspace, args)
  if (destination === null) return reply
  return withWrites(reply, destination, operationsFor(keyspace, destination, command.across === 'updated'))
}

function withWrites(reply: Reply, destination: Bytes, operations: readonly Operation[]): Reply {
  const writes = atomicArgs(destination, operations)
  return { kind: 'list', items: [...atomicReply([reply]).items, ...writes.map(value => ({ value }))] }
}

/** Like `combine` for small copies. Returns null if the command announces a long loop, as LCS does (`announceLoop`). */
export function combineIfShort(command: Command, args: readonly Bytes[], pages: Bytes): Reply | null {
  try {
    // On a clock that stands still, only the steps count.
    return combine(command, args, pages, new SupervisedRows(shortRun(() => 0)))
  } catch (error) {
    if (error instanceof Outlasted) return null
    throw error
  }
}

/** Returns a keyspace that holds the copies. */
export function keyspaceOf(pages: Bytes): Keyspace {
  const keyspace = new Keyspace(new MemoryRows())
  keyspace.startEntry(1, 0, 0, readLevel)
  // The size of the copies limits the work instead.
  keyspace.keys.limits = withoutWorkLimits(keyspace.limits)
  for (const page of readPages(pages)) add(keyspace, page)
  return keyspace
}

/** The copies of an intersection hold only the members that all sources have. */
function commonIn(pages: Bytes): (key: Bytes) => CommonMembers {
  const sources = new Map<string, { size: number; items: ListItem[] }>()
  for (const { key, size, items } of readPages(pages)) {
    const common = sources.get(toLatin1(key)) ?? { size, items: [] }
    sources.set(toLatin1(key), common)
    for (const item of items) common.items.push(item)
  }
  return key => sources.get(toLatin1(key)) ?? { size: 0, items: [] }
}

/** Returns the key that a STORE command writes. */
export function destinationOf(command: Command, args: readonly Bytes[]): Bytes {
  return command.destination?.(args) ?? keysOf(command, args)[0]!
}

export function writePage(
  writer: ByteWriter,
  { key, type, size = 0 }: Source,
  items: readonly ListItem[],
): void {
  writer.sized(key)
  writer.sizedLatin1(type)
  writer.varint(size)
  writer.varint(items.length)
  writeItems(writer, { kind: 'list', items })
}

function* readPages(pages: Bytes): Generator<Page> {
  for (const reader = new ByteReader(pages); !reader.isAtEnd; )
    yield {
      key: reader.sized(),
      type: reader.name(),
      size: reader.varint(),
      items: readItems(reader, reader.varint()),
    }
}

function add(keyspace: Keyspace, { key, type, items }: Page): void {
  const each = <Element>(elementOf: (name: Bytes, value: Bytes) => Element) =>
    items.map(item => elementOf(item.key!, item.value!))
  if (type === 'string') keyspace.putString(key, items[0]!.value!, null)
  else if (type === 'stream') Stream.findOrCreate(keyspace.keys, key).save('')
  else if (type === 'list')
    keyspace.lists.push(
      key,
      each((_, value) => value),
      'tail',
    )
  else if (type === 'set')
    keyspace.sets.add(
      key,
      each(name => name),
    )
  else if (type === 'hash')
    keyspace.hashes.put(
      key,
      each((name, value) => [name, value] as const),
      null,
    )
  else
    keyspace.sortedSets.put(
      key,
      each((name, score) => [parseScore(score)!, name] as const),
    )
}

/** Returns the operations that copy the destination from the scratch keyspace. `isUpdated` keeps its expiry. */
function operationsFor(scratch: Keyspace, key: Bytes, isUpdated: boolean): Operation[] {
  const value = scratch.getIfString(key)
  if (value !== undefined)
    return [{ command: 'SET', args: isUpdated ? [key, value, fromLatin1('KEEPTTL')] : [key, value] }]
  const operations: Operation[] = [{ command: 'DEL', args: [key] }]
  const type = scratch.type(key)
  if (type === 'set') operations.push({ command: 'SADD', args: [key, ...scratch.sets.all(key).names()] })
  if (type === 'list')
    operations.push({ command: 'RPUSH', args: [key, ...scratch.lists.range(key, 0, -1).values()] })
  if (type === 'zset') {
    const entries = scratch.sortedSets.slice(key, 0, scratch.sortedSets.count(key))
    const pairs = entries.flatMap(({ score, member }) => [scoreBytes(score, readLevel), fromLatin1(member)])
    operations.push({ command: 'ZADD', args: [key, ...pairs] })
  }
  return operations
}

/** Returns the operations that replace the key with a set or, if the items have scores, with a sorted set. */
function storing(key: Bytes, items: readonly ListItem[]): Operation[] {
  const deletion = { command: 'DEL', args: [key] }
  if (items.length === 0) return [deletion]
  const elements = items.flatMap(item => (item.value === undefined ? [item.key!] : [item.value, item.key!]))
  return [deletion, { command: items[0]!.value === undefined ? 'SADD' : 'ZADD', args: [key, ...elements] }]
}
