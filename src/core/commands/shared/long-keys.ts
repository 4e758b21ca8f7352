/**
 * A key above the size limit cannot exist. Where a command would not create it, it is therefore a missing key and not an
 * error: a cache lookup misses, and DEL returns 0. Such a key is replaced with a placeholder that no program writes, so
 * that rows, locks, the log and nodes of earlier releases see only keys within the limit.
 */
import { slotOf, tagOfSlot } from '../../../base/api/slot.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import type { Command, CommandTable } from '../command.ts'
import { atomicArgs } from '../server/atomic.ts'
import { usesDatabase } from './databases.ts'
import { keysOf } from './scatter.ts'

/** The writes that create no key, besides those that only remove rows. */
const needExistingKey: ReadonlySet<string> = new Set(
  `EXPIRE EXPIREAT GETEX HEXPIRE HEXPIREAT HGETEX HPERSIST HPEXPIRE HPEXPIREAT KEY.WATCH LINSERT LPUSHX LSET PERSIST
  PEXPIRE PEXPIREAT RPUSHX XAUTOCLAIM XCLAIM XREADGROUP XSETID`.split(/\s+/),
)

const isLong = (key: Bytes) => key.length > limits.keyBytesMax

/** Returns `args` itself if there is nothing to replace. It never throws: validation comes afterward. */
export function withoutLongKeys(name: string, args: readonly Bytes[], table: CommandTable): readonly Bytes[] {
  if (!args.some(isLong)) return args
  const command = table.get(name.toUpperCase())
  if (command === undefined || command.isInternal === true || args.length < command.arity.min) return args
  try {
    return command.operations === undefined ? inCommand(command, args) : inOperations(command, args, table)
  } catch {
    return args
  }
}

function inCommand(command: Command, args: readonly Bytes[]): readonly Bytes[] {
  if (!usesDatabase(command)) return args
  // Distinct views, because a caller may pass one buffer both as a source and as the destination.
  const views = args.map(arg => (isLong(arg) ? arg.subarray() : arg))
  const missing = new Set(keysNotCreated(command, views).filter(isLong))
  return missing.size === 0 ? args : views.map(arg => (missing.has(arg) ? placeholderOf(arg) : arg))
}

function inOperations(command: Command, args: readonly Bytes[], table: CommandTable): readonly Bytes[] {
  const given = command.operations!(args)
  const operations = given.map(each => {
    const inner = table.get(each.command)
    return inner === undefined || !each.args.some(isLong)
      ? each
      : { ...each, args: inCommand(inner, each.args) }
  })
  if (operations.every((each, i) => each.args === given[i]!.args)) return args
  return atomicArgs(isLong(args[0]!) ? placeholderOf(args[0]!) : args[0]!, operations)
}

function keysNotCreated(command: Command, args: readonly Bytes[]): readonly Bytes[] {
  // A script reads its keys from KEYS, where a placeholder would show.
  if (command.keys === 'script') return []
  const keys = keysOf(command, args)
  if (command.access === 'read' || command.frees === true || needExistingKey.has(command.name)) return keys
  if (command.destination !== undefined) return keys.slice(0, 1)
  if (command.across === 'stored' || command.across === 'updated') return keys.slice(1)
  return command.keys === 'pair' ? keys.slice(0, 1) : []
}

/** The placeholder is in the key's slot, so the call is routed as it was written. */
function placeholderOf(key: Bytes): Bytes {
  return fromLatin1(`{${tagOfSlot(slotOf(key))}}\0\xff(a key of more than ${limits.keyBytesMax} bytes)\xff\0`)
}
