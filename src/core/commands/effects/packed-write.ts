/**
 * The arguments of KEY.PACKED: a key of the write, the name of its command, and that command's arguments as one value.
 *
 * ```
 *  varint count · each argument sized
 * ```
 */
import { invalid } from '../../../base/errors.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { varintBytes } from '../../../base/lib/varint.ts'
import type { Command, CommandTable } from '../command.ts'
import type { Operation } from '../machine/envelope.ts'
import { packedWrite } from '../machine/large-writes.ts'
import type { ResolvedCall } from '../shared/resolved-call.ts'
import { parseSpanningCall } from '../table.ts'

/** Packing this many arguments takes a few milliseconds. */
const incrementArgumentsMax = 32_768

/** Scripts are not packed, because SCRIPT KILL must recognize them. */
export function mayBePacked({ statements }: ResolvedCall): boolean {
  return statements.every(({ command }) => isPlain(command))
}

function isPlain({ redis, keys, isGuard }: Command): boolean {
  return isGuard === true || (redis !== undefined && redis.group !== 'scripting' && keys !== 'every-shard')
}

export function* packWrite({ command, args, keys }: ResolvedCall): Pausable<Bytes[]> {
  let bytes = varintBytes(args.length)
  for (const { length } of args) bytes += varintBytes(length) + length
  const writer = new ByteWriter(bytes + 8)
  writer.varint(args.length)
  for (let i = 0; i < args.length; i++) {
    if (i % incrementArgumentsMax === 0) yield
    writer.sized(args[i]!)
  }
  return [keys[0]!, fromLatin1(command.name), writer.finish()]
}

/** The name that the client gave a write. */
export function nameOfWrite({ command, args }: Operation): string {
  return command === packedWrite.name ? toLatin1(args[1]!) : command
}

/** Makes the checks of any call. Throws INVALID_ARGUMENT, and what `parseCall` throws. */
export function unpackWrite(packed: Operation, table: CommandTable, database: number): ResolvedCall {
  try {
    const reader = new ByteReader(packed.args[2]!)
    const args = Array.from({ length: reader.count() }, () => reader.sized())
    reader.end()
    const call = parseSpanningCall(nameOfWrite(packed), args, table, false, database)
    if (call.command.access === 'write' && mayBePacked(call)) return call
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
  }
  throw invalid('packed write', 'Redis commands on keys')
}
