import { type Bytes, writeUint32 } from '../../lib/bytes.ts'

/** Size of the prefix of a gRPC message: a compression flag (0) and a 4-byte big-endian length. */
export const framePrefixBytes = 5

/** Copies a message into a new buffer, after its prefix. */
export function grpcFrame(message: Bytes): Buffer {
  const { length } = message
  const frame = Buffer.allocUnsafe(framePrefixBytes + length)
  frame[0] = 0
  frame.writeUInt32BE(length, 1)
  frame.set(message, framePrefixBytes)
  return frame
}

/** A message of at least this size is written separately from its prefix to avoid a copy. */
const apartBytes = 16 * 1024
const sharedPrefix = Buffer.alloc(framePrefixBytes)

/** Writes a message with its prefix. */
export function writeMessage(stream: Writable, message: Bytes, onTaken?: () => void): void {
  writeUint32(sharedPrefix, 1, message.length)
  if (stream.writeCopied(sharedPrefix, message, onTaken)) return
  if (message.length < apartBytes) stream.write(grpcFrame(message), onTaken)
  else writeParts(stream, [message], onTaken)
}

/** Writes a message that is split into parts, without copying them. */
export function writeParts(stream: Writable, parts: readonly Bytes[], onTaken?: () => void): void {
  const prefix = Buffer.alloc(framePrefixBytes)
  prefix.writeUInt32BE(
    parts.reduce((sum, { length }) => sum + length, 0),
    1,
  )
  stream.write(prefix)
  for (let i = 0; i < parts.length; i++) stream.write(parts[i]!, i === parts.length - 1 ? onTaken : undefined)
}

interface Writable {
  write(bytes: Uint8Array, onTaken?: () => void): void
  writeCopied(head: Uint8Array, bytes: Uint8Array, onTaken?: () => void): boolean
}
