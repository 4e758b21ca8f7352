/**
 * Decodes the usual CommandRequest, whose text is ASCII and whose numbers are safe integers. The generated decoder creates
 * eight buffers for it, a tenth of the cost of a GET. Every other input is left to that decoder, including its errors.
 */
import { isError } from '../../base/errors.ts'
import type { CommandRequest } from '../../base/gen/clusterpb/cluster.ts'
import { type Bytes, latin1Of, toName } from '../../base/lib/bytes.ts'
import { ByteSource } from './byte-source.ts'

const noBuffer = Buffer.alloc(0)
const numberTag = (field: number) => field << 3
const bytesTag = (field: number) => (field << 3) | 2
const tags = {
  command: bytesTag(1),
  key: bytesTag(2),
  args: bytesTag(3),
  id: numberTag(16),
  session: bytesTag(17),
  sequence: numberTag(18),
  ackedBelow: numberTag(19),
  noForward: numberTag(21),
  keyBytes: bytesTag(23),
  chain: numberTag(28),
  continuesChain: numberTag(29),
} as const

/** Returns null if the request is not of that kind. The result shares no memory with `bytes`. */
export function decodePlainRequest(bytes: Bytes): CommandRequest | null {
  try {
    return readFields(bytes)
  } catch (error) {
    if (isError(error, 'INVALID_ARGUMENT')) return null
    throw error
  }
}

function readFields(bytes: Bytes): CommandRequest | null {
  const request: CommandRequest = {
    command: '',
    key: '',
    args: [],
    textArgs: [],
    id: 0n,
    session: noBuffer,
    sequence: 0n,
    ackedBelow: 0n,
    read: 0,
    noForward: false,
    hops: 0,
    keyBytes: noBuffer,
    transfer: undefined,
    shard: undefined,
    database: undefined,
    startWithinMs: undefined,
    chain: undefined,
    continuesChain: undefined,
  }
  const source = new ByteSource(bytes)
  while (source.at < bytes.length) {
    const start = source.at
    const tag = source.number()
    // The generated decoder rejects a tag that is padded to more than five bytes.
    if (source.at - start > 2) return null
    if (tag === tags.id) request.id = BigInt(source.number())
    else if (tag === tags.sequence) request.sequence = BigInt(source.number())
    else if (tag === tags.ackedBelow) request.ackedBelow = BigInt(source.number())
    else if (tag === tags.noForward) request.noForward = source.number() !== 0
    else if (tag === tags.continuesChain) request.continuesChain = source.number() !== 0
    else if (tag === tags.chain) {
      request.chain = source.number()
      if (request.chain > 0xffff || source.at - start > 5) return null
    } else if ((tag & 7) !== 2) return null
    else {
      const to = source.lengthWithin(bytes.length)
      const from = source.at
      source.at = to
      if (tag === tags.args) request.args.push(copyOf(bytes, from, to))
      else if (tag === tags.session) request.session = copyOf(bytes, from, to)
      else if (tag === tags.keyBytes) request.keyBytes = copyOf(bytes, from, to)
      else if (!isAscii(bytes, from, to)) return null
      else if (tag === tags.command) request.command = toName(bytes, from, to)
      else if (tag === tags.key) request.key = latin1Of(bytes, from, to)
      else return null
    }
  }
  return request
}

function isAscii(bytes: Bytes, from: number, to: number): boolean {
  for (let at = from; at < to; at++) if (bytes[at]! >= 0x80) return false
  return true
}

function copyOf(bytes: Bytes, from: number, to: number): Buffer {
  const copy = Buffer.allocUnsafe(to - from)
  // A view would cost more than the loop.
  if (to - from > 64) copy.set(bytes.subarray(from, to))
  else for (let at = from; at < to; at++) copy[at - from] = bytes[at]!
  return copy
}
