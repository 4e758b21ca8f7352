import type { Command, Reply } from '../../commands/command.ts'
import { readReply, writeReply } from '../../commands/machine/reply-codec.ts'
import { ByteReader } from '../../lib/byte-reader.ts'
import { ByteWriter } from '../../lib/byte-writer.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import type { CallResult } from '../ports.ts'

/**
 * A multi-shard read sends one request per leader node, because one request per shard would cost more than the reads
 * themselves. Each part is still a linearizable read of its own shard. A part without a result is retried individually.
 *
 * ```
 *  argument   varint shard · sized command · each argument sized
 *  response   a list with one value per part: varint revision · reply (reply-codec.ts), or empty for no result
 * ```
 */
export const partsCommand = 'SHARD.PARTS'

/** Size limit of one response. Parts beyond it get no result. */
const answerBytesMax = 8 * 1024 * 1024
/** No cluster has more shards. */
const partsMax = 4096

export interface Part {
  readonly shard: number
  readonly command: Command
  readonly args: readonly Bytes[]
}

export interface NamedPart {
  readonly shard: number
  readonly command: string
  readonly args: readonly Bytes[]
}

export function encodePart({ shard, command, args }: Part): Bytes {
  const writer = new ByteWriter()
  writer.varint(shard)
  writer.sized(fromLatin1(command.name))
  for (const arg of args) writer.sized(arg)
  return writer.finish()
}

/** Throws Malformed. */
export function decodePart(bytes: Bytes): NamedPart {
  const reader = new ByteReader(bytes)
  const shard = reader.varint()
  const command = toLatin1(reader.sized())
  const args: Bytes[] = []
  while (!reader.isAtEnd) args.push(reader.sized())
  return { shard, command, args }
}

/** Runs the parts concurrently. */
export async function serveParts(
  args: readonly Bytes[],
  execute: (part: NamedPart) => Promise<CallResult>,
): Promise<CallResult> {
  let bytes = 0
  const answers = args.slice(0, partsMax).map(async arg => {
    try {
      const { reply, revision } = await execute(decodePart(arg))
      const writer = new ByteWriter()
      writer.varint(revision)
      writeReply(writer, reply)
      bytes += writer.written
      if (bytes <= answerBytesMax) return { value: writer.finish() }
    } catch {}
    return { value: fromLatin1('') }
  })
  return { reply: { kind: 'list', items: await Promise.all(answers) }, revision: 0, lagMs: 0 }
}

/** Returns one result per part, in order, with null for a part that has none. */
export function readParts(reply: Reply): readonly (CallResult | null)[] {
  if (reply.kind !== 'list') return []
  return reply.items.map(({ value }) => {
    if (value === undefined || value.length === 0) return null
    try {
      const reader = new ByteReader(value)
      const revision = reader.varint()
      return { reply: readReply(reader), revision, lagMs: 0 }
    } catch {
      return null
    }
  })
}
